//! HTTP servers in the simulator, whose responses follow the faults of a `Service`.

use axum::Router;
use bytes::Bytes;
use futures::stream;
use http::{Response, StatusCode};
use http_body::Frame;
use http_body_util::StreamBody;
use mtaio::{CancellationToken, GiveUp, RetryAfter, Retryable, RuntimeExt};
use mtaio_hyper::Server;

use crate::jobs::simulated::{call, net, sim};
use crate::support::Service;

/// Is called for each response body, after the headers.
pub(super) const BODIES: Service = Service("bodies");

/// Responds with 503 to `Fail`, 404 to `Reject`, and 429 to `Throttle`.
async fn respond(service: Service) -> Response<reqwest::Body> {
    let response = Response::builder();
    let response = match call(service, 0).await {
        Ok(()) => response,
        Err(error) if error.is::<GiveUp>() => response.status(StatusCode::NOT_FOUND),
        Err(error) => match error.downcast_ref().and_then(RetryAfter::retry_after) {
            Some(delay) => response.status(429).header("retry-after", delay.as_secs()),
            None => response.status(StatusCode::SERVICE_UNAVAILABLE),
        },
    };
    let text = sim().spawn(call(BODIES, 0));
    let frame = async { text.await?.map(|()| Frame::data(Bytes::from("ok"))) };
    response.body(reqwest::Body::wrap(StreamBody::new(stream::once(frame)))).unwrap()
}

/// Serves on port 80 of the simulated host that is named after `service`.
pub(super) fn serve(service: Service) {
    let host = net().host(service.0);
    let server = Server::builder().bind(&host, "0.0.0.0:80").unwrap();
    let router = Router::new().fallback(move || respond(service));
    host.spawn(server.serve(router, &CancellationToken::new())).detach();
}

/// Replaces reqwest's client with one that calls the `Service` that is named after the URL.
///
/// To connect, it first calls the one that is named after the host.
pub(super) mod reqwest {
    use std::task::{Context, Poll};
    use std::time::Duration;

    use futures::future::BoxFuture;
    pub(crate) use reqwest::{Body, Request, Response, redirect};

    use crate::jobs::simulated::{call, sleep};
    use crate::support::Service;

    #[derive(Debug, thiserror::Error)]
    pub(crate) enum Error {
        /// It quotes the whole URL, as reqwest's does.
        #[error("error sending request for url ({url})")]
        Connect { url: String },
        /// Requests and responses are real, and so are their errors.
        #[error(transparent)]
        Real(#[from] reqwest::Error),
    }

    impl Error {
        pub(crate) const fn is_connect(&self) -> bool {
            matches!(self, Self::Connect { .. })
        }
    }

    /// Also serves as its own builder.
    #[derive(Clone)]
    pub(crate) struct Client {
        connect_timeout: Duration,
    }

    impl Client {
        pub(crate) const fn new() -> Self {
            // The operating system gives up eventually.
            Self { connect_timeout: Duration::from_secs(127) }
        }

        pub(crate) const fn builder() -> Self {
            Self::new()
        }

        pub(crate) fn redirect(self, _policy: redirect::Policy) -> Self {
            self
        }

        pub(crate) const fn connect_timeout(mut self, limit: Duration) -> Self {
            self.connect_timeout = limit;
            self
        }

        pub(crate) const fn build(self) -> Result<Self, Error> {
            Ok(self)
        }
    }

    impl tower::Service<Request> for Client {
        type Response = Response;
        type Error = Error;
        type Future = BoxFuture<'static, Result<Response, Error>>;

        fn poll_ready(&mut self, _context: &mut Context<'_>) -> Poll<Result<(), Error>> {
            Poll::Ready(Ok(()))
        }

        fn call(&mut self, request: Request) -> Self::Future {
            let service = Service(request.url().to_string().leak());
            let host = Service(request.url().host_str().unwrap().to_owned().leak());
            let limit = self.connect_timeout;
            let failed = Error::Connect { url: request.url().to_string() };
            Box::pin(async move {
                tokio::select! {
                    biased;
                    connected = call(host, 0) => connected.or(Err(failed))?,
                    () = sleep(limit) => return Err(failed),
                }
                Ok(super::respond(service).await.into())
            })
        }
    }
}
