use std::pin::Pin;
use std::task::{Context, Poll};

use mtaio_runtime::{DynRuntime, Runtime, TaskName};

/// A future that always runs to completion: if it is dropped early, a spawned task takes it over.
#[doc(hidden)]
pub struct RunToCompletion<T: Send + 'static> {
    rt: DynRuntime,
    /// The name of that task.
    name: &'static str,
    future: Option<Pin<Box<dyn Future<Output = T> + Send>>>,
}

impl<T: Send + 'static> RunToCompletion<T> {
    pub fn new(
        rt: &DynRuntime,
        name: &'static str,
        future: impl Future<Output = T> + Send + 'static,
    ) -> Self {
        Self { rt: rt.clone(), name, future: Some(Box::pin(future)) }
    }
}

impl<T: Send + 'static> Future for RunToCompletion<T> {
    type Output = T;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<T> {
        // Take the future out, so that it isn't polled again if it panics.
        let Some(mut future) = self.future.take() else { panic!("polled after completion") };
        let polled = future.as_mut().poll(cx);
        if polled.is_pending() {
            self.future = Some(future);
        }
        polled
    }
}

impl<T: Send + 'static> Drop for RunToCompletion<T> {
    fn drop(&mut self) {
        if let Some(future) = self.future.take() {
            self.rt.spawn_detached(TaskName::new(self.name), async move { drop(future.await) });
        }
    }
}
