//! Carries requests between simulated hosts. Encoding them as HTTP would only cost time.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll};
use std::time::Duration;

use axum::Router;
use axum::body::Body;
use bytes::Bytes;
use futures::StreamExt;
use futures::channel::{mpsc, oneshot};
use futures::future::{BoxFuture, Either, select};
use http::{Request, Response};
use mtaio::RuntimeExt;
use mtaio_sim::Sim;
use mtaio_sim::net::Host;
use tower::Service;

type Exchange = (Request<Bytes>, oneshot::Sender<Response<Body>>);

/// Its clones also serve as the HTTP client of every host.
#[derive(Clone)]
pub(crate) struct Network(Arc<Shared>);

struct Shared {
    sim: Sim,
    round_trip: Duration,
    ports: Mutex<BTreeMap<String, Port>>,
}

struct Port {
    backlog: mpsc::UnboundedSender<Exchange>,
    requests: u32,
}

#[derive(Debug, thiserror::Error)]
pub(crate) enum Error {
    #[error("connection refused")]
    Refused,
    #[error("connection reset")]
    Reset,
}

impl Network {
    pub(super) fn new(sim: &Sim, round_trip: Duration) -> Self {
        Self(Arc::new(Shared { sim: sim.clone(), round_trip, ports: Mutex::default() }))
    }

    /// Serves until the host crashes. A handler is dropped if its caller disconnects.
    pub(super) fn serve(&self, host: &Host, router: Router) {
        let (backlog, mut accepted) = mpsc::unbounded::<Exchange>();
        let port = Port { backlog, requests: 0 };
        self.0.ports.lock().unwrap().insert(host.name().to_owned(), port);

        let rt = host.clone();
        let accept = async move {
            let mut router = router;
            while let Some((request, mut caller)) = accepted.next().await {
                let response = router.call(request.map(Body::from));
                let handle = async move {
                    let Either::Left((Ok(response), _)) =
                        select(response, caller.cancellation()).await
                    else {
                        return;
                    };
                    let _may_have_disconnected = caller.send(response);
                };
                rt.spawn(handle).detach();
            }
        };
        host.spawn(accept).detach();
    }

    /// Refuses new requests, and lets the others finish.
    pub(super) fn close(&self, host: &str) {
        self.0.ports.lock().unwrap()[host].backlog.close_channel();
    }

    /// How many requests have been sent to the host since it started.
    pub(super) fn requests(&self, host: &str) -> u32 {
        self.0.ports.lock().unwrap()[host].requests
    }

    pub(super) async fn send(self, mut request: Request<Bytes>) -> Result<Response<Body>, Error> {
        self.0.sim.sleep(self.0.round_trip / 2).await;
        request.extensions_mut().clear();
        let response = self.deliver(request)?.await.or(Err(Error::Reset));

        self.0.sim.sleep(self.0.round_trip / 2).await;
        response
    }

    fn deliver(&self, request: Request<Bytes>) -> Result<oneshot::Receiver<Response<Body>>, Error> {
        let mut ports = self.0.ports.lock().unwrap();
        let port = ports.get_mut(request.uri().host().unwrap()).unwrap();
        port.requests += 1;

        let (caller, response) = oneshot::channel();
        port.backlog.unbounded_send((request, caller)).or(Err(Error::Refused))?;
        Ok(response)
    }
}

impl Service<Request<Bytes>> for Network {
    type Response = Response<Body>;
    type Error = Error;
    type Future = BoxFuture<'static, Result<Response<Body>, Error>>;

    fn poll_ready(&mut self, _context: &mut Context<'_>) -> Poll<Result<(), Error>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: Request<Bytes>) -> Self::Future {
        Box::pin(self.clone().send(request))
    }
}

/// Replaces the crate of that name.
pub(super) mod reqwest {
    use std::convert::Infallible;

    pub(crate) use axum::body::Body;
    pub(crate) use reqwest::redirect;

    pub(crate) use super::{Error, Network as Client};

    pub(crate) type Request = http::Request<bytes::Bytes>;

    impl Error {
        pub(crate) const fn is_connect(&self) -> bool {
            matches!(self, Self::Refused)
        }
    }

    impl From<Infallible> for Error {
        fn from(never: Infallible) -> Self {
            match never {}
        }
    }

    /// It only lets the page's `main` compile.
    pub(crate) struct Builder;

    impl Client {
        pub(crate) const fn builder() -> Builder {
            Builder
        }
    }

    impl Builder {
        pub(crate) fn redirect(self, _policy: redirect::Policy) -> Self {
            self
        }

        pub(crate) const fn build(self) -> Result<Client, Error> {
            Err(Error::Refused)
        }
    }
}
