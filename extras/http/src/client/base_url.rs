use std::fmt;
use std::str::FromStr;

use http::Uri;
use mtaio::ConfigError;
use mtaio::policy::Endpoints;

use super::redact::{invalid_port, redact_port, redact_url};
use crate::log;

/// The scheme, host and path prefix of one of a service's [endpoints](super::ClientLayer::upstream_endpoints).
///
/// A request's path and query are appended to it. A request for `/` goes to the base URL exactly as written. `Debug`
/// shows only the host, because some providers put an API key in the path.
///
/// It must be an `http` or `https` URL without credentials or a query. One with an invalid port is
/// accepted, since it may be an unused standby, but a layer warns when it is built with one.
///
/// # Examples
///
/// ```
/// use mtaio_http::client::BaseUrl;
///
/// let url: BaseUrl = "https://eu.example:8443/v1".parse()?;
/// assert_eq!(url.authority(), "eu.example:8443");
/// # Ok::<(), mtaio::ConfigError>(())
/// ```
#[derive(Clone, PartialEq, Eq, Hash)]
pub struct BaseUrl {
    uri: Uri,
    /// The masked authority, if its port may be part of a password.
    redacted: Option<Box<str>>,
}

impl BaseUrl {
    /// Returns the host, and the port if there is one.
    ///
    /// An invalid port that may be part of a password, as in `http://app:pass/word@host`, is
    /// replaced with `***`.
    pub fn authority(&self) -> &str {
        self.redacted.as_deref().unwrap_or_else(|| authority_of(&self.uri))
    }

    pub(super) fn to_uri(&self) -> Uri {
        self.uri.clone()
    }

    /// Appends the path and query of `target`. Returns `None` if it isn't a path, or if the result is too long.
    pub(super) fn join(&self, target: &Uri) -> Option<Uri> {
        let mut path = match target.path() {
            "/" => self.uri.path().to_owned(),
            path if path.starts_with('/') => {
                self.uri.path().trim_end_matches('/').to_owned() + path
            }
            _ => return None,
        };
        path.extend(target.query().into_iter().flat_map(|query| ["?", query]));
        let mut parts = self.uri.clone().into_parts();
        parts.path_and_query = Some(path.try_into().ok()?);
        Uri::from_parts(parts).ok()
    }
}

impl FromStr for BaseUrl {
    type Err = ConfigError;

    fn from_str(text: &str) -> Result<Self, ConfigError> {
        let is_valid = |uri: &Uri| {
            matches!(uri.scheme_str(), Some("http" | "https"))
                && uri.host().is_some_and(|host| !host.is_empty())
                && uri.authority().is_some_and(|authority| !authority.as_str().contains('@'))
                && !text.contains(['?', '#'])
        };
        let uri = text.parse().ok().filter(is_valid).ok_or_else(|| {
            let allowed = "an http or https URL without credentials, query or fragment";
            ConfigError::new("base_url", format!("{:?}", redact_url(text)), allowed)
        })?;

        // In lower case, since equality ignores the case of the authority.
        let redacted = redact_port(&authority_of(&uri).to_ascii_lowercase(), &uri);
        Ok(Self { uri, redacted: redacted.map(Into::into) })
    }
}

impl fmt::Debug for BaseUrl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("BaseUrl").field("authority", &self.authority()).finish_non_exhaustive()
    }
}

/// Warns about each endpoint whose port is invalid.
pub(super) fn warn_about_invalid_ports(endpoints: &Endpoints<BaseUrl>) {
    for endpoint in endpoints.handles() {
        let url = endpoint.value();
        if invalid_port(authority_of(&url.uri)).is_some() {
            log::invalid_upstream_port(url.authority());
        }
    }
}

fn authority_of(uri: &Uri) -> &str {
    uri.authority().map_or("", |authority| authority.as_str())
}
