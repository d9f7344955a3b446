use http::header::UPGRADE;
use http::{Request, Version};

use super::origin::Origin;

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
        // `h2c` only offers HTTP/2, which TLS negotiates anyway.
        let is_upgrade = || request.headers().get_all(UPGRADE).iter().any(|name| name != "h2c");
        if request.version() == Version::HTTP_2 {
            Self::Http2
        } else if is_upgrade() {
            Self::Http1
        } else {
            Self::Any
        }
    }

    /// Without TLS there is nothing to negotiate, so upgrades share the other requests' pool.
    pub(super) const fn at(self, origin: &Origin) -> Self {
        match self {
            Self::Http1 if !origin.is_https => Self::Any,
            protocol => protocol,
        }
    }
}
