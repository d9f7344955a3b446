//! [`RedisBuilder::connect`]: TCP, TLS and Sentinel over a [`Network`].

use std::pin::Pin;
#[cfg(feature = "rustls")]
use std::sync::Arc;

#[cfg(feature = "rustls")]
use futures_rustls::rustls::ClientConfig;
use mtaio::ConfigError;
use mtaio_runtime::{DynNetwork, Network};

use super::builder::RedisBuilder;
use super::node::RedisNode;
use super::sentinel::Sentinel;
use crate::transport::connector::{Connecting, Connector, Io};
use crate::transport::endpoint::{Address, Endpoint};

/// The settings that only [`RedisBuilder::connect`] uses.
#[derive(Clone, Debug)]
pub(crate) struct Transport {
    sentinels: Option<Vec<Endpoint>>,
    #[cfg(feature = "rustls")]
    tls: Option<Arc<ClientConfig>>,
}

impl Transport {
    pub(crate) const DEFAULT: Self = Self {
        sentinels: None,
        #[cfg(feature = "rustls")]
        tls: None,
    };

    /// Rejects settings that a custom connector would silently ignore.
    pub(crate) fn check_unused(&self) -> Result<(), ConfigError> {
        if self.sentinels.is_some() {
            let allowed = "`connect`, or a `Sentinel` connector for `build`";
            return Err(ConfigError::new("sentinels", "set for `build`", allowed));
        }
        #[cfg(feature = "rustls")]
        if self.tls.is_some() {
            let allowed = "`connect`, or a `Tls` connector for `build`";
            return Err(ConfigError::new("tls_config", "set for `build`", allowed));
        }
        Ok(())
    }
}

impl RedisBuilder {
    /// Builds a node that connects through `rt`: tokio or smol with the adapter's `net` feature, or a simulated
    /// host.
    ///
    /// This does not wait for the server. The first call opens the connection, so a service can start while
    /// Redis is down. To fail early instead, [`ping`](mtaio::cache::CacheNode::ping) the node.
    ///
    /// With the `tls` feature, a `rediss://` URL trusts the system's root certificates, or those that
    /// `SSL_CERT_FILE` and `SSL_CERT_DIR` point to. They are read during this call. To supply your own, use
    /// `tls_config`.
    ///
    /// # Errors
    ///
    /// [`ConfigError`] if a setting is invalid, if there are no root certificates for a `rediss://` URL, or if
    /// the URL is a Unix socket, which needs a [connector](Connector#unix-sockets).
    ///
    /// # Examples
    ///
    /// ```
    /// use mtaio::{ConfigError, Network};
    /// use mtaio_redis::RedisNode;
    ///
    /// fn redis(rt: &impl Network) -> Result<RedisNode, ConfigError> {
    ///     RedisNode::builder("redis://app:secret@cache.example".parse()?).connect(rt)
    /// }
    /// ```
    pub fn connect(mut self, rt: &impl Network) -> Result<RedisNode, ConfigError> {
        let transport = std::mem::replace(&mut self.transport, Transport::DEFAULT);
        let sentinels = transport.sentinels.iter().flatten();
        let mut needs_tls = false;
        for address in sentinels.chain([&self.endpoint]).map(Endpoint::address) {
            if let Some(path) = address.path() {
                let allowed = "a TCP address: for a Unix socket, pass a connector to `build`";
                return Err(ConfigError::new("endpoint", format!("{path:?}"), allowed));
            }
            needs_tls |= address.is_tls();
        }
        let tcp = Tcp(DynNetwork::new(rt));
        let dialer = Dialer { tls: tls_connector(&transport, &tcp, needs_tls)?, tcp };
        match transport.sentinels {
            None => self.build(rt, dialer),
            Some(sentinels) if sentinels.is_empty() => {
                Err(ConfigError::new("sentinels", "[]", "1 or more endpoints"))
            }
            Some(sentinels) => self.build(rt, Sentinel::new(sentinels, dialer)),
        }
    }

    /// Makes [`connect`](Self::connect) ask these sentinels for the current primary, including after a
    /// [failover](crate#failover). The host in the node's URL is then the name of the monitored service.
    ///
    /// List all sentinels. With three or more, [their majority](Sentinel#which-sentinel-is-followed)
    /// overrules a sentinel that is down, or that names a primary that is gone.
    ///
    /// Each URL has its own login, and uses TLS if its scheme is `rediss`.
    ///
    /// # Examples
    ///
    /// ```
    /// use mtaio::{ConfigError, Network};
    /// use mtaio_redis::RedisNode;
    ///
    /// fn redis(rt: &impl Network) -> Result<RedisNode, ConfigError> {
    ///     // `mymaster` as in `sentinel monitor mymaster ..`.
    ///     RedisNode::builder("redis://app:secret@mymaster".parse()?)
    ///         .sentinels([
    ///             "redis://sentinel-1:26379".parse()?,
    ///             "redis://sentinel-2:26379".parse()?,
    ///             "redis://sentinel-3:26379".parse()?,
    ///         ])
    ///         .connect(rt)
    /// }
    /// ```
    pub fn sentinels(mut self, sentinels: impl IntoIterator<Item = Endpoint>) -> Self {
        self.transport.sentinels = Some(sentinels.into_iter().collect());
        self
    }

