//! TLS configurations from PEM files, and the client's certificates. Requires the `tls` feature.
//!
//! The configurations use the process's default crypto provider if one is installed, and ring otherwise. For anything else, such
//! as client certificates, build the configuration with [`rustls`].
//!
//! # Examples
//!
//! ```
//! use std::fs;
//! use mtaio_hyper::{Client, tls};
//! use mtaio::Network;
//!
//! fn internal_client(rt: &impl Network) -> anyhow::Result<Client> {
//!     let config = tls::client_config(fs::read("company-ca.pem")?)?;
//!     Ok(Client::builder().tls(config).build(rt)?)
//! }
//! ```

use std::ops::Deref;
use std::sync::Arc;

use futures_rustls::pki_types::pem::PemObject;
use futures_rustls::pki_types::{CertificateDer, PrivateKeyDer};
use futures_rustls::rustls::crypto::{CryptoProvider, ring};
use futures_rustls::rustls::{self, ClientConfig, RootCertStore, ServerConfig};
use mtaio::ConfigError;

const CERTIFICATES: &str = "one or more X.509 certificates in PEM format";

/// The certificate chain that the client presented, starting with its own certificate.
///
/// The [`Server`](crate::Server) adds it to the extensions of each request if its [`ServerConfig`] asks for client
/// certificates and has verified them. It is never empty: without a certificate, the extension is absent.
///
/// # Examples
///
/// ```
/// use axum::Extension;
/// use mtaio_hyper::tls::PeerCertificates;
///
/// /// Returns the client's certificate in DER format.
/// async fn whoami(Extension(chain): Extension<PeerCertificates>) -> Vec<u8> {
///     chain[0].to_vec()
/// }
/// ```
#[derive(Clone, Debug, PartialEq, Eq)]
#[doc(alias = "mTLS")]
#[doc(alias = "client certificate")]
pub struct PeerCertificates(Arc<[CertificateDer<'static>]>);

impl PeerCertificates {
    pub(crate) fn of(connection: &rustls::ServerConnection) -> Option<Self> {
        let chain = connection.peer_certificates().filter(|chain| !chain.is_empty())?;
        Some(Self(chain.into()))
    }
}

impl Deref for PeerCertificates {
    type Target = [CertificateDer<'static>];

    fn deref(&self) -> &Self::Target {
        &self.0
    }
}

/// Returns a server configuration with this certificate `chain` and private `key`, both in PEM format. The server's
/// own certificate comes first.
///
/// # Errors
///
/// [`ConfigError`] if either can't be parsed, or the key doesn't match the certificate.
pub fn server_config(
    chain: impl AsRef<[u8]>,
    key: impl AsRef<[u8]>,
) -> Result<ServerConfig, ConfigError> {
    let chain = certificates("chain", chain.as_ref())?;
    let invalid_key = |problem: String| {
        ConfigError::new("key", problem, "the certificate's private key in PEM format")
    };
    // The parser's own error may quote the key.
    let key = PrivateKeyDer::from_pem_slice(key.as_ref())
        .map_err(|_| invalid_key("no private key".to_owned()))?;
    let builder =
        ServerConfig::builder_with_provider(provider()).with_safe_default_protocol_versions();
    let builder = builder.map_err(invalid_provider)?.with_no_client_auth();
    builder.with_single_cert(chain, key).map_err(|error| invalid_key(error.to_string()))
}

/// Returns a client configuration that trusts only these `roots`, in PEM format.
///
/// # Errors
///
/// [`ConfigError`] if there is no certificate, or one can't be parsed.
pub fn client_config(roots: impl AsRef<[u8]>) -> Result<ClientConfig, ConfigError> {
    let mut store = RootCertStore::empty();
    for root in certificates("roots", roots.as_ref())? {
        store
            .add(root)
            .map_err(|error| ConfigError::new("roots", error.to_string(), CERTIFICATES))?;
    }
    trusting(store)
}

pub(crate) fn trusting(roots: RootCertStore) -> Result<ClientConfig, ConfigError> {
    let builder =
        ClientConfig::builder_with_provider(provider()).with_safe_default_protocol_versions();
    Ok(builder.map_err(invalid_provider)?.with_root_certificates(roots).with_no_client_auth())
}

/// Offers HTTP/2 and HTTP/1.1 in the handshake, unless the user has chosen protocols.
pub(crate) fn default_alpn(protocols: &mut Vec<Vec<u8>>) {
    if protocols.is_empty() {
        protocols.extend([b"h2".to_vec(), b"http/1.1".to_vec()]);
    }
}

fn certificates(
    field: &'static str,
    pem: &[u8],
) -> Result<Vec<CertificateDer<'static>>, ConfigError> {
    match CertificateDer::pem_slice_iter(pem).collect::<Result<Vec<_>, _>>() {
        Ok(found) if found.is_empty() => {
            Err(ConfigError::new(field, "no certificate", CERTIFICATES))
        }
        Ok(found) => Ok(found),
        Err(_) => Err(ConfigError::new(field, "malformed PEM", CERTIFICATES)),
    }
}

#[allow(deprecated, reason = "ring has no post-quantum key exchange, but it builds everywhere")]
fn provider() -> Arc<CryptoProvider> {
    CryptoProvider::get_default().cloned().unwrap_or_else(|| Arc::new(ring::default_provider()))
}

fn invalid_provider(error: rustls::Error) -> ConfigError {
    ConfigError::new("CryptoProvider", error.to_string(), "one that supports TLS 1.2 or 1.3")
}
