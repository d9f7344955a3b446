//! Finds out whether a request was ever sent, and reports it to `mtaio_http::ClientLayer`.
//!
//! hyper can't write a request's head without asking its body for its length. So a body that is dropped before anyone
//! has looked at it proves that nothing was sent, and that nothing will be. On HTTP/2, hyper opens the request's stream
//! right after that first look, so the order of the looks gives the stream ids.

use std::pin::Pin;
use std::sync::{Arc, OnceLock};
use std::task::{Context, Poll};

use http::uri::Scheme;
use http::{Extensions, Method, Request, Version};
use http_body::{Body, Frame, SizeHint};
use hyper_util::client::legacy::connect::{CaptureConnection, capture_connection};
use mtaio_core::http::{Delivery, Undelivered};
use pin_project_lite::pin_project;

use super::RequestError;
use crate::http2::{StreamId, StreamIds};

/// Set at the first look at a body, to the request's HTTP/2 stream if it has one.
type Touch = OnceLock<Option<StreamId>>;

/// Watches one request. Drop it after the future that holds the request.
pub(super) struct Watch {
    /// Shared with the body.
    touch: Arc<Touch>,
    /// `None` without a `ClientLayer`, and once an error has been reported.
    delivery: Option<Delivery>,
}

impl Watch {
    pub(super) fn begin<B>(mut request: Request<B>) -> (Self, Request<Watched<B>>) {
        let delivery = request.extensions_mut().remove::<Delivery>().inspect(Delivery::begin);
        let connection = may_open_stream(&request).then(|| capture_connection(&mut request));
        let touch = Arc::default();
        let watch = Self { touch: Arc::clone(&touch), delivery };
        (watch, request.map(|body| Watched { body, touch, connection }))
    }

    fn is_unsent(&mut self) -> bool {
        Arc::get_mut(&mut self.touch).is_some_and(|touch| touch.get().is_none())
    }

    fn is_declined(&self) -> bool {
        self.touch.get().and_then(Option::as_ref).is_some_and(StreamId::is_declined)
    }

    /// Adds what the watch knows to the request's error, and reports the result.
    pub(super) fn fail(&mut self, mut error: RequestError) -> RequestError {
        if self.is_unsent() || self.is_declined() {
            error.mark_unsent();
        }
        if let Some((delivery, reason)) = self.delivery.take().zip(error.undelivered()) {
            delivery.fail(reason);
        }
        error
    }
}

impl Drop for Watch {
    /// Reports a request that is cancelled, typically by a timeout, while it waits for a connection.
    fn drop(&mut self) {
        if let Some(delivery) = self.delivery.take().filter(|_| self.is_unsent()) {
            delivery.fail(Undelivered::Unreachable);
        }
    }
}

/// Excludes `CONNECT`, which hyper may reject after it has looked at the body.
fn may_open_stream<B>(request: &Request<B>) -> bool {
    let is_https = request.uri().scheme() == Some(&Scheme::HTTPS);
    (is_https || request.version() == Version::HTTP_2) && request.method() != Method::CONNECT
}

pin_project! {
    /// A request body that records whether it has been looked at.
    pub(super) struct Watched<B> {
        #[pin]
        body: B,
        touch: Arc<Touch>,
        connection: Option<CaptureConnection>,
    }
}

impl<B> Watched<B> {
    fn touch(&self) {
        self.touch.get_or_init(|| {
            let mut extras = Extensions::new();
            self.connection.as_ref()?.connection_metadata().as_ref()?.get_extras(&mut extras);
            extras.remove().map(StreamIds::open)
        });
    }
}

impl<B: Body> Body for Watched<B> {
    type Data = B::Data;
    type Error = B::Error;

    fn poll_frame(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<B::Data>, B::Error>>> {
        self.touch();
        self.project().body.poll_frame(cx)
    }

    fn is_end_stream(&self) -> bool {
        self.touch();
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.touch();
        self.body.size_hint()
    }
}