    /// Sets the TLS configuration that [`connect`](Self::connect) uses for `rediss://` URLs: for a private
    /// certificate authority, a client certificate or another crypto provider. Requires the `rustls` or `tls`
    /// feature. Default: the system's root certificates.
    ///
    /// `connect` rejects it if no URL uses TLS, rather than send the password in plain text.
    ///
    /// # Examples
    ///
    /// ```
    /// use std::error::Error;
    /// use mtaio::Network;
    /// use mtaio_redis::RedisNode;
    /// use rustls::crypto::CryptoProvider;
    /// use rustls::pki_types::{CertificateDer, pem::PemObject};
    /// use rustls::{ClientConfig, RootCertStore};
    ///
    /// fn redis(rt: &impl Network, provider: CryptoProvider) -> Result<RedisNode, Box<dyn Error>> {
    ///     let mut roots = RootCertStore::empty();
    ///     roots.add(CertificateDer::from_pem_file("ca.pem")?)?;
    ///     let config = ClientConfig::builder_with_provider(provider.into())
    ///         .with_safe_default_protocol_versions()?
    ///         .with_root_certificates(roots)
    ///         .with_no_client_auth();
    ///     Ok(RedisNode::builder("rediss://cache.example".parse()?).tls_config(config).connect(rt)?)
    /// }
    /// ```
    #[cfg(feature = "rustls")]
    pub fn tls_config(mut self, config: impl Into<Arc<ClientConfig>>) -> Self {
        self.transport.tls = Some(config.into());
        self
    }
}

/// Opens unencrypted connections.
#[derive(Clone)]
struct Tcp(DynNetwork);

impl Connector for Tcp {
    fn connect(&self, to: Address) -> Connecting {
        let rt = self.0.clone();
        Box::pin(
            async move { Ok(Box::pin(rt.dial(to.host(), to.port()).await?) as Pin<Box<dyn Io>>) },
        )
    }
}

/// Uses TLS for the addresses that ask for it.
struct Dialer {
    tcp: Tcp,
    /// Present if any address of the node asks for TLS.
    tls: Option<Box<dyn Connector>>,
}

impl Connector for Dialer {
    fn connect(&self, to: Address) -> Connecting {
        match &self.tls {
            Some(tls) if to.is_tls() => tls.connect(to),
            _ => self.tcp.connect(to),
        }
    }

    fn encrypts(&self) -> bool {
        self.tls.is_some()
    }
}

#[cfg(feature = "rustls")]
fn tls_connector(
    transport: &Transport,
    tcp: &Tcp,
    needs_tls: bool,
) -> Result<Option<Box<dyn Connector>>, ConfigError> {
    let config = match (&transport.tls, needs_tls) {
        (None, false) => return Ok(None),
        (Some(_), false) => {
            let allowed = "rediss://, because `tls_config` is set";
            return Err(ConfigError::new("endpoint", "redis://", allowed));
        }
        (Some(config), true) => Arc::clone(config),
        #[cfg(feature = "tls")]
        (None, true) => Arc::new(system_config()?),
        #[cfg(not(feature = "tls"))]
        (None, true) => return Err(tls_is_disabled()),
    };
    Ok(Some(Box::new(crate::Tls::new(tcp.clone(), config))))
}

#[cfg(not(feature = "rustls"))]
fn tls_connector(
    _: &Transport,
    _: &Tcp,
    needs_tls: bool,
) -> Result<Option<Box<dyn Connector>>, ConfigError> {
    if needs_tls { Err(tls_is_disabled()) } else { Ok(None) }
}

#[cfg(not(feature = "tls"))]
fn tls_is_disabled() -> ConfigError {
    ConfigError::new("endpoint", "rediss://", "redis://, or the `tls` feature of mtaio-redis")
}

/// Trusts the system's root certificates. Uses the process's default crypto provider if one is installed, and
/// otherwise ring.
#[cfg(feature = "tls")]
fn system_config() -> Result<ClientConfig, ConfigError> {
    use futures_rustls::rustls::RootCertStore;
    use futures_rustls::rustls::crypto::{CryptoProvider, ring};

    let found = rustls_native_certs::load_native_certs();
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(found.certs);
    if roots.is_empty() {
        let cause = found.errors.first().map(|error| format!(" ({error})")).unwrap_or_default();
        let value = format!("no root certificates on this system{cause}");
        let allowed = "installed CA certificates, `SSL_CERT_FILE`, or your own configuration";
        return Err(ConfigError::new("tls_config", value, allowed));
    }
    let provider = CryptoProvider::get_default().cloned();
    #[allow(deprecated, reason = "ring has no post-quantum key exchange, but it builds everywhere")]
    let provider = provider.unwrap_or_else(|| Arc::new(ring::default_provider()));
    let builder =
        ClientConfig::builder_with_provider(provider).with_safe_default_protocol_versions();
    let builder = builder.map_err(|error| {
        ConfigError::new("tls_config", error.to_string(), "a crypto provider with TLS 1.2 or 1.3")
    })?;
    Ok(builder.with_root_certificates(roots).with_no_client_auth())
}
