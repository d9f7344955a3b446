//! The connections to one origin.

use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::task::{Context, Poll};
use std::{io, mem};

use bytes::Bytes;
use http::{Request, Response};
use http_body::{Body, Frame, SizeHint};
use http_body_util::BodyExt;
use http_body_util::combinators::UnsyncBoxBody;
use hyper::body::Incoming;
use hyper_util::client::legacy;
use parking_lot::Mutex;

use super::RequestError;
use super::connector::{Connector, Route};
use crate::BoxError;

type BoxBody = UnsyncBoxBody<Bytes, BoxError>;

pub(super) struct Pool {
    client: legacy::Client<Connector, BoxBody>,
    route: Arc<Route>,
}

impl Pool {
    pub(super) fn new(builder: &legacy::Builder, route: Route) -> Self {
        let route = Arc::new(route);
        Self { client: builder.build(Connector(Arc::clone(&route))), route }
    }

    /// Whether an HTTP/2 connection has gone silent. hyper-util can't be told to skip it, so the pool is replaced.
    pub(super) fn is_suspect(&self) -> bool {
        self.route.is_suspect.load(Ordering::Relaxed)
    }

    pub(super) fn route(&self) -> &Route {
        &self.route
    }

    pub(super) async fn send(
        &self,
        request: Request<BoxBody>,
        has_layer: bool,
    ) -> Result<Response<Incoming>, RequestError> {
        self.route.has_layer.store(has_layer, Ordering::Relaxed);
        if self.route.is_connected.load(Ordering::Relaxed) {
            self.client.request(request).await.map_err(|error| self.error(error))
        } else {
            Box::pin(self.send_while_connecting(request)).await
        }
    }

    /// hyper-util lets one request open an HTTP/2 connection for all, and fails the others if that one is dropped.
    /// So a request that may have to wait for a connect keeps a copy of itself, to start over with.
    ///
    /// Other requests don't pay for the copy. If one of them does end up waiting, because its connection closed at that
    /// very moment, it can still fail that way, with a connect error that is safe to retry.
    async fn send_while_connecting(
        &self,
        request: Request<BoxBody>,
    ) -> Result<Response<Incoming>, RequestError> {
        let (head, body) = request.into_parts();
        let body = Arc::new(Mutex::new(body));
        let earlier_failure = self.route.last_failure();
        loop {
            let request = Request::from_parts(head.clone(), LentBody::new(&body).boxed_unsync());
            match self.client.request(request).await {
                Err(error) if was_waiting(&error) => {}
                result => return result.map_err(|error| self.error(error)),
            }
            // If the connect has failed, each waiting request would repeat it in turn.
            let failure = self.route.last_failure();
            if let Some(failure) = failure.filter(|last| Some(last) != earlier_failure.as_ref()) {
                return Err(RequestError::connect(self.route.origin().clone(), failure));
            }
        }
    }

    fn error(&self, error: legacy::Error) -> RequestError {
        RequestError::from_pool(self.route.origin().clone(), error)
    }
}

/// Whether the request failed while it waited for another one's connect. Its own connect fails with an I/O error.
fn was_waiting(error: &legacy::Error) -> bool {
    error.is_connect() && std::error::Error::source(error).is_some_and(|why| !why.is::<io::Error>())
}

/// A body that returns to its owner if the request is dropped before it is sent.
struct LentBody {
    body: BoxBody,
    owner: Option<Arc<Mutex<BoxBody>>>,
}

impl LentBody {
    fn new(owner: &Arc<Mutex<BoxBody>>) -> Self {
        Self { body: mem::take(&mut owner.lock()), owner: Some(Arc::clone(owner)) }
    }
}

impl Body for LentBody {
    type Data = Bytes;
    type Error = BoxError;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, BoxError>>> {
        self.owner = None;
        Pin::new(&mut self.body).poll_frame(cx)
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

impl Drop for LentBody {
    fn drop(&mut self) {
        if let Some(owner) = &self.owner {
            mem::swap(&mut *owner.lock(), &mut self.body);
        }
    }
}
