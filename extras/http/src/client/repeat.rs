use http::request::Parts;
use http_body::Body;
use mtaio::__private::http::{Idempotent, is_idempotent};

use super::error::SentOnce;

/// A strategy for replaying a request body on a retry.
#[diagnostic::on_unimplemented(
    message = "the request body `{B}` can't be replayed by `{Self}`",
    note = "a body that is not `Clone` needs `ClientLayer::streaming`, and `Default` for empty bodies"
)]
pub trait RepeatBody<B>: 'static {
    /// Returns a body with the same content, or `None` if the body can't be replayed.
    fn repeat(body: &B) -> Option<B>;
}

/// Clones the body for each attempt.
#[derive(Clone, Copy, Debug)]
pub struct Cloned;

/// Replays only empty bodies. See [`ClientLayer::streaming`](super::ClientLayer::streaming).
#[derive(Clone, Copy, Debug)]
pub struct Streaming;

impl<B: Clone> RepeatBody<B> for Cloned {
    fn repeat(body: &B) -> Option<B> {
        Some(body.clone())
    }
}

impl<B: Body + Default> RepeatBody<B> for Streaming {
    fn repeat(body: &B) -> Option<B> {
        body.is_end_stream().then(B::default)
    }
}

/// Whether and when a request may be resent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Repeats {
    /// The request is sent only once, for this reason.
    Never(SentOnce),
    /// The request may be retried after a failure, but not hedged: one of two concurrent `DELETE`s would get 404.
    AfterFailure,
    /// The request may be resent even while it is in flight.
    AnyTime,
}

impl Repeats {
    pub(super) fn of<B, C: RepeatBody<B>>(head: &Parts, body: &B) -> Self {
        if !is_idempotent(&head.method, &head.headers, &head.extensions) {
            Self::Never(SentOnce::Method)
        } else if C::repeat(body).is_none() {
            Self::Never(SentOnce::Body)
        } else if head.method.is_safe() || head.extensions.get() == Some(&Idempotent(true)) {
            Self::AnyTime
        } else {
            Self::AfterFailure
        }
    }
}
