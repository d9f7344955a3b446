//! The connections to one origin.

use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::task::{Context, Poll};
use std::{io, mem};

use bytes::Bytes;
use http::request::Parts;
use http::{Request, Response};
use http_body::{Body, Frame, SizeHint};
use http_body_util::BodyExt;
use http_body_util::combinators::UnsyncBoxBody;
use hyper::body::Incoming;
use hyper_util::client::legacy;
use parking_lot::Mutex;

use super::RequestError;
use super::connector::{Connector, Route};
use super::opener::{ConnectError, Opener};
use crate::BoxError;
use crate::rt::Executor;

type BoxBody = UnsyncBoxBody<Bytes, BoxError>;

pub(super) struct Pool {
    client: legacy::Client<Connector, BoxBody>,
    route: Arc<Route>,
    /// `None` unless all requests share one connect.
    opener: Option<Arc<Opener>>,
}

impl Pool {
    pub(super) fn new(builder: &legacy::Builder, route: Route, shares_connect: bool) -> Self {
        let route = Arc::new(route);
        let opener = shares_connect.then(|| Arc::new(Opener::new(&route)));
        let connector = match &opener {
            Some(opener) => Connector::Shared(Arc::clone(opener)),
            None => Connector::PerRequest(Arc::clone(&route)),
        };
        Self { client: builder.build(connector), route, opener }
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
        if let Some(opener) = &self.opener {
            Box::pin(self.send_shared(opener, Resendable::new(request))).await
        } else if self.route.is_connected.load(Ordering::Relaxed) {
            self.client.request(request).await.map_err(|error| self.error(error))
        } else {
            Box::pin(self.send_while_connecting(Resendable::new(request))).await
        }
    }

    /// Only hyper-util knows whether its connection is still usable, and asking consumes the
    /// request. So each of these requests keeps a copy of its head.
    async fn send_shared(
        &self,
        opener: &Opener,
        request: Resendable,
    ) -> Result<Response<Incoming>, RequestError> {
        let mut waiter = opener.waiter();
        let error = loop {
            match self.client.request(request.lend()).await {
                Err(error) if found_no_connection(&error) => {}
                result => return result.map_err(|error| self.error(error)),
            }
            if let Err(error) = waiter.wait().await {
                break error;
            }
        };

        match error {
            ConnectError::Own(error) => {
                self.fail_with(error, &request).await.map_err(|error| self.error(error))
            }
            ConnectError::Shared(failure) => {
                Err(RequestError::connect(self.route.origin().clone(), failure))
            }
        }
    }

    /// Gives a failed connect the same chain of causes as in any other pool.
    fn fail_with(&self, error: io::Error, request: &Resendable) -> legacy::ResponseFuture {
        let connector = Connector::Failed(Arc::new(Mutex::new(Some(error))));
        let mut builder = legacy::Client::builder(Executor::new(self.route.rt()));
        builder.pool_max_idle_per_host(0).build(connector).request(request.lend())
    }

    /// If TLS negotiates HTTP/2, one request's handshake serves all, and the others fail with it.
    /// So a request that may have to wait for a connect keeps a copy of itself, to start over with.
    ///
    /// Other requests don't pay for the copy. If one of them does end up waiting, because its connection closed at that
    /// very moment, it can still fail that way, with a connect error that is safe to retry.
    async fn send_while_connecting(
        &self,
        request: Resendable,
    ) -> Result<Response<Incoming>, RequestError> {
        let earlier_failure = self.route.last_failure();
        loop {
            match self.client.request(request.lend()).await {
                Err(error) if found_no_connection(&error) => {}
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

/// Whether the request failed without a connect of its own, which would fail with an I/O error.
fn found_no_connection(error: &legacy::Error) -> bool {
    error.is_connect() && std::error::Error::source(error).is_some_and(|why| !why.is::<io::Error>())
}

/// A request that can start over until it has been sent.
struct Resendable {
    head: Parts,
    body: Arc<Mutex<BoxBody>>,
}

impl Resendable {
    fn new(request: Request<BoxBody>) -> Self {
        let (head, body) = request.into_parts();
        Self { head, body: Arc::new(Mutex::new(body)) }
    }

    fn lend(&self) -> Request<BoxBody> {
        Request::from_parts(self.head.clone(), LentBody::new(&self.body).boxed_unsync())
    }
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
