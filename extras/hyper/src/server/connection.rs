//! The task of one connection: the TLS handshake, and then hyper, both under the watchdog.

use std::convert::identity;
use std::future::poll_fn;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::Poll;

use futures_util::future::BoxFuture;
use http::{Request, Response};
use http_body::Body;
use hyper::service::service_fn;
use hyper_util::server::conn::auto;
use mtaio::with_causes;
use mtaio_runtime::{DynRuntime, Runtime, TaskName};
use tower_service::Service;

use super::ServerBuilder;
use super::activity::Activity;
use super::body::RequestBody;
use super::connections::Registration;
use super::respond::{Caller, respond};
use super::tracked::TrackedStream;
use super::watchdog::{Timeouts, Watchdog};
use crate::BoxError;
use crate::http2::{Http2Settings, WatchedStream};
use crate::rt::{Executor, Io, Timer, Transport};

/// The maximum size of a request's headers, in bytes.
const MAX_HEADER_SIZE: u32 = 64 * 1024;

/// Response bodies of a larger type are boxed. A streamed body can hold a large future, and hyper
/// copies it onto the stack dozens of times in a debug build.
const MAX_UNBOXED_BODY: usize = 2048;

/// The configuration that all connections of a server share.
pub(super) struct Protocols {
    rt: DynRuntime,
    /// The address that the server listens on, which identifies it in log events.
    address: SocketAddr,
    http: auto::Builder<Executor>,
    http2: Http2Settings,
    timeouts: Timeouts,
    max_streams: u32,
    has_warned_of_streams: AtomicBool,
    #[cfg(feature = "tls")]
    tls: Option<futures_rustls::TlsAcceptor>,
}

impl Protocols {
    pub(super) fn new(rt: &impl Runtime, address: SocketAddr, settings: &ServerBuilder) -> Self {
        let mut http = auto::Builder::new(Executor::new(rt));
        // hyper's header timeout would also count the time between requests. The watchdog replaces it.
        http.http1()
            .auto_date_header(false)
            .header_read_timeout(None)
            .max_buf_size(MAX_HEADER_SIZE as usize);
        http.http2()
            .auto_date_header(false)
            .timer(Timer::new(rt))
            .keep_alive_interval(settings.http2.ping_interval)
            .keep_alive_timeout(Http2Settings::NO_PING_TIMEOUT)
            .max_concurrent_streams(settings.max_streams)
            .initial_stream_window_size(settings.http2.stream_window)
            .initial_connection_window_size(settings.http2.connection_window)
            .max_header_list_size(MAX_HEADER_SIZE);
        Self {
            rt: DynRuntime::new(rt),
            address,
            http,
            http2: settings.http2,
            timeouts: Timeouts { header: settings.header_timeout, idle: settings.idle_timeout },
            max_streams: settings.max_streams,
            has_warned_of_streams: AtomicBool::new(false),
            #[cfg(feature = "tls")]
            tls: settings.tls.clone().map(Into::into),
        }
    }

    pub(super) fn spawn<S, B>(
        self: &Arc<Self>,
        registration: Registration,
        stream: Box<dyn Transport>,
        peer: SocketAddr,
        service: S,
    ) where
        S: Service<Request<RequestBody>, Response = Response<B>> + Clone + Send + 'static,
        S::Error: Into<BoxError>,
        S::Future: Send,
        B: Body + Send + 'static,
        B::Data: Send,
        B::Error: Into<BoxError>,
    {
        let this = Arc::clone(self);
        let mut watchdog = Watchdog::new(registration, self.timeouts);
        self.rt.spawn_detached(TaskName::new("http-connection"), async move {
            if let Some((stream, caller)) = this.handshake(stream, peer, &mut watchdog).await {
                let serving = if const { size_of::<B>() > MAX_UNBOXED_BODY } {
                    this.serve(stream, caller, service, Box::pin, watchdog)
                } else {
                    this.serve(stream, caller, service, identity, watchdog)
                };
                serving.await;
            }
        });
    }

