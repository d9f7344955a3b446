use std::borrow::Cow;
use std::future::poll_fn;
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use mtaio_runtime::{Ambient, Coop};

use super::closing::Closing;
use super::error::{CloseError, CloseFailure};
use super::resources::{Key, Resources};
use crate::cancellation::announced;
use crate::contain::{discard, poll_to_end};
use crate::macros::debug_shows;
use crate::time::timeout;

/// The future returned by [`Scoped::close`](super::Scoped::close) and [`Scoped::replace`](super::Scoped::replace),
/// which closes a resource before its scope ends.
///
/// The caller's deadline does not apply to this future.
///
/// # Errors
///
/// [`CloseError`] if closing failed, panicked or took too long. The scope does not report this error
/// again.
///
/// # Panics
///
/// If it is polled after completion.
///
/// # Cancel safety
///
/// If it is dropped before it completes, the scope finishes closing the resource when it ends.
#[must_use = "unless this is awaited, the resource is only closed when the scope ends"]
pub struct Close<'scope> {
    closed: Pin<Box<dyn Future<Output = Result<(), CloseError>> + Send + 'scope>>,
}

impl<'scope> Close<'scope> {
    pub(super) fn new(resources: &'scope Resources, key: Key, closing: Closing) -> Self {
        let closing = Some(closing);
        let limit = resources.limit_of(key);
        let open = Open { resources, key, closing, limit };
        let closed = async {
            let (name, result) = open.close().await;
            result.map_err(|failure| CloseError::new(name.unwrap_or_default(), failure))
        };
        Self { closed: Box::pin(closed) }
    }
}

impl Future for Close<'_> {
    type Output = Result<(), CloseError>;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        self.closed.as_mut().poll(cx)
    }
}

debug_shows! { [] Close['_] {} }

/// A resource that is about to be closed. If this is dropped first, the resource returns to its scope.
pub(super) struct Open<'scope> {
    pub(super) resources: &'scope Resources,
    pub(super) key: Key,
    /// `None` once closing has finished, or if the resource's guard was leaked.
    pub(super) closing: Option<Closing>,
    pub(super) limit: Option<Duration>,
}

impl Open<'_> {
    /// Closes the resource, and returns its name with the result. There is no name if the resource
    /// turned out not to exist, because it failed to open.
    pub(super) async fn close(mut self) -> (Option<Cow<'static, str>>, Result<(), CloseFailure>) {
        Coop::new().await;
        let Some(closing) = &mut self.closing else {
            return (self.resources.remove(self.key), Err(CloseFailure::Forgotten));
        };
        closing.limit = self.limit.map(announced);

        // Ignore the caller's deadline, which may be the reason the scope is ending.
        let ambient = Ambient::current().without_deadline();
        let closed = poll_fn(|cx| poll_to_end(Pin::new(&mut self.closing), cx));
        let closed = timeout(&self.resources.rt, self.limit, closed);
        let result = match ambient.clone().attach(closed).await {
            Ok(result) => result.unwrap_or_else(|panic| Err(CloseFailure::Panicked(panic))),
            Err(elapsed) => {
                ambient.enter(|| discard(self.closing.take()));
                Err(CloseFailure::TimedOut(elapsed.limit()))
            }
        };
        (self.resources.remove(self.key), result)
    }
}

impl Drop for Open<'_> {
    fn drop(&mut self) {
        if let Some(closing) = self.closing.take() {
            self.resources.with(self.key, |entry| entry.closing = Some(closing));
        }
    }
}
