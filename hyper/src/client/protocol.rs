use http::header::UPGRADE;
use http::uri::Scheme;
use http::{Request, Version};

/// The version of HTTP that a request needs from its connection.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Protocol {
    /// Whichever TLS negotiates, and HTTP/1.1 without TLS.
    Any,
    /// HTTP/1.1 despite TLS, because HTTP/2 has no `Upgrade` header.
    Http1,
    Http2,
}

impl Protocol {
    pub(super) fn of<B>(request: &Request<B>) -> Self {
        let is_https = request.uri().scheme() == Some(&Scheme::HTTPS);
        if request.version() == Version::HTTP_2 {
            Self::Http2
        } else if is_https && request.headers().contains_key(UPGRADE) {
            Self::Http1
        } else {
            Self::Any
        }
    }
}
