use std::fmt::NumBuffer;
use std::str;
use std::sync::Arc;

use super::capped::Capped;
use super::codec::Codec;
use super::error::CodecError;

/// Stores bytes and strings as they are, and integers as decimal digits, so they are readable in the backend.
///
/// # Examples
///
/// ```
/// use mtaio::cache::{Codec, Plain};
///
/// let mut bytes = Vec::new();
/// Plain.encode(&-42_i64, &mut bytes)?;
/// assert_eq!(bytes, b"-42");
/// assert_eq!(Codec::<i64>::decode(&Plain, b"-42")?, -42);
/// assert!(Codec::<u8>::decode(&Plain, b"256").is_err());
/// # Ok::<(), mtaio::cache::CodecError>(())
/// ```
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Plain;

/// Implements `Codec` for each group of types, given expressions that encode `$value` and decode `$bytes`.
macro_rules! plain {
    (($value:ident, $bytes:ident) $([$($of:ty),+] $encoded:expr, $decoded:expr;)+) => {$($(
        impl Codec<$of> for Plain {
            fn encode(&self, $value: &$of, bytes: &mut Vec<u8>) -> Result<(), CodecError> {
                bytes.extend_from_slice($encoded);
                Ok(())
            }

            fn encode_up_to(
                &self,
                $value: &$of,
                bytes: &mut Vec<u8>,
                max: usize,
            ) -> Result<usize, CodecError> {
                let mut capped = Capped::new(bytes, max);
                capped.append($encoded);
                Ok(capped.size)
            }

            fn decode(&self, $bytes: &[u8]) -> Result<$of, CodecError> {
                Ok($decoded)
            }
        }
    )+)+};
}

plain! {
    (value, bytes)
    [Vec<u8>, Box<[u8]>, Arc<[u8]>] value, bytes.into();
    [String, Box<str>, Arc<str>] value.as_bytes(), str::from_utf8(bytes)?.into();
    [u8, u16, u32, u64, u128, usize, i8, i16, i32, i64, i128, isize]
        value.format_into(&mut NumBuffer::new()).as_bytes(), str::from_utf8(bytes)?.parse()?;
}
