//! Response bodies that hold a request's permits until they end.

use std::error::Error;
use std::fmt;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use http::HeaderMap;
use http_body::{Body, Frame, SizeHint};
use mtaio::__private::Holds;
use mtaio::__private::http::Delivery;
use mtaio::limit::OwnedPermit;
use mtaio::policy::PolicyError;
use parking_lot::Mutex;
use pin_project_lite::pin_project;

pin_project! {
    /// A response body that keeps its request's permits until it ends, fails or is dropped. Returned after
    /// [`ClientLayer::cover_bodies`](crate::ClientLayer::cover_bodies) and
    /// [`LimitLayer::cover_bodies`](crate::server::LimitLayer::cover_bodies).
    ///
    /// Its error is the inner body's, or [`Elapsed`](mtaio::time::Elapsed) after an idle timeout. Both are boxed,
    /// and end the body. The timeout is retryable only if the request is idempotent.
    pub struct CoveredBody<B> {
        // `None` once it has ended. It is declared first, so that it is dropped before the permits.
        #[pin]
        body: Option<B>,
        cover: Cover,
    }
}

/// The permits and guards that the body holds until it ends.
enum Cover {
    Permit(#[expect(dead_code, reason = "it is only dropped")] Option<OwnedPermit>),
    Policy {
        /// The lock is never taken. It only keeps the body `Sync`.
        holds: Mutex<Holds>,
        judge: Judge,
    },
}

/// Decides how the end of a response body counts for its host.
pub(crate) struct Judge {
    pub(crate) delivery: Option<Delivery>,
    /// Whether the request may be sent again.
    pub(crate) is_repeatable: bool,
    pub(crate) on_trailers: Box<OnTrailers>,
}

/// Reports to the holds what a body's trailers say.
type OnTrailers = dyn Fn(&HeaderMap, &mut Holds) + Send + Sync;

impl Cover {
    const NONE: Self = Self::Permit(None);
}

impl<B: Body> CoveredBody<B> {
    pub(crate) fn with_permit(body: B, permit: Option<OwnedPermit>) -> Self {
        Self::new(body, Cover::Permit(permit))
    }

    pub(crate) fn with_holds(body: B, holds: Holds, judge: Judge) -> Self {
        Self::new(body, Cover::Policy { holds: Mutex::new(holds), judge })
    }

    fn new(body: B, cover: Cover) -> Self {
        // An empty body may never be polled.
        let cover = if body.is_end_stream() { Cover::NONE } else { cover };
        Self { body: Some(body), cover }
    }
}

impl<B: Body<Error: Into<Box<dyn Error + Send + Sync>>>> Body for CoveredBody<B> {
    type Data = B::Data;
    type Error = Box<dyn Error + Send + Sync>;

    fn poll_frame(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<B::Data>, Self::Error>>> {
        let mut this = self.project();
        let Some(mut body) = this.body.as_mut().as_pin_mut() else { return Poll::Ready(None) };
        let frame = ready!(match this.cover {
            Cover::Permit(_) => body.as_mut().poll_frame(cx).map_err(Into::into),
            Cover::Policy { holds, judge } => {
                poll_judged(holds.get_mut(), judge.delivery.as_ref(), body.as_mut(), cx)
                    .map_err(|error| boxed(error, judge.is_repeatable))
            }
        });
        let Some(Ok(received)) = &frame else {
            this.body.set(None);
            *this.cover = Cover::NONE;
            return Poll::Ready(frame);
        };
        if let (Some(trailers), Cover::Policy { holds, judge }) =
            (received.trailers_ref(), &mut *this.cover)
        {
            (judge.on_trailers)(trailers, holds.get_mut());
        }
        // A consumer that knows this is the last frame doesn't poll again.
        if received.is_trailers() || body.is_end_stream() {
            *this.cover = Cover::NONE;
        }
        Poll::Ready(frame)
    }

    fn is_end_stream(&self) -> bool {
        self.body.as_ref().is_none_or(B::is_end_stream)
    }

    fn size_hint(&self) -> SizeHint {
        self.body.as_ref().map_or_else(|| SizeHint::with_exact(0), B::size_hint)
    }
}

pub(crate) type Polled<B, E> = Poll<Option<Result<Frame<<B as Body>::Data>, E>>>;

/// Polls `body` on behalf of `holds`. They don't see an error that follows a failure of the request's own body, because
/// the host isn't to blame for it.
fn poll_judged<B: Body>(
    holds: &mut Holds,
    delivery: Option<&Delivery>,
    mut body: Pin<&mut B>,
    cx: &mut Context<'_>,
) -> Polled<B, PolicyError<B::Error>> {
    let mut excused = None;
    let polled = holds.poll_next(cx, |cx| match body.as_mut().poll_frame(cx) {
        Poll::Ready(Some(Err(error))) if delivery.is_some_and(Delivery::has_body_failed) => {
            excused = Some(error);
            Poll::Ready(None)
        }
        polled => polled,
    });
    excused.map_or(polled, |error| Poll::Ready(Some(Err(PolicyError::Failed(error)))))
}

fn boxed<E: Into<Box<dyn Error + Send + Sync>>>(
    error: PolicyError<E>,
    is_repeatable: bool,
) -> Box<dyn Error + Send + Sync> {
    match error {
        PolicyError::Failed(error) => error.into(),
        PolicyError::Elapsed(elapsed) if is_repeatable => elapsed.into(),
        PolicyError::Elapsed(elapsed) => elapsed.unrepeatable().into(),
        other => other.into_std().into(),
    }
}

/// For the rejections of outer layers.
impl<B: Default> Default for CoveredBody<B> {
    fn default() -> Self {
        Self { body: Some(B::default()), cover: Cover::NONE }
    }
}

/// For [`RejectionText`](crate::server::RejectionText).
impl<B: From<&'static str>> From<&'static str> for CoveredBody<B> {
    fn from(text: &'static str) -> Self {
        Self { body: Some(text.into()), cover: Cover::NONE }
    }
}

impl<B: fmt::Debug> fmt::Debug for CoveredBody<B> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("CoveredBody").field("body", &self.body).finish_non_exhaustive()
    }
}
