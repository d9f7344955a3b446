//! Finds out whether a request was ever sent and whether its body has failed, and reports it to `mtaio_http::ClientLayer`.
//!
//! hyper can't write a request's head without asking its body for its length. So a body that is dropped before anyone
//! has looked at it proves that nothing was sent, and that nothing will be. On HTTP/2, hyper opens the request's stream
//! right after that first look, so the order of the looks gives the stream ids.

use std::pin::Pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::task::{Context, Poll};

use http::uri::Scheme;
use http::{Extensions, Method, Request, Version};
use http_body::{Body, Frame, SizeHint};
use hyper_util::client::legacy::connect::{CaptureConnection, capture_connection};
use mtaio::__private::http::{Delivery, Undelivered, is_idempotent};
use pin_project_lite::pin_project;

use super::RequestError;
use super::error::Facts;
use crate::http2::{StreamId, StreamIds};

/// What has happened to a request's body.
#[derive(Default)]
struct BodyState {
    /// Set at the first look at the body, to the request's HTTP/2 stream if it has one.
    touch: OnceLock<Option<StreamId>>,
    has_failed: AtomicBool,
}

/// Watches one request. Drop it after the future that holds the request.
pub(super) struct Watch {
    /// Shared with the body.
    state: Arc<BodyState>,
    is_idempotent: bool,
    /// `None` without a `ClientLayer`, and once an error has been reported.
    delivery: Option<Delivery>,
    connection: Option<CaptureConnection>,
}

impl Watch {
    pub(super) fn begin<B>(mut request: Request<B>) -> (Self, Request<Watched<B>>) {
        let delivery = request.extensions_mut().remove::<Delivery>().inspect(Delivery::begin);
        let connection = may_open_stream(&request).then(|| capture_connection(&mut request));
        let is_idempotent =
            is_idempotent(request.method(), request.headers(), request.extensions());

        let state = Arc::default();
        let watch = Self {
            state: Arc::clone(&state),
            is_idempotent,
            delivery: delivery.clone(),
            connection: connection.clone(),
        };
        (watch, request.map(|body| Watched { body, state, delivery, connection }))
    }

    pub(super) const fn delivery(&self) -> Option<&Delivery> {
        self.delivery.as_ref()
    }

    /// Returns a view of the connection that `request` gets. A request can only have one.
    pub(super) fn capture<B>(&mut self, request: &mut Request<B>) -> CaptureConnection {
        self.connection.take().unwrap_or_else(|| capture_connection(request))
    }

    fn is_unsent(&mut self) -> bool {
        Arc::get_mut(&mut self.state).is_some_and(|state| state.touch.get().is_none())
    }

    fn is_declined(&self) -> bool {
        self.state.touch.get().and_then(Option::as_ref).is_some_and(StreamId::is_declined)
    }

    /// Adds what the watch knows to the request's error, and reports the result.
    pub(super) fn fail(&mut self, mut error: RequestError) -> RequestError {
        error.add(Facts {
            is_unsent: self.is_unsent() || self.is_declined(),
            is_idempotent: self.is_idempotent,
            has_body_failed: self.state.has_failed.load(Ordering::Acquire),
        });

        let Some(delivery) = self.delivery.take() else { return error };
        delivery.set_root_cause(&error);
        if let Some(reason) = error.undelivered() {
            delivery.fail(reason);
        }
        if error.has_body_failed() {
            delivery.fail_body();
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
    /// A request body that records whether it has been looked at, and whether it has failed.
    pub(super) struct Watched<B> {
        #[pin]
        body: B,
        state: Arc<BodyState>,
        // The body can outlive the watch, and fail while the response is being read.
        delivery: Option<Delivery>,
        connection: Option<CaptureConnection>,
    }
}

impl<B> Watched<B> {
    fn touch(&self) {
        self.state.touch.get_or_init(|| {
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
        let this = self.project();
        let polled = this.body.poll_frame(cx);
        if let Some(delivery) = this.delivery {
            delivery.set_body_pending(polled.is_pending());
        }

        polled.map_err(|error| {
            this.state.has_failed.store(true, Ordering::Release);
            if let Some(delivery) = this.delivery {
                delivery.fail_body();
            }
            error
        })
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
