//! Codecs: values that can be stored, values that are rejected, and compatibility with stored data.

#![allow(
    clippy::expect_used,
    missing_docs,
    unreachable_pub,
    reason = "a test may fail, and is no library"
)]

#[cfg(feature = "json")]
mod json;
#[cfg(all(feature = "json", feature = "serde"))]
mod mixed;
#[cfg(feature = "serde")]
mod postcard;
#[cfg(feature = "serde")]
mod stored;
mod stored_absences;
mod stored_tags;

use mtaio::cache::Codec;

/// Encodes and decodes a value. Returns the result, or the error with the step that failed.
pub fn sent<T, C: Codec<T>>(codec: &C, value: &T) -> Result<T, String> {
    let mut bytes = b"before".to_vec();
    codec.encode(value, &mut bytes).map_err(|error| format!("encode: {error}"))?;
    let bytes = bytes.strip_prefix(b"before").expect("the codec should append");
    codec.decode(bytes).map_err(|error| format!("decode: {error}"))
}
