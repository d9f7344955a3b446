use std::io;
use std::sync::Arc;

use futures_rustls::TlsConnector;
use futures_rustls::client::TlsStream;
use futures_rustls::pki_types::ServerName;
use futures_rustls::rustls::{ClientConfig, RootCertStore};
use futures_util::FutureExt;
use futures_util::future::{BoxFuture, Shared};
use mtaio_runtime::{DynNetwork, RuntimeExt};
use parking_lot::Mutex;

use super::protocol::Protocol;
use crate::rt::Transport;
use crate::tls::{default_alpn, trusting};

type Loading = Shared<BoxFuture<'static, Result<Arc<ClientConfig>, Arc<io::Error>>>>;

pub(super) enum Tls {
    Configured(Arc<ClientConfig>),
    /// The system's roots are loaded for the first `https` request, and again only if that has failed.
    System(Mutex<Option<Loading>>),
}

impl Tls {
    pub(super) fn new(config: Option<ClientConfig>) -> Self {
        match config {
            Some(config) => Self::Configured(with_default_alpn(config)),
            None => Self::System(Mutex::default()),
        }
    }

    pub(super) async fn connect(
        &self,
        rt: &DynNetwork,
        host: &str,
        protocol: Protocol,
        stream: Box<dyn Transport>,
    ) -> io::Result<TlsStream<Box<dyn Transport>>> {
        let name = ServerName::try_from(host.to_owned()).map_err(io::Error::other)?;
        let mut config = match self {
            Self::Configured(config) => Arc::clone(config),
            Self::System(slot) => {
                load_once(rt, slot).await.map_err(|error| io::Error::new(error.kind(), error))?
            }
        };

        // A configuration that offers only HTTP/2 is the user's choice.
        let is_http1 = |name: &Vec<u8>| name == b"http/1.1";
        if protocol == Protocol::Http1 && config.alpn_protocols.iter().any(is_http1) {
            Arc::make_mut(&mut config).alpn_protocols.retain(is_http1);
        }
        TlsConnector::from(config).connect(name, stream).await
    }
}

fn load_once(rt: &DynNetwork, slot: &Mutex<Option<Loading>>) -> Loading {
    let rt = rt.clone();
    let load = async move {
        let config = rt.unblock(system_config).await.map_err(io::Error::other)??;
        Ok(with_default_alpn(config))
    };
    let mut slot = slot.lock();
    slot.take_if(|loading| loading.peek().is_some_and(Result::is_err));
    slot.get_or_insert_with(|| load.boxed().shared()).clone()
}

fn with_default_alpn(mut config: ClientConfig) -> Arc<ClientConfig> {
    default_alpn(&mut config.alpn_protocols);
    Arc::new(config)
}

fn system_config() -> io::Result<ClientConfig> {
    let found = rustls_native_certs::load_native_certs();
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(found.certs);
    if roots.is_empty() {
        let message = "found no root certificates: install them, or set `ClientBuilder::tls`";
        return Err(io::Error::new(io::ErrorKind::NotFound, message));
    }
    trusting(roots).map_err(io::Error::other)
}
