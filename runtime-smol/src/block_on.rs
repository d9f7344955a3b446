use std::io;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::thread;

use mtaio_runtime::Detached;
use smol::Executor;
use smol::channel::{self, Receiver};

use crate::Smol;

/// Starts an executor with one thread per core, runs `main` on it, and shuts it down. Use it in `main` functions,
/// examples and tests.
///
/// `main` starts with an empty [`Ambient`](mtaio_runtime::Ambient) context. Tasks that are still
/// running when it ends are dropped, so a task that blocks its thread delays the return. Blocking
/// functions are not waited for.
///
/// # Errors
///
/// If the system can't start the threads.
///
/// # Panics
///
/// If `main` panics, with the same payload.
///
/// # Examples
///
/// ```
/// # use mtaio_runtime as mtaio;
/// use mtaio::RuntimeExt;
///
/// let answer = mtaio_smol::block_on(|rt| async move { rt.spawn(async { 42 }).await })?;
/// assert_eq!(answer?, 42);
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
pub fn block_on<F: Future>(main: impl FnOnce(Smol) -> F) -> io::Result<F::Output> {
    let executor = Arc::new(Executor::new());
    let rt = Smol::new(&executor);
    // Nothing is ever sent. The threads stop when the sender is dropped, even during a panic.
    let (_running, stopped) = channel::bounded::<()>(1);
    thread::scope(|scope| {
        let _running = _running;
        for core in 0..thread::available_parallelism().map_or(1, usize::from) {
            let (executor, stopped) = (Arc::clone(&executor), stopped.clone());
            thread::Builder::new()
                .name(format!("mtaio-smol-{core}"))
                .spawn_scoped(scope, move || drive(&executor, &stopped))?;
        }
        Ok(smol::block_on(Detached::new(async { main(rt).await })))
    })
}

/// Runs tasks until the channel closes. A panic that escapes from a waker or from scheduling ends
/// its task, but not the thread.
fn drive(executor: &Executor<'static>, stopped: &Receiver<()>) {
    let run = || smol::block_on(executor.run(stopped.recv())).is_err();
    while catch_unwind(AssertUnwindSafe(run)).is_err() {}
}
