//! Opens connections for hyper-util's pool.

use std::fmt;
use std::io::{self, IoSlice};
use std::panic::{RefUnwindSafe, UnwindSafe};
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll};
use std::time::Duration;

use futures_util::future::{BoxFuture, Either, ready, select};
use http::Uri;
use hyper::rt::{Read, ReadBufCursor, Write};
use hyper_util::client::legacy::connect::{Connected, Connection};
use mtaio::CancellationToken;
use mtaio_runtime::{Ambient, DynNetwork, Instant, Network, Runtime};
use parking_lot::Mutex;
use tower_service::Service;

use super::ClientBuilder;
use super::failure::Failure;
use super::idle_task::IdleTask;
use super::opener::Opener;
use super::origin::Origin;
use super::protocol::Protocol;
use super::rescue::Rescue;
use super::shedder::{Shedder, is_out_of_files};
use super::spare::{Link, Opening, Spare};
use crate::BoxError;
use crate::http2::{Http2Settings, StreamIds, WatchedStream};
use crate::rt::{Io, Transport};

/// The default connect timeout. It outlasts one silent name server, which costs 5 s.
const TIMEOUT: Duration = Duration::from_secs(8);

/// The default without a `ClientLayer`, when [`TIMEOUT`] would leave less than [`FAILOVER_TIME`]
/// before the deadline.
const SHORT_TIMEOUT: Duration = Duration::from_secs(5);

/// The time that a request should have left for its next host.
const FAILOVER_TIME: Duration = Duration::from_millis(1_500);

/// A connect that has run for this long goes on when its request leaves. A request moves to another
/// upstream a little later, by a timer of its own.
const CONTINUE_AFTER: Duration = Duration::from_secs(4);

type Connecting = BoxFuture<'static, io::Result<Box<dyn Transport>>>;

/// The function that was passed to [`ClientBuilder::connector`].
#[derive(Clone)]
pub(super) struct Hook(Arc<dyn Fn(String, u16) -> Connecting + Send + Sync>);

impl Hook {
    pub(super) fn new<F, S>(connect: impl Fn(String, u16) -> F + Send + Sync + 'static) -> Self
    where
        F: Future<Output = io::Result<S>> + Send + 'static,
        S: Transport + 'static,
    {
        Self(Arc::new(move |host, port| {
            let connecting = connect(host, port);
            Box::pin(async move { Ok(Box::new(connecting.await?) as Box<dyn Transport>) })
        }))
    }
}

// The builder never calls the hook, so it is unwind safe with or without one.
impl UnwindSafe for Hook {}
impl RefUnwindSafe for Hook {}

impl fmt::Debug for Hook {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Hook").finish_non_exhaustive()
    }
}

/// Opens the connections of all pools of a client.
pub(super) struct Dialer {
    rt: DynNetwork,
    timeout: Option<Duration>,
    idle_timeout: Duration,
    http2: Http2Settings,
    hook: Option<Hook>,
    shedder: Shedder,
    #[cfg(feature = "tls")]
    tls: super::tls::Tls,
}

impl Dialer {
    pub(super) fn new(rt: &impl Network, settings: &ClientBuilder) -> Self {
        Self {
            rt: DynNetwork::new(rt),
            timeout: settings.connect_timeout,
            idle_timeout: settings.idle_timeout,
            http2: settings.http2,
            hook: settings.connector.clone(),
            shedder: Shedder::new(),
            #[cfg(feature = "tls")]
            tls: super::tls::Tls::new(settings.tls.clone()),
        }
    }

    pub(super) const fn has_default_timeout(&self) -> bool {
        self.timeout.is_none()
    }

    /// A connect is first polled by the request that needs it, so it sees that request's deadline.
    /// Without a `ClientLayer`, the caller may have another host to try, but we can't ask.
    fn request_timeout(&self, has_layer: bool) -> Duration {
        let needed = self.rt.now().saturating_add(TIMEOUT + FAILOVER_TIME);
        let is_hurried = Ambient::current().deadline().is_some_and(|deadline| deadline < needed);
        self.timeout.unwrap_or(if is_hurried && !has_layer { SHORT_TIMEOUT } else { TIMEOUT })
    }

    /// Limits a connect that no request waits for. It has no deadline to hurry for.
    fn for_background(&self, dial: Opening, began: Instant) -> Opening {
        let rt = self.rt.clone();
        let timeout = self.timeout.unwrap_or(TIMEOUT);
        Box::pin(async move { connect_within(&rt, began, timeout, dial).await })
    }

    /// Connects. If file descriptors have run out, it frees some and tries once more.
    async fn connect_or_shed(&self, origin: &Origin, protocol: Protocol) -> io::Result<Link> {
        let shortage = match self.connect(origin, protocol).await {
            Err(error) if is_out_of_files(&error) => error,
            result => return result,
        };

        self.shedder.shed(&self.rt, shortage).await;
        self.connect(origin, protocol).await
    }

