//! The future of one call.

use std::convert::Infallible;
use std::future::{Pending, pending};
use std::pin::Pin;
use std::sync::{Arc, Mutex, PoisonError};
use std::task::{Context, Poll};

use mtaio_runtime::{Coop, DynRuntime};

use super::shared::{Place, Shared};
use crate::macros::debug_shows;
use crate::policy::error::BatcherError;
use crate::time::{Deadline, Timeout, timeout};

/// The future returned by [`Batcher::call`](super::Batcher::call). The first poll adds the input to
/// a batch.
#[must_use = "futures do nothing unless polled"]
pub struct BatcherCall<In, Out, E> {
    // The mutex is never locked. It makes the call `Sync`, for callers that keep a reference to it.
    stage: Mutex<Option<Stage<In, Out, E>>>,
}

enum Stage<In, Out, E> {
    New(Arc<Shared<In, Out, E>>, In),
    /// The call yields before it returns this error.
    Rejected(Box<BatcherError<E>>),
    /// Only the inherited deadline limits the wait. Without one, there is no timer.
    Waiting(Place<In, Out, E>, Option<DeadlineTimer>),
}

type DeadlineTimer = Pin<Box<Timeout<'static, Pending<Infallible>, DynRuntime>>>;

impl<In, Out, E> BatcherCall<In, Out, E> {
    pub(super) const fn new(shared: Arc<Shared<In, Out, E>>, input: In) -> Self {
        Self { stage: Mutex::new(Some(Stage::New(shared, input))) }
    }
}

impl<In: Send + 'static, Out: Send + 'static, E: Send + 'static> Future
    for BatcherCall<In, Out, E>
{
    type Output = Result<Out, BatcherError<E>>;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        let stage = self.stage.get_mut().unwrap_or_else(PoisonError::into_inner);
        let (place, mut timer) = match stage.take() {
            Some(Stage::New(shared, input)) => match shared.join(input, cx.waker()) {
                Ok(place) => (place, None),
                // A loop of rejected calls would otherwise never yield.
                Err(error) if Coop::new().poll_proceed(cx).is_pending() => {
                    *stage = Some(Stage::Rejected(Box::new(error)));
                    return Poll::Pending;
                }
                Err(error) => return Poll::Ready(Err(error)),
            },
            Some(Stage::Rejected(error)) => return Poll::Ready(Err(*error)),
            Some(Stage::Waiting(mut place, timer)) => match place.poll_result(cx.waker()) {
                Poll::Pending => (place, timer),
                result => return result,
            },
            None => panic!("polled after completion"),
        };

        if Deadline::current().is_some() {
            let new = || Box::pin(timeout(place.rt(), None, pending()).into_owned());
            if let Poll::Ready(Err(elapsed)) = timer.get_or_insert_with(new).as_mut().poll(cx) {
                return Poll::Ready(Err(elapsed.into()));
            }
        }
        *stage = Some(Stage::Waiting(place, timer));
        Poll::Pending
    }
}

// The input is never pinned.
impl<In, Out, E> Unpin for BatcherCall<In, Out, E> {}

debug_shows! { [In, Out, E] BatcherCall[In, Out, E] {} }
