use std::io;
use std::pin::Pin;

use futures_io::{AsyncRead, AsyncWrite};
use mtaio::callback::Callback;
use mtaio_runtime::DynRuntime;

use super::endpoint::Address;

/// Opens connections: an async closure from an [`Address`] to a stream of bytes.
///
/// [`RedisBuilder::connect`](crate::RedisBuilder::connect) covers TCP, TLS and Sentinel without one. For a Unix
/// socket, a proxy or special socket options, pass a closure to [`build`](crate::RedisBuilder::build). It is
/// called once for each connection, in a task of its own, within the
/// [`connect_timeout`](crate::RedisBuilder::connect_timeout).
///
/// | connection | connector |
/// | --- | --- |
/// | TCP, Unix socket | a closure, as below |
/// | TLS | the closure for TCP in a `Tls` (feature `rustls`), or your own in [`Encrypted`] |
/// | the primary that Sentinel names | the closure for TCP, or one with TLS, in a [`Sentinel`](crate::Sentinel) |
///
/// On tokio, with the `compat` feature of `tokio-util`:
///
/// ```
/// use mtaio_redis::{Address, RedisNode};
/// use tokio::net::TcpStream;
/// use tokio_util::compat::TokioAsyncReadCompatExt;
///
/// # fn main() -> Result<(), Box<dyn std::error::Error>> {
/// # mtaio_tokio::block_on(async |rt| {
/// let connect = async move |to: Address| {
///     let stream = TcpStream::connect((to.host(), to.port())).await?;
///     stream.set_nodelay(true)?;
///     Ok(stream.compat())
/// };
/// let node = RedisNode::builder("redis://localhost".parse()?).build(&rt, connect)?;
/// # drop(node);
/// # Ok(())
/// # })?
/// # }
/// ```
///
/// On smol, return the stream itself.
///
/// # Unix sockets
///
/// ```
/// use std::io;
/// use mtaio_redis::{Address, RedisNode};
/// # #[cfg(unix)]
/// use smol::net::unix::UnixStream; // On tokio, `tokio::net::UnixStream` with `compat()`.
///
/// # #[cfg(not(unix))]
/// # fn main() {}
/// # #[cfg(unix)]
/// # fn main() -> Result<(), Box<dyn std::error::Error>> {
/// # mtaio_smol::block_on(async |rt| {
/// let connect = async |to: Address| {
///     UnixStream::connect(to.path().ok_or(io::ErrorKind::InvalidInput)?).await
/// };
/// let node = RedisNode::builder("unix:///run/redis.sock".parse()?).build(&rt, connect)?;
/// # drop(node);
/// # Ok(())
/// # })?
/// # }
/// ```
///
/// # TLS
///
/// With the `rustls` feature, wrap the connector in `Tls`, which works on any runtime. The
/// certificate must be valid for the URL's host.
#[diagnostic::on_unimplemented(
    message = "`{Self}` is not a connector",
    label = "not an async callback from an `Address` to a stream",
    note = "write `async move |to: Address| ..` that returns an `io::Result` of a `futures-io` stream",
    note = "for a tokio stream, call `tokio_util::compat::TokioAsyncReadCompatExt::compat`"
)]
pub trait Connector: Send + Sync + 'static {
    /// Opens a connection.
    #[doc(hidden)]
    fn connect(&self, to: Address) -> Connecting;

    /// Whether the connections are encrypted, which `rediss://` requires.
    #[doc(hidden)]
    fn encrypts(&self) -> bool {
        false
    }

    /// Provides the node's runtime, for timers. A connector that wraps another passes it on.
    #[doc(hidden)]
    fn set_runtime(&mut self, _rt: DynRuntime) {}
}

/// The future of a connector.
#[doc(hidden)]
pub(crate) type Connecting = Pin<Box<dyn Future<Output = io::Result<Pin<Box<dyn Io>>>> + Send>>;

/// A stream of bytes in both directions.
#[doc(hidden)]
#[allow(unnameable_types, reason = "it seals `Connector`")]
pub trait Io: AsyncRead + AsyncWrite + Send {}

impl<S: AsyncRead + AsyncWrite + Send> Io for S {}

impl<C, S> Connector for C
where
    C: Callback<Address, Output = io::Result<S>, Future: Send + 'static> + Send + Sync + 'static,
    S: AsyncRead + AsyncWrite + Send + 'static,
{
    fn connect(&self, to: Address) -> Connecting {
        let connecting = self.clone().call(to);
        Box::pin(async move { Ok(Box::pin(connecting.await?) as Pin<Box<dyn Io>>) })
    }
}

/// Marks a connector whose connections are encrypted, so that a `rediss://` URL accepts it.
///
/// Without this, a closure that ignores TLS would send the password in plain text.
///
/// # Examples
///
/// ```
/// # use mtaio_redis::{Address, Encrypted, RedisNode};
/// # async fn connect_by_tls(to: Address) -> std::io::Result<smol::net::TcpStream> {
/// #     smol::net::TcpStream::connect((to.host(), to.port())).await
/// # }
/// # mtaio_smol::block_on(async |rt| {
/// let endpoint = "rediss://app:secret@cache.example".parse()?;
/// let node = RedisNode::builder(endpoint).build(&rt, Encrypted(connect_by_tls))?;
/// # drop(node);
/// # Ok::<(), mtaio::ConfigError>(())
/// # }).unwrap().unwrap();
/// ```
#[doc(alias = "TLS")]
#[derive(Clone, Copy, Debug)]
pub struct Encrypted<C>(pub C);

impl<C: Connector> Connector for Encrypted<C> {
    fn connect(&self, to: Address) -> Connecting {
        self.0.connect(to)
    }

    fn encrypts(&self) -> bool {
        true
    }

    fn set_runtime(&mut self, rt: DynRuntime) {
        self.0.set_runtime(rt);
    }
}