    #[cfg_attr(not(feature = "tls"), expect(unused_variables, reason = "only TLS negotiates"))]
    async fn connect(&self, origin: &Origin, protocol: Protocol) -> io::Result<Link> {
        let began = self.rt.now();
        let stream = match &self.hook {
            Some(Hook(connect)) => connect(origin.host().to_owned(), origin.port).await?,
            None => Box::new(self.rt.dial(origin.host(), origin.port).await?),
        };
        // Without the feature, `Origin::of` rejects `https`.
        #[cfg(feature = "tls")]
        if origin.is_https {
            let stream = self.tls.connect(&self.rt, origin.host(), protocol, stream).await?;
            let negotiated_http2 = stream.get_ref().1.alpn_protocol() == Some(b"h2");
            let connect_time = self.rt.now() - began;
            return Ok(Link { stream: Box::new(stream), negotiated_http2, connect_time });
        }
        Ok(Link { stream, negotiated_http2: false, connect_time: self.rt.now() - began })
    }
}

/// Where a pool's connections go, and how they are doing.
pub(super) struct Route {
    dialer: Arc<Dialer>,
    origin: Origin,
    protocol: Protocol,
    /// False from the start of a connect until one succeeds.
    pub(super) is_connected: AtomicBool,
    /// Whether the latest request came from a `ClientLayer`. A connector only sees the URI.
    pub(super) has_layer: AtomicBool,
    spare: Spare,
    rescue: Rescue,
    last_failure: Mutex<Option<Failure>>,
    /// Set by an HTTP/2 connection that has gone silent.
    pub(super) is_suspect: Arc<AtomicBool>,
}

impl Route {
    pub(super) fn new(dialer: &Arc<Dialer>, origin: Origin, protocol: Protocol) -> Self {
        Self {
            dialer: Arc::clone(dialer),
            origin,
            protocol,
            is_connected: AtomicBool::new(false),
            has_layer: AtomicBool::new(false),
            spare: Spare::new(&dialer.rt, dialer.idle_timeout),
            rescue: Rescue::new(&dialer.rt, dialer.idle_timeout),
            last_failure: Mutex::default(),
            is_suspect: Arc::default(),
        }
    }

    pub(super) const fn origin(&self) -> &Origin {
        &self.origin
    }

    pub(super) fn last_failure(&self) -> Option<Failure> {
        self.last_failure.lock().clone()
    }

    pub(super) fn rt(&self) -> &DynNetwork {
        &self.dialer.rt
    }

    /// Returns whether the host accepts connections quickly. Unless it has done so after `since`,
    /// this opens one for the next request.
    pub(super) async fn is_reachable(&self, since: Instant) -> bool {
        if !self.has_connected_fast(since) {
            let dial = self.dialer.for_background(self.dial(), self.rt().now());
            let never_shed = CancellationToken::new(); // A request waits for this connect.
            self.spare.open(IdleTask::spawn(self.rt()), dial, never_shed).await;
        }
        self.has_connected_fast(since)
    }

    pub(super) fn has_connected_fast(&self, since: Instant) -> bool {
        self.spare.has_connected_fast(since)
    }

    /// Returns a connect without a timeout.
    fn dial(&self) -> Opening {
        let dialer = Arc::clone(&self.dialer);
        let origin = self.origin.clone();
        let protocol = self.protocol;
        Box::pin(async move { dialer.connect_or_shed(&origin, protocol).await })
    }

    /// Connects on behalf of a request, and records the result.
    pub(super) async fn open(&self) -> io::Result<Opened> {
        self.is_connected.store(false, Ordering::Relaxed);
        let result = self.connect().await;
        match result.as_ref().map_err(Failure::of) {
            Ok(_) => self.is_connected.store(true, Ordering::Relaxed),
            Err(failure) => *self.last_failure.lock() = Some(failure),
        }
        result
    }

    /// Takes a connection that was opened in the background, or opens one.
    async fn connect(&self) -> io::Result<Opened> {
        let began = self.rt().now();
        let timeout = self.dialer.request_timeout(self.has_layer.load(Ordering::Relaxed));
        let mut own = OwnConnect { route: self, began, dial: Some(self.dial()), task: None };
        let connecting = connect_within(self.rt(), began, timeout, &mut own);
        let result = match select(pin!(self.take_background()), pin!(connecting)).await {
            Either::Left((link, _)) => Ok(link),
            Either::Right((result, _)) => {
                self.spare.record(result.as_ref().ok());
                self.rescue.reset();
                result
            }
        };
        own.dial = None;

        let Link { stream, negotiated_http2, connect_time } = result?;
        let (is_suspect, ids) = (Arc::clone(&self.is_suspect), StreamIds::new());
        let stream =
            WatchedStream::client(self.rt(), stream, self.dialer.http2, is_suspect, ids.clone());
        let ids = (negotiated_http2 || self.protocol == Protocol::Http2).then_some(ids);
        Ok(Opened { link: Link { stream: Box::new(stream), negotiated_http2, connect_time }, ids })
    }

