use std::fmt;
use std::str::FromStr;

use http::Uri;
use mtaio_core::ConfigError;

/// The scheme, host and path prefix of one of a service's [endpoints](super::ClientLayer::upstream_endpoints).
///
/// A request's path and query are appended to it. A request for `/` goes to the base URL exactly as written. `Debug`
/// shows only the host, because some providers put an API key in the path.
///
/// It must be an `http` or `https` URL without credentials or a query.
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
pub struct BaseUrl(Uri);

impl BaseUrl {
    /// Returns the host, and the port if there is one.
    pub fn authority(&self) -> &str {
        self.0.authority().map_or("", |authority| authority.as_str())
    }

    pub(super) fn to_uri(&self) -> Uri {
        self.0.clone()
    }

    /// Appends the path and query of `target`. Returns `None` if it isn't a path, or if the result is too long.
    pub(super) fn join(&self, target: &Uri) -> Option<Uri> {
        let mut path = match target.path() {
            "/" => self.0.path().to_owned(),
            path if path.starts_with('/') => self.0.path().trim_end_matches('/').to_owned() + path,
            _ => return None,
        };
        path.extend(target.query().into_iter().flat_map(|query| ["?", query]));
        let mut parts = self.0.clone().into_parts();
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
        text.parse().ok().filter(is_valid).map(Self).ok_or_else(|| {
            let allowed = "an http or https URL without credentials, query or fragment";
            ConfigError::new("base_url", format!("{:?}", without_secrets(text)), allowed)
        })
    }
}

/// Replaces the credentials, path and query of a URL that may be malformed.
fn without_secrets(text: &str) -> String {
    let (scheme, rest) = text.split_at(text.find("://").map_or(0, |at| at + "://".len()));
    let (credentials, rest) = rest.rsplit_once('@').map_or(("", rest), |(_, rest)| ("***@", rest));
    match rest.find(['/', '?', '#']) {
        Some(at) => format!("{scheme}{credentials}{}***", &rest[..=at]),
        None => format!("{scheme}{credentials}{rest}"),
    }
}

impl fmt::Debug for BaseUrl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("BaseUrl").field("authority", &self.authority()).finish_non_exhaustive()
    }
}
