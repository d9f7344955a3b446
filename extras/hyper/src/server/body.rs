//! The body of a request, which fails if its client stops sending it.

use std::fmt;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::Bytes;
use futures_util::FutureExt;
use http::header::CONTENT_TYPE;
use http::{Request, Version};
use http_body::{Body, Frame, SizeHint};
use hyper::body::Incoming;
use mtaio::__private::grace_after_stall;
use mtaio_runtime::{DynRuntime, DynSleep, Runtime};

use super::error::BodyError;

/// The body of a request that a [`Server`](crate::Server) has received.
///
/// It fails with [`BodyError::Stalled`] if its handler waits for the next chunk for longer than
/// [`idle_timeout`](crate::ServerBuilder::idle_timeout). A gRPC or Connect stream over HTTP/2 may
/// stay quiet for any time.
pub struct RequestBody {
    /// `None` once the body has stalled.
    body: Option<Incoming>,
    /// `None` if the body is empty, or may stay quiet.
    timeout: Option<Timeout>,
}

struct Timeout {
    rt: DynRuntime,
    limit: Duration,
    /// Present while the handler waits for a chunk.
    wait: Option<Wait>,
}

struct Wait {
    timer: DynSleep,
    /// Whether it has had its [`grace_after_stall`].
    is_spared: bool,
}

impl RequestBody {
    pub(super) fn wrap(
        request: Request<Incoming>,
        rt: &DynRuntime,
        limit: Duration,
    ) -> Request<Self> {
        let is_timed = !request.body().is_end_stream() && !is_rpc_stream(&request);
        let timeout = is_timed.then(|| Timeout { rt: rt.clone(), limit, wait: None });
        request.map(|body| Self { body: Some(body), timeout })
    }
}

impl Body for RequestBody {
    type Data = Bytes;
    type Error = BodyError;

    fn poll_frame(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, BodyError>>> {
        let this = self.get_mut();
        let Some(body) = &mut this.body else { return Poll::Ready(None) };
        let polled = Pin::new(body).poll_frame(cx);
        let polled = polled.map_err(|error| BodyError::Broken(error.into()));

        let Some(timeout) = &mut this.timeout else { return polled };
        if polled.is_ready() {
            timeout.wait = None;
            return polled;
        }

        ready!(timeout.poll_expired(cx));
        this.body = None;
        Poll::Ready(Some(Err(BodyError::Stalled { limit: timeout.limit })))
    }

    fn is_end_stream(&self) -> bool {
        self.body.as_ref().is_some_and(Incoming::is_end_stream)
    }

    fn size_hint(&self) -> SizeHint {
        self.body.as_ref().map(Incoming::size_hint).unwrap_or_default()
    }
}

impl fmt::Debug for RequestBody {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("RequestBody").finish_non_exhaustive()
    }
}

impl Timeout {
    fn poll_expired(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        let start = || Wait { timer: DynSleep::new(&self.rt, self.limit), is_spared: false };
        let wait = self.wait.get_or_insert_with(start);

        loop {
            ready!(wait.timer.poll_unpin(cx));

            let now = self.rt.now();
            let grace = grace_after_stall(now - wait.timer.deadline()).filter(|_| !wait.is_spared);
            let Some(grace) = grace else { return Poll::Ready(()) };
            wait.timer.reset(now + grace);
            wait.is_spared = true;
        }
    }
}

/// Whether the request may be a stream of messages. Pings detect if its client has vanished.
fn is_rpc_stream<B>(request: &Request<B>) -> bool {
    let content_type =
        request.headers().get(CONTENT_TYPE).map_or(&[][..], |value| value.as_bytes());
    let is_rpc = content_type.starts_with(b"application/grpc")
        || content_type.starts_with(b"application/connect+");
    is_rpc && request.version() == Version::HTTP_2
}