    #[cfg_attr(not(feature = "tls"), expect(unused_variables))]
    async fn handshake(
        &self,
        stream: Box<dyn Transport>,
        peer: SocketAddr,
        watchdog: &mut Watchdog,
    ) -> Option<(Box<dyn Transport>, Caller)> {
        #[cfg(feature = "tls")]
        if let Some(tls) = &self.tls {
            let mut handshake = std::pin::pin!(tls.accept(stream));
            let handshake = poll_fn(|cx| match handshake.as_mut().poll(cx) {
                Poll::Ready(result) => Poll::Ready(Some(result)),
                Poll::Pending => {
                    // A handshake has no graceful close.
                    let mut is_closed = false;
                    let is_expired = watchdog.poll_expired(cx, || is_closed = true).is_ready();
                    if is_expired || is_closed { Poll::Ready(None) } else { Poll::Pending }
                }
            });
            let stream = handshake.await?.inspect_err(|error| log_failure(peer, error)).ok()?;
            let certificates = crate::tls::PeerCertificates::of(stream.get_ref().1);
            return Some((Box::new(stream), Caller { certificates, ..Caller::new(peer) }));
        }
        Some((stream, Caller::new(peer)))
    }

    /// Boxed, because the compiler can't prove that an `async fn` which holds hyper's connection is `Send`.
    fn serve<S, B, W>(
        &self,
        stream: Box<dyn Transport>,
        caller: Caller,
        service: S,
        wrap_body: impl Fn(B) -> W + Copy + Send + 'static,
        mut watchdog: Watchdog,
    ) -> BoxFuture<'_, ()>
    where
        S: Service<Request<RequestBody>, Response = Response<B>> + Clone + Send + 'static,
        S::Error: Into<BoxError>,
        S::Future: Send,
        B: Send + 'static,
        W: Body + Send + 'static,
        W::Data: Send,
        W::Error: Into<BoxError>,
    {
        let activity = Arc::clone(&watchdog.registration.activity);
        let (peer, stream) = (caller.address, WatchedStream::server(&self.rt, stream, self.http2));
        let io = Io::new(TrackedStream::new(stream, &activity));
        let server = self.address;
        let idle_timeout = self.timeouts.idle;
        let service = service_fn(move |request| {
            let request = RequestBody::wrap(request, &activity.rt, idle_timeout);
            respond(service.clone(), request, wrap_body, server, &caller, &activity)
        });
        let mut connection = Box::pin(self.http.serve_connection_with_upgrades(io, service));
        Box::pin(poll_fn(move |cx| match connection.as_mut().poll(cx) {
            Poll::Ready(Ok(())) => Poll::Ready(()),
            Poll::Ready(Err(error)) => {
                log_failure(peer, &*error);
                Poll::Ready(())
            }
            Poll::Pending => {
                self.check_streams(&watchdog.registration.activity, peer);
                watchdog.poll_expired(cx, || connection.as_mut().graceful_shutdown())
            }
        }))
    }

    /// Warns that a connection is at its stream limit, since its client waits without an error.
    /// It warns only once, because any client can cause that.
    fn check_streams(&self, activity: &Activity, peer: SocketAddr) {
        let limit = self.max_streams;
        if activity.streams() >= limit as usize
            && !self.has_warned_of_streams.swap(true, Ordering::Relaxed)
        {
            tracing::warn!(target: "mtaio::hyper", address = %self.address, %peer, limit, "a connection has reached `max_streams`, so its further requests have to wait");
        }
    }
}

/// Clients hang up and send garbage all the time, so this is not logged as a warning.
fn log_failure(peer: SocketAddr, error: &(dyn std::error::Error + 'static)) {
    tracing::debug!(target: "mtaio::hyper", %peer, error = ?mtaio::__private::for_log(with_causes(error)), "a connection failed");
}
