//! Shares the cause of a failed connect with the requests that waited for it.

use std::error::Error;
use std::sync::Arc;
use std::{fmt, io};

use mtaio::with_causes;

/// One failed connect. It is equal only to its clones.
#[derive(Clone, Debug)]
pub(super) struct Failure(Arc<io::Error>);

impl Failure {
    /// Copies `error`, which can't be cloned. A TLS error keeps its type, since that decides whether it is permanent.
    pub(super) fn of(error: &io::Error) -> Self {
        #[cfg(feature = "tls")]
        if let Some(tls) = error.get_ref().and_then(|inner| inner.downcast_ref()) {
            let tls = futures_rustls::rustls::Error::clone(tls);
            return Self(Arc::new(io::Error::new(error.kind(), tls)));
        }
        Self(Arc::new(io::Error::new(error.kind(), with_causes(error))))
    }
}

impl PartialEq for Failure {
    fn eq(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.0, &other.0)
    }
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("the shared HTTP/2 connection could not be opened")
    }
}

impl Error for Failure {
    fn source(&self) -> Option<&(dyn Error + 'static)> {
        Some(&*self.0)
    }
}
