use std::fmt;
use std::ops::Deref;
use std::pin::Pin;
use std::task::{Context, Poll};

use pin_project_lite::pin_project;
use send_wrapper::SendWrapper;

#[cfg(doc)]
use crate::Exception;

/// Wraps a future that isn't `Send`, because it awaits a promise or holds a JavaScript value, so that tasks, policies
/// and caches accept it.
///
/// Its output must still be `Send`, so convert any `JsValue` into a Rust value inside the future. [`Exception`] does
/// that for errors.
///
/// It also wraps captured values, such as JavaScript handles: `let api = local(api);`.
///
/// # Panics
///
/// If the value is used or dropped on another thread. Pages, workers and Node all run a program on a single thread.
///
/// # Examples
///
/// ```no_run
/// use std::time::Duration;
/// # use mtaio_runtime as mtaio;
/// use mtaio::{JoinError, RuntimeExt};
/// use mtaio_web::{Web, local};
/// use wasm_bindgen::JsValue;
///
/// /// The task holds a JavaScript value across an await.
/// async fn later(value: JsValue) -> Result<Option<f64>, JoinError> {
///     let task = Web.spawn(local(async move {
///         Web.sleep(Duration::from_secs(1)).await;
///         value.as_f64()
///     }));
///     task.await
/// }
/// ```
///
/// The guide's [Runtimes: Browsers and Node] section links to a policy whose calls await a promise.
///
/// [Runtimes: Browsers and Node]: ../mtaio/guide/runtimes/index.html#browsers-and-node
#[doc(alias = "SendWrapper")]
#[doc(alias = "spawn_local")]
pub fn local<T>(value: T) -> Local<T> {
    Local { value: SendWrapper::new(value) }
}

pin_project! {
    /// A value that must stay on its thread, returned by [`local`]. It is a future if `T` is, and it implements
    /// [`Deref`].
    #[derive(Clone)]
    #[must_use = "futures do nothing unless polled"]
    pub struct Local<T> {
        #[pin]
        value: SendWrapper<T>,
    }
}

impl<F: Future> Future for Local<F> {
    type Output = F::Output;

    #[inline]
    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<F::Output> {
        self.project().value.poll(cx)
    }
}

impl<T> Deref for Local<T> {
    type Target = T;

    fn deref(&self) -> &T {
        &self.value
    }
}

impl<T> fmt::Debug for Local<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Local").finish_non_exhaustive()
    }
}
