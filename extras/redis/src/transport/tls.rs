use std::fmt;
use std::io;
use std::pin::Pin;
use std::sync::Arc;

use futures_rustls::TlsConnector;
use futures_rustls::pki_types::ServerName;
use futures_rustls::rustls::ClientConfig;
use mtaio_runtime::DynRuntime;

use super::connector::{Connecting, Connector, Io};
use super::endpoint::Address;

/// A connector that wraps another one in TLS, using rustls on any runtime. Requires the `rustls`
/// feature.
///
/// You only need it for a connector of your own. With the `tls` feature,
/// [`connect`](crate::RedisBuilder::connect) accepts a `rediss://` URL.
///
/// The server's certificate must be valid for the address's host. `config` provides the trusted roots and any client
/// certificate.
///
/// # Examples
///
/// ```
/// use std::sync::Arc;
/// use mtaio::{ConfigError, Runtime};
/// use mtaio_redis::{Address, RedisNode, Tls};
/// use rustls::ClientConfig;
/// use smol::net::TcpStream;
///
/// /// `config` has the certificates that you trust: rustls shows how to create it.
/// fn node(rt: &impl Runtime, config: Arc<ClientConfig>) -> Result<RedisNode, ConfigError> {
///     let connect = async |to: Address| TcpStream::connect((to.host(), to.port())).await;
///     let endpoint = "rediss://app:secret@cache.example".parse()?;
///     RedisNode::builder(endpoint).build(rt, Tls::new(connect, config))
/// }
/// ```
#[derive(Clone)]
pub struct Tls<C> {
    connector: C,
    config: Arc<ClientConfig>,
}

impl<C: Connector> Tls<C> {
    /// Adds TLS to the connections of `connector`.
    pub const fn new(connector: C, config: Arc<ClientConfig>) -> Self {
        Self { connector, config }
    }
}

impl<C: Connector> Connector for Tls<C> {
    fn connect(&self, to: Address) -> Connecting {
        let config = Arc::clone(&self.config);
        let name = ServerName::try_from(to.host().to_owned()).map_err(io::Error::other);
        let connecting = self.connector.connect(to);
        Box::pin(async move {
            let name = name?;
            let stream = TlsConnector::from(config).connect(name, connecting.await?).await?;
            Ok(Box::pin(stream) as Pin<Box<dyn Io>>)
        })
    }

    fn encrypts(&self) -> bool {
        true
    }

    fn set_runtime(&mut self, rt: DynRuntime) {
        self.connector.set_runtime(rt);
    }
}

impl<C: fmt::Debug> fmt::Debug for Tls<C> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Tls").field("connector", &self.connector).finish_non_exhaustive()
    }
}
