//! hyper's runtime traits, implemented for any [`Runtime`] and any `futures-io` stream.
//!
//! [`Server`](crate::Server) and [`Client`](crate::Client) are built on these. Use them directly when you need
//! `hyper::client::conn` or `hyper::server::conn`.
//!
//! # Examples
//!
//! ```
//! use hyper::client::conn::http2::{Builder, SendRequest};
//! use mtaio_hyper::rt::{Executor, Io, Timer};
//! use mtaio::Network;
//!
//! async fn connect(rt: &impl Network) -> anyhow::Result<SendRequest<String>> {
//!     let stream = Io::new(rt.dial("stock", 80).await?);
//!     let executor = Executor::new(rt);
//!     let (sender, connection) = Builder::new(executor.clone()).timer(Timer::new(rt)).handshake(stream).await?;
//!     hyper::rt::Executor::execute(&executor, connection);
//!     Ok(sender)
//! }
//! ```

use std::fmt;
use std::io::{self, IoSlice};
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::{Duration, Instant as StdInstant};

use futures_io::{AsyncRead, AsyncWrite};
use futures_util::FutureExt;
use futures_util::future::{Fuse, FusedFuture};
use hyper::rt::ReadBufCursor;
use mtaio_runtime::{DynRuntime, Instant, Runtime, RuntimeExt, TaskName};
use parking_lot::Mutex;

/// The maximum number of bytes that one read returns: a full TLS record or HTTP/2 frame.
const READ_BUFFER_SIZE: usize = 16 * 1024;

/// Spawns hyper's background tasks.
///
/// They inherit no deadline, because a connection outlives the request that opened it.
///
/// # Examples
///
/// ```
/// use futures_util::future::try_join;
/// use http::Request;
/// use hyper::client::conn::http2::handshake;
/// use mtaio::Network;
/// use mtaio_hyper::rt::{Executor, Io};
///
/// # mtaio_sim::Sim::run(0, |rt| async move {
/// # let rt = mtaio_sim::net::Net::new(&rt).host("stock");
/// # let app = axum::Router::new().route("/health", axum::routing::get(async || "ok"));
/// # let stop = mtaio::CancellationToken::new();
/// # let server = mtaio_hyper::Server::bind(&rt, "0.0.0.0:80")?;
/// # let _serving = mtaio::RuntimeExt::spawn(&rt, server.serve(app, &stop));
/// // HTTP/2 needs background tasks, which run on `rt`.
/// let stream = Io::new(rt.dial("stock", 80).await?);
/// let (mut sender, connection) = handshake(Executor::new(&rt), stream).await?;
///
/// let request = Request::get("http://stock/health").body(String::new())?;
/// let status = async move { Ok(sender.send_request(request).await?.status()) };
/// let (status, ()) = try_join(status, connection).await?;
/// assert_eq!(status, 200);
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// # }).unwrap();
/// ```
#[derive(Clone, Debug)]
pub struct Executor(DynRuntime);

impl Executor {
    /// Creates an executor that spawns on `rt`.
    pub fn new<R: Runtime>(rt: &R) -> Self {
        Self(DynRuntime::new(rt))
    }
}

impl<F: Future + Send + 'static> hyper::rt::Executor<F> for Executor {
    fn execute(&self, future: F) {
        self.0.spawn_detached(TaskName::new("hyper"), future.map(drop));
    }
}

/// Gives hyper the runtime's clock and timers.
///
/// # Examples
///
/// ```
/// use std::time::Duration;
/// use hyper::server::conn::http1::Builder;
/// use mtaio_hyper::rt::{Io, Timer};
///
/// # mtaio_sim::Sim::run(0, |rt| async move {
/// # let rt = mtaio_sim::net::Net::new(&rt).host("shop");
/// # let listener = rt.listen(80)?;
/// # let _client = mtaio::Network::dial(&rt, "shop", 80).await?;
/// # let (stream, _) = mtaio_runtime::Accept::accept(&listener).await?;
/// # let service = hyper::service::service_fn(async |_| {
/// #     http::Response::builder().body(String::new())
/// # });
/// let mut builder = Builder::new();
/// builder.timer(Timer::new(&rt)).header_read_timeout(Duration::from_secs(10));
///
/// // The client has connected, but sends nothing.
/// let result = builder.serve_connection(Io::new(stream), service).await;
/// assert!(result.is_err_and(|error| error.is_timeout()));
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// # }).unwrap();
/// ```
#[derive(Clone, Debug)]
pub struct Timer(DynRuntime);

