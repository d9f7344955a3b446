use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use futures_util::future::BoxFuture;

use super::error::CloseFailure;

pub(super) type Closed = Result<(), CloseFailure>;

type Begin = Box<dyn FnOnce(Option<Duration>) -> BoxFuture<'static, Closed> + Send>;

/// The future that closes a resource and owns it. It does nothing before its first poll.
pub(super) struct Closing {
    /// The limit that the resource is told at the first poll. Changing it later has no effect.
    pub(super) limit: Option<Duration>,
    /// Creates `future` at the first poll.
    begin: Option<Begin>,
    future: Option<BoxFuture<'static, Closed>>,
}

impl Closing {
    pub(super) fn new<F>(begin: impl FnOnce(Option<Duration>) -> F + Send + 'static) -> Self
    where
        F: Future<Output = Closed> + Send + 'static,
    {
        let begin: Begin = Box::new(|limit| Box::pin(begin(limit)));
        Self { limit: None, begin: Some(begin), future: None }
    }
}

impl Future for Closing {
    type Output = Closed;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Closed> {
        if let Some(begin) = self.begin.take() {
            self.future = Some(begin(self.limit));
        }
        let Some(future) = &mut self.future else { panic!("polled after a panic") };
        future.as_mut().poll(cx)
    }
}
