use std::error::Error;
use std::fmt;

use crate::causes::without_input;
use crate::retryable::Retryable;
use crate::retryable::verdict::provide_verdict;

/// The error from a [`Codec`](super::Codec). `?` converts any error or string into it.
pub struct CodecError(Box<dyn Error + Send + Sync>);

impl CodecError {
    /// Returns the underlying error.
    pub fn into_inner(self) -> Box<dyn Error + Send + Sync> {
        self.0
    }
}

impl<E: Into<Box<dyn Error + Send + Sync>>> From<E> for CodecError {
    fn from(error: E) -> Self {
        Self(error.into())
    }
}

impl fmt::Debug for CodecError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("CodecError").field(&without_input(&*self.0)).finish()
    }
}

impl fmt::Display for CodecError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

impl From<CodecError> for crate::Error {
    fn from(error: CodecError) -> Self {
        Self::by_source(error.into_inner().into())
    }
}

impl Retryable for CodecError {
    /// Always `false`, since the same input would fail again.
    fn is_retryable(&self) -> bool {
        false
    }
}

/// Why the data stored under a key is not a valid value for this cache.
#[derive(Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum EnvelopeError {
    /// The data was not written by this library. Give the cache a `namespace` of its own.
    Foreign,
    /// The data was written by a newer release of this library, in an unknown format.
    Format {
        /// The format version of the data.
        found: u8,
        /// The newest known format.
        known: u8,
    },
    /// The checksum doesn't match.
    Damaged,
    /// The data was written under a different schema version.
    Schema {
        /// The schema version of the data.
        found: u32,
        /// The version of this cache.
        expected: u32,
    },
    /// The value belongs to a different key.
    OtherKey {
        /// The key that it was written for, with unprintable bytes escaped.
        found: Box<str>,
    },
}

// Leaves out the key, which may be a secret.
impl fmt::Debug for EnvelopeError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Foreign => f.write_str("Foreign"),
            Self::Format { found, known } => {
                f.debug_struct("Format").field("found", found).field("known", known).finish()
            }
            Self::Damaged => f.write_str("Damaged"),
            Self::Schema { found, expected } => {
                f.debug_struct("Schema").field("found", found).field("expected", expected).finish()
            }
            Self::OtherKey { .. } => f.debug_struct("OtherKey").finish_non_exhaustive(),
        }
    }
}

impl fmt::Display for EnvelopeError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Foreign => f.write_str("the value was not written by this library"),
            Self::Format { found, known } => {
                write!(f, "the value has format {found}, expected {known} or less")
            }
            Self::Damaged => f.write_str("the value is corrupt"),
            Self::Schema { found, expected } => {
                write!(f, "the value has schema version {found}, expected {expected}")
            }
            Self::OtherKey { .. } => f.write_str("the value belongs to another key"),
        }
    }
}

impl Error for EnvelopeError {
    fn source(&self) -> Option<&(dyn Error + 'static)> {
        provide_verdict(self, None)
    }
}

crate::error::into_error!(EnvelopeError);

impl Retryable for EnvelopeError {
    /// Always `false`, since the invalid data remains until it is overwritten.
    fn is_retryable(&self) -> bool {
        false
    }
}
