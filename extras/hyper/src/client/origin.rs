use std::fmt;

use http::Uri;
use http::uri::PathAndQuery;
use mtaio::__private::http::is_port_secret;

use super::RequestError;

/// Where a request goes.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Origin {
    pub(super) is_https: bool,
    /// In lower case. An IPv6 address has brackets.
    host: String,
    pub(super) port: u16,
}

impl Origin {
    pub(super) fn of(url: &Uri) -> Result<Self, RequestError> {
        let absolute = "an absolute URL, such as `http://localhost:8080/path`";
        let (Some(scheme), Some(authority)) = (url.scheme_str(), url.authority()) else {
            return Err(RequestError::url("no scheme or host", absolute));
        };
        let is_https = match scheme {
            "http" => false,
            "https" if cfg!(feature = "tls") => true,
            "https" => {
                let expected = "`http`, because the `tls` feature of mtaio-hyper is disabled";
                return Err(RequestError::url("scheme `https`", expected));
            }
            _ => return Err(RequestError::url(format!("scheme `{scheme}`"), "`http` or `https`")),
        };
        // hyper would silently drop credentials in the URL, or send them as part of the host.
        if authority.as_str().contains('@') {
            let expected = "them in an `Authorization` header";
            return Err(RequestError::url("credentials before the host", expected));
        }
        let host = authority.host();
        if host.is_empty() {
            return Err(RequestError::url("no host", absolute));
        }
        // `Uri::port` returns `None` for an invalid port, which would send the request to the default one.
        let port = match authority.as_str()[host.len()..].trim_start_matches(':') {
            "" if is_https => 443,
            "" => 80,
            port => port.parse().map_err(|_| invalid_port(port, url))?,
        };
        Ok(Self { is_https, host: host.to_ascii_lowercase(), port })
    }

    /// The name or IP address, without brackets.
    pub(super) fn host(&self) -> &str {
        self.host.trim_matches(['[', ']'])
    }
}

/// Quotes `port` only if it can't be the start of a password.
fn invalid_port(port: &str, url: &Uri) -> RequestError {
    let rest = url.path_and_query().map_or("", PathAndQuery::as_str);
    let shown = if is_port_secret(port, rest) { "***" } else { port };
    RequestError::url(format!("port `{shown}`"), "0 to 65535")
}

impl fmt::Display for Origin {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let scheme = if self.is_https { "https" } else { "http" };
        write!(f, "{scheme}://{}:{}", self.host, self.port)
    }
}