    async fn take_background(&self) -> Link {
        select(pin!(self.spare.take()), pin!(self.rescue.take())).await.factor_first().0
    }
}

/// Fails `connect` once `timeout` has passed since it `began`.
async fn connect_within(
    rt: &DynNetwork,
    began: Instant,
    timeout: Duration,
    connect: impl Future<Output = io::Result<Link>> + Unpin,
) -> io::Result<Link> {
    match select(connect, rt.sleep_until(began.saturating_add(timeout))).await {
        Either::Left((result, _)) => result,
        Either::Right(_) => {
            let message = format!("exceeded `connect_timeout`: timed out after {timeout:?}");
            Err(io::Error::new(io::ErrorKind::TimedOut, message))
        }
    }
}

/// A connection that is ready for hyper.
pub(super) struct Opened {
    pub(super) link: Link,
    ids: Option<StreamIds>,
}

impl Opened {
    /// Returns `None` if the server has closed the connection, or has announced that it will.
    pub(super) fn unless_closing(mut self) -> Option<Self> {
        self.link = self.link.unless_closed()?;
        let is_going_away = self.ids.as_ref().is_some_and(StreamIds::is_going_away);
        (!is_going_away).then_some(self)
    }
}

/// A request's connect. If it is dropped after a long wait, it goes on as the route's spare, so
/// that the next request needn't start a slow lookup all over. Otherwise [`Rescue`] decides.
struct OwnConnect<'a> {
    route: &'a Route,
    began: Instant,
    /// `None` once it is no longer needed.
    dial: Option<Opening>,
    /// The task in which it would go on. `None` until it has to wait.
    task: Option<IdleTask>,
}

impl Future for OwnConnect<'_> {
    type Output = io::Result<Link>;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        // Take it out, so that a connect that panics isn't continued.
        let Some(mut dial) = self.dial.take() else { return Poll::Pending };
        let polled = dial.as_mut().poll(cx);
        if polled.is_pending() {
            let rt = self.route.rt();
            self.task.get_or_insert_with(|| IdleTask::spawn(rt));
            self.dial = Some(dial);
        }
        polled
    }
}

impl Drop for OwnConnect<'_> {
    fn drop(&mut self) {
        let (Some(dial), Some(task)) = (self.dial.take(), self.task.take()) else { return };
        let Route { dialer, spare, rescue, .. } = self.route;
        let dial = dialer.for_background(dial, self.began);
        let shed = dialer.shedder.token();

        let is_slow = dialer.rt.now() - self.began >= CONTINUE_AFTER;
        if is_slow && dialer.has_default_timeout() {
            spare.record(None);
            drop(spare.open(task, dial, shed));
        } else {
            rescue.offer(task, dial, shed);
        }
    }
}

/// The connector of one pool.
#[derive(Clone)]
pub(super) enum Connector {
    /// Each request that finds no connection opens one.
    PerRequest(Arc<Route>),
    /// Never waits, and fails unless the opener has a connection ready.
    Shared(Arc<Opener>),
    /// Replays a failed connect, which is the only way to wrap it in hyper-util's error type.
    Failed(Arc<Mutex<Option<io::Error>>>),
}

impl Service<Uri> for Connector {
    type Response = Stream;
    type Error = BoxError;
    type Future = BoxFuture<'static, Result<Stream, BoxError>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), BoxError>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, _: Uri) -> Self::Future {
        let result = match self {
            Self::PerRequest(route) => {
                let route = Arc::clone(route);
                return Box::pin(async move { Ok(Stream::new(route.open().await?)) });
            }
            Self::Shared(opener) => opener.take().map(Stream::new).map(Ok),
            Self::Failed(error) => error.lock().take().map(|error| Err(error.into())),
        };
        Box::pin(ready(result.unwrap_or_else(|| Err("no connection is ready".into()))))
    }
}

pub(super) struct Stream {
    io: Io<Box<dyn Transport>>,
    negotiated_http2: bool,
    /// `None` for HTTP/1.1.
    ids: Option<StreamIds>,
}

impl Stream {
    fn new(Opened { link, ids }: Opened) -> Self {
        Self { io: Io::new(link.stream), negotiated_http2: link.negotiated_http2, ids }
    }
}

impl Connection for Stream {
    fn connected(&self) -> Connected {
        let connected =
            self.ids.clone().map_or_else(Connected::new, |ids| Connected::new().extra(ids));
        if self.negotiated_http2 { connected.negotiated_h2() } else { connected }
    }
}

impl Read for Stream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        cursor: ReadBufCursor<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.io).poll_read(cx, cursor)
    }
}

impl Write for Stream {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.io).poll_write(cx, buf)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bufs: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.io).poll_write_vectored(cx, bufs)
    }

    fn is_write_vectored(&self) -> bool {
        self.io.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.io).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.io).poll_shutdown(cx)
    }
}
