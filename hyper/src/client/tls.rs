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

use crate::rt::Transport;
use crate::tls::{default_alpn, trusting};

type Loading = Shared<BoxFuture<'static, Result<TlsConnector, Arc<io::Error>>>>;

pub(super) enum Tls {
    Configured(TlsConnector),
    /// The system's roots are loaded for the first `https` request, and again only if that has failed.
    System(Mutex<Option<Loading>>),
}

impl Tls {
    pub(super) fn new(config: Option<ClientConfig>) -> Self {
        match config {
            Some(config) => Self::Configured(connector(config)),
            None => Self::System(Mutex::default()),
        }
    }

    pub(super) async fn connect(
        &self,
        rt: &DynNetwork,
        host: &str,
        stream: Box<dyn Transport>,
    ) -> io::Result<TlsStream<Box<dyn Transport>>> {
        let name = ServerName::try_from(host.to_owned()).map_err(io::Error::other)?;
        let tls = match self {
            Self::Configured(tls) => tls.clone(),
            Self::System(slot) => {
                load_once(rt, slot).await.map_err(|error| io::Error::new(error.kind(), error))?
            }
        };
        tls.connect(name, stream).await
    }
}

fn load_once(rt: &DynNetwork, slot: &Mutex<Option<Loading>>) -> Loading {
    let rt = rt.clone();
    let load = async move {
        let config = rt.unblock(system_config).await.map_err(io::Error::other)??;
        Ok(connector(config))
    };
    let mut slot = slot.lock();
    slot.take_if(|loading| loading.peek().is_some_and(Result::is_err));
    slot.get_or_insert_with(|| load.boxed().shared()).clone()
}

fn connector(mut config: ClientConfig) -> TlsConnector {
    default_alpn(&mut config.alpn_protocols);
    Arc::new(config).into()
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
