use std::fmt;
use std::io;
use std::pin::Pin;
use std::sync::Arc;

use futures_rustls::TlsConnector;
use futures_rustls::pki_types::ServerName;
use futures_rustls::rustls::ClientConfig;

use super::connector::{Connecting, Connector, Io};
use super::endpoint::Address;

/// A connector that wraps another one in TLS, using rustls on any runtime. Requires the `rustls` feature. See
/// [`Connector`](Connector#tls) for an example.
///
/// The server's certificate must be valid for the address's host. `config` provides the trusted roots and any client
/// certificate.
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
}

impl<C: fmt::Debug> fmt::Debug for Tls<C> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Tls").field("connector", &self.connector).finish_non_exhaustive()
    }
}
