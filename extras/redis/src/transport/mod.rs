//! How to reach a server: its endpoint and URL, credentials, connectors and TLS.

pub(crate) mod connector;
pub(crate) mod endpoint;
pub(crate) mod login;
#[cfg(feature = "rustls")]
pub(crate) mod tls;
mod url;
