//! Finds out whether a request was ever sent, and reports it to `mtaio_http::ClientLayer`.
//!
//! hyper can't write a request's head without asking its body for its length. So a body that is dropped before anyone
//! has looked at it proves that nothing was sent, and that nothing will be.

use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll};

use http::Request;
use http_body::{Body, Frame, SizeHint};
use mtaio_core::http::{Delivery, Undelivered};
use pin_project_lite::pin_project;

use super::RequestError;

/// Watches one request. Drop it after the future that holds the request.
pub(super) struct Watch {
    /// Shared with the body.
    is_touched: Arc<AtomicBool>,
    /// `None` without a `ClientLayer`, and once an error has been reported.
    delivery: Option<Delivery>,
}

impl Watch {
    pub(super) fn begin<B>(mut request: Request<B>) -> (Self, Request<Watched<B>>) {
        let delivery = request.extensions_mut().remove::<Delivery>().inspect(Delivery::begin);
        let is_touched = Arc::default();
        let watch = Self { is_touched: Arc::clone(&is_touched), delivery };
        (watch, request.map(|body| Watched { body, is_touched }))
    }

    fn is_unsent(&mut self) -> bool {
        Arc::get_mut(&mut self.is_touched).is_some_and(|is_touched| !*is_touched.get_mut())
    }

    /// Adds what the watch knows to the request's error, and reports the result.
    pub(super) fn fail(&mut self, mut error: RequestError) -> RequestError {
        if self.is_unsent() {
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

pin_project! {
    /// A request body that records whether it has been looked at.
    pub(super) struct Watched<B> {
        #[pin]
        body: B,
        is_touched: Arc<AtomicBool>,
    }
}

impl<B> Watched<B> {
    fn touch(&self) {
        // `Arc::get_mut` synchronizes with the drop of the body.
        self.is_touched.store(true, Ordering::Relaxed);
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
