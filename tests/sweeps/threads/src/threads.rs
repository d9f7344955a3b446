//! Runs async code on shuttle's threads.

use std::future::poll_fn;
use std::pin::pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use shuttle::thread;

use crate::signal::Signal;

/// Evaluates each expression on its own thread, and returns a tuple of the results. The
/// expressions can borrow and `.await`.
#[macro_export]
macro_rules! race {
    ($a:expr, $b:expr $(,)?) => {
        $crate::join(|| $crate::block_on(async { $a }), || $crate::block_on(async { $b }))
    };
    ($a:expr, $b:expr, $c:expr $(,)?) => {{
        let (a, (b, c)) = $crate::race!($a, $crate::race!($b, $c));
        (a, b, c)
    }};
}

/// Calls `body` with each input on its own thread, and returns the results.
pub fn on_threads<T: Send, U: Send, const N: usize>(
    inputs: [T; N],
    body: impl AsyncFn(T) -> U + Sync,
) -> [U; N] {
    thread::scope(|scope| {
        let threads = inputs.map(|input| scope.spawn(|| block_on(body(input))));
        threads.map(|thread| thread.join().unwrap())
    })
}

/// Runs `a` on a new thread, and `b` on this one.
#[doc(hidden)]
pub fn join<A: Send, B>(a: impl FnOnce() -> A + Send, b: impl FnOnce() -> B) -> (A, B) {
    thread::scope(|scope| {
        let a = scope.spawn(a);
        let b = b();
        (a.join().unwrap(), b)
    })
}

/// Lets shuttle switch to another thread here.
pub fn switch() {
    thread::sleep(Duration::ZERO);
}

/// Runs a future, polling it again only after its own waker was called. Shuttle's `block_on` may
/// poll spuriously, which would hide a lost wake-up.
pub fn block_on<F: Future>(future: F) -> F::Output {
    let mut future = pin!(future);
    let woken = Arc::new(Signal::default());
    let waker = Waker::from(Arc::clone(&woken));

    loop {
        if let Poll::Ready(output) = future.as_mut().poll(&mut Context::from_waker(&waker)) {
            return output;
        }
        shuttle::future::block_on(poll_fn(|cx| woken.poll(cx)));
    }
}
