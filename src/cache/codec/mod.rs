//! Encodes keys and values as bytes, in an envelope that detects data written by others.

mod capped;
#[expect(clippy::module_inception, reason = "the trait that the module is about")]
mod codec;
mod envelope;
mod error;
#[cfg(feature = "json")]
mod json;
#[cfg(any(feature = "json", feature = "serde"))]
mod lossless;
mod plain;
#[cfg(feature = "serde")]
mod postcard;

pub use self::codec::Codec;
pub(super) use self::envelope::{Envelope, Expiry, Kind, Opened, Stamp, Version, nanos_of, shown};
pub use self::error::{CodecError, EnvelopeError};
#[cfg(feature = "json")]
pub use self::json::Json;
pub use self::plain::Plain;
#[cfg(feature = "serde")]
pub use self::postcard::Postcard;
