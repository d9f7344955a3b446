use std::future::Future;
use std::io;

use mtaio_runtime::Detached;
use tokio::runtime::{Builder, Runtime};

use crate::Tokio;

/// Starts a tokio runtime with one thread per core, runs `main` on it, and shuts it down. Use it in `main` functions,
/// examples and tests.
///
/// Tasks that are still running at the end are dropped. Blocking functions are not waited for.
///
/// # Errors
///
/// An I/O error if the system is out of threads or file descriptors.
///
/// # Panics
///
/// If it is called inside a tokio runtime, or if `main` panics.
///
/// # Examples
///
/// ```
/// # use mtaio_runtime as mtaio;
/// use mtaio::RuntimeExt;
///
/// let answer = mtaio_tokio::block_on(|rt| async move { rt.spawn(async { 42 }).await })?;
/// assert_eq!(answer?, 42);
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
pub fn block_on<F: Future>(main: impl FnOnce(Tokio) -> F) -> io::Result<F::Output> {
    let running = Running(Some(Builder::new_multi_thread().enable_all().build()?));
    let Some(runtime) = &running.0 else { unreachable!("taken only when it is dropped") };
    let rt = Tokio::new(runtime.handle().clone()).map_err(io::Error::other)?;
    Ok(runtime.block_on(Detached::new(async { main(rt).await })))
}

/// Shuts down without waiting, even when `main` panics.
struct Running(Option<Runtime>);

impl Drop for Running {
    fn drop(&mut self) {
        if let Some(runtime) = self.0.take() {
            runtime.shutdown_background();
        }
    }
}