impl Timer {
    /// Creates a timer that uses the clock of `rt`.
    pub fn new<R: Runtime>(rt: &R) -> Self {
        Self(DynRuntime::new(rt))
    }
}

impl hyper::rt::Timer for Timer {
    fn sleep(&self, duration: Duration) -> Pin<Box<dyn hyper::rt::Sleep>> {
        Box::pin(Sleep(Mutex::new(self.0.sleep(duration).fuse())))
    }

    fn sleep_until(&self, deadline: StdInstant) -> Pin<Box<dyn hyper::rt::Sleep>> {
        Box::pin(Sleep(Mutex::new(self.0.sleep_until(Instant::from_std(deadline)).fuse())))
    }

    // The default method reads the real clock.
    fn now(&self) -> StdInstant {
        self.0.now().into_std()
    }
}

/// hyper polls a sleep again after it has completed, and expects it to stay ready. It also requires `Sync`,
/// which is the mutex's only purpose: it is never locked.
struct Sleep(Mutex<Fuse<<DynRuntime as Runtime>::Sleep>>);

impl hyper::rt::Sleep for Sleep {}

impl Future for Sleep {
    type Output = ();

    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<()> {
        let sleep = self.get_mut().0.get_mut();
        if sleep.is_terminated() { Poll::Ready(()) } else { sleep.poll_unpin(cx) }
    }
}

/// Adapts a `futures-io` stream to hyper's `Read` and `Write`.
///
/// # Examples
///
/// ```
/// use futures_util::future::try_join;
/// use http::Request;
/// use hyper::client::conn::http1::handshake;
/// use mtaio::Network;
/// use mtaio_hyper::rt::Io;
///
/// # mtaio_sim::Sim::run(0, |rt| async move {
/// # let rt = mtaio_sim::net::Net::new(&rt).host("stock");
/// # let app = axum::Router::new().route("/health", axum::routing::get(async || "ok"));
/// # let stop = mtaio::CancellationToken::new();
/// # let server = mtaio_hyper::Server::bind(&rt, "0.0.0.0:80")?;
/// # let _serving = mtaio::RuntimeExt::spawn(&rt, server.serve(app, &stop));
/// let stream = Io::new(rt.dial("stock", 80).await?);
/// let (mut sender, connection) = handshake(stream).await?;
///
/// let request = Request::get("/health").header("host", "stock").body(String::new())?;
/// let status = async move { Ok(sender.send_request(request).await?.status()) };
/// let (status, ()) = try_join(status, connection).await?;
/// assert_eq!(status, 200);
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// # }).unwrap();
/// ```
pub struct Io<S> {
    stream: S,
    /// hyper's buffer is uninitialized, so safe code can only copy into it. This one holds no data between reads.
    buffer: Box<[u8]>,
}

impl<S> Io<S> {
    /// Wraps `stream`.
    pub fn new(stream: S) -> Self {
        Self { stream, buffer: vec![0; READ_BUFFER_SIZE].into() }
    }

    /// Returns the stream.
    pub fn into_inner(self) -> S {
        self.stream
    }
}

impl<S: AsyncRead + Unpin> hyper::rt::Read for Io<S> {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        mut cursor: ReadBufCursor<'_>,
    ) -> Poll<io::Result<()>> {
        let Self { stream, buffer } = self.get_mut();
        let buffer = &mut buffer[..cursor.remaining().min(READ_BUFFER_SIZE)];
        let count = ready!(Pin::new(stream).poll_read(cx, buffer))?;
        cursor.put_slice(&buffer[..count]);
        Poll::Ready(Ok(()))
    }
}

impl<S: AsyncWrite + Unpin> hyper::rt::Write for Io<S> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(cx, buf)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bufs: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write_vectored(cx, bufs)
    }

    // `futures-io` doesn't expose whether writes are vectored. A stream without vectored writes is still correct: it
    // writes one slice at a time.
    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_close(cx)
    }
}

impl<S: fmt::Debug> fmt::Debug for Io<S> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Io").field(&self.stream).finish()
    }
}

/// A connection with or without TLS.
pub(crate) trait Transport: AsyncRead + AsyncWrite + Unpin + Send {}

impl<S: AsyncRead + AsyncWrite + Unpin + Send> Transport for S {}
