//! Callers that don't wait for their result. Each of these runs on tokio.

use std::future::poll_fn;
use std::pin::pin;
use std::task::Poll;
use std::time::Duration;

use mtaio::time::timeout;
use mtaio_test::callers::{Callers, Visits};
use mtaio_tokio::Tokio;

use super::{SECOND, finish};

/// Makes one call a second, numbered from 0, and drops each that takes over two seconds.
pub(crate) async fn impatient<T, E>(
    during: Duration,
    call: impl AsyncFn(u64) -> Result<T, E>,
) -> Visits {
    let callers = Callers { every: SECOND, leave_after: 2 * SECOND, during };
    callers.run(&Tokio::current().unwrap(), call).await
}

/// Drops `call` after two seconds, without a deadline that it could read.
pub(crate) async fn leave<T>(call: impl Future<Output = T>) -> Option<T> {
    tokio::time::timeout(2 * SECOND, call).await.ok()
}

/// Drops `call` when it has to wait for the `nth` time, counted from 1.
///
/// To leave at every await, raise `nth` until this returns `Some`. A stand-in makes its caller
/// wait only if it has a `Fault::Delay`.
pub(crate) async fn leave_at<T>(nth: usize, call: impl Future<Output = T>) -> Option<T> {
    let mut call = pin!(call);
    let mut polls = 0;
    finish(poll_fn(|cx| {
        polls += 1;
        match call.as_mut().poll(cx) {
            Poll::Pending if polls == nth => Poll::Ready(None),
            poll => poll.map(Some),
        }
    }))
    .await
}

/// Runs `call` under a deadline that it can read.
pub(crate) async fn with_deadline<T>(limit: Duration, call: impl Future<Output = T>) -> Option<T> {
    timeout(&Tokio::current().unwrap(), limit, call).await.ok()
}

/// Starts a second call if the first takes longer than `delay`, and drops the slower one.
pub(crate) async fn hedged<T>(delay: Duration, call: impl AsyncFn() -> T) -> T {
    let second = async {
        tokio::time::sleep(delay).await;
        call().await
    };
    tokio::select! {
        biased;
        output = call() => output,
        output = second => output,
    }
}
