//! Calls the user's service for one request.

use std::convert::Infallible;
use std::future::poll_fn;
use std::net::SocketAddr;
use std::ops::Deref;
use std::sync::Arc;

use http::header::{CONNECTION, DATE};
use http::{HeaderValue, Request, Response, StatusCode, Version};
use mtaio::__private::for_log;
use mtaio::with_causes;
use tower_service::Service;

use super::activity::{Activity, InFlight, Mode};
use super::body::RequestBody;
use super::tracked::TrackedBody;
use crate::BoxError;

/// The client's address. The [`Server`](crate::Server) adds it to the extensions of every request.
///
/// To limit requests per client, pass `peer_network::<Peer>` to [`mtaio_http::server::LimitLayer`].
///
/// # Examples
///
/// ```
/// use axum::Extension;
/// use mtaio_hyper::Peer;
///
/// async fn whoami(Extension(peer): Extension<Peer>) -> String {
///     peer.ip().to_string()
/// }
/// ```
///
/// [`mtaio_http::server::LimitLayer`]: ../mtaio_http/server/struct.LimitLayer.html
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[doc(alias = "ConnectInfo")]
#[doc(alias = "remote_addr")]
pub struct Peer(pub SocketAddr);

impl Deref for Peer {
    type Target = SocketAddr;

    fn deref(&self) -> &SocketAddr {
        &self.0
    }
}

/// What is known about the client of a connection.
pub(super) struct Caller {
    pub(super) address: SocketAddr,
    #[cfg(feature = "tls")]
    pub(super) certificates: Option<crate::tls::PeerCertificates>,
}

impl Caller {
    pub(super) const fn new(address: SocketAddr) -> Self {
        Self {
            address,
            #[cfg(feature = "tls")]
            certificates: None,
        }
    }
}

pub(super) fn respond<S, B, W, F>(
    mut service: S,
    mut request: Request<RequestBody>,
    wrap_body: F,
    server: SocketAddr,
    caller: &Caller,
    activity: &Arc<Activity>,
) -> impl Future<Output = Result<Response<TrackedBody<W>>, Infallible>> + Send + use<S, B, W, F>
where
    S: Service<Request<RequestBody>, Response = Response<B>> + Send,
    S::Error: Into<BoxError>,
    S::Future: Send,
    F: FnOnce(B) -> W + Send,
{
    let version = request.version();
    let in_flight = InFlight::new(activity, version);
    request.extensions_mut().insert(Peer(caller.address));
    #[cfg(feature = "tls")]
    if let Some(certificates) = &caller.certificates {
        request.extensions_mut().insert(certificates.clone());
    }
    async move {
        let ready = poll_fn(|cx| service.poll_ready(cx))
            .await
            .map_err(|error| internal_error(server, error));
        let mut response = match ready {
            Ok(()) => match service.call(request).await {
                Ok(response) => response.map(|body| Some(wrap_body(body))),
                Err(error) => with_status(internal_error(server, error)),
            },
            Err(status) => with_status(status),
        };
        add_headers(&mut response, version, &in_flight.activity);
        Ok(response.map(|body| TrackedBody::new(body, in_flight)))
    }
}

fn internal_error(server: SocketAddr, error: impl Into<BoxError>) -> StatusCode {
    let error = for_log(with_causes(&*error.into()));
    tracing::error!(target: "mtaio::hyper", address = %server, ?error, "the service failed to handle a request");
    StatusCode::INTERNAL_SERVER_ERROR
}

fn with_status<B>(status: StatusCode) -> Response<Option<B>> {
    let mut response = Response::new(None);
    *response.status_mut() = status;
    response
}

fn add_headers<B>(response: &mut Response<B>, version: Version, activity: &Activity) {
    if let Some(date) = activity.date() {
        response.headers_mut().entry(DATE).or_insert(date);
    }
    let is_upgrade = response.status() == StatusCode::SWITCHING_PROTOCOLS;
    if version < Version::HTTP_2 && !is_upgrade && activity.mode() != Mode::Open {
        response.headers_mut().insert(CONNECTION, HeaderValue::from_static("close"));
    }
}
