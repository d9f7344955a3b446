//! JSON for results, steps and cursors.

use mtaio::cache::{Codec, Json};
use serde::de::{DeserializeOwned, Error};
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::JobError;

/// Appends a value of at most `limit` bytes to `bytes`. `what` names it for errors.
///
/// It uses the [`Json`] codec, which rejects values that would not round-trip, such as NaN.
pub(crate) fn encode<V: Serialize + ?Sized>(
    what: impl Fn() -> String,
    value: &V,
    mut bytes: Vec<u8>,
    limit: usize,
) -> Result<Vec<u8>, JobError> {
    match Json.encode_up_to(&EncodeOnly(value), &mut bytes, limit) {
        Ok(size) if size <= limit => Ok(bytes),
        Ok(size) => Err(JobError::TooLarge { what: what(), size, limit }),
        Err(error) => Err(JobError::Encode { what: what(), source: error.into_inner() }),
    }
}

pub(crate) fn decode<V: DeserializeOwned>(
    what: impl Fn() -> String,
    bytes: &[u8],
) -> Result<V, JobError> {
    let failed = |error: serde_json::Error| JobError::Decode { what: what(), source: error.into() };
    serde_json::from_slice(bytes).map_err(failed)
}

/// Lets the codec encode a value that can't be deserialized, such as a `&str`.
struct EncodeOnly<'a, V: ?Sized>(&'a V);

impl<V: Serialize + ?Sized> Serialize for EncodeOnly<'_, V> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        self.0.serialize(serializer)
    }
}

impl<'de, V: ?Sized> Deserialize<'de> for EncodeOnly<'_, V> {
    fn deserialize<D: Deserializer<'de>>(_: D) -> Result<Self, D::Error> {
        Err(D::Error::custom("this value can only be encoded"))
    }
}
