use super::error::CodecError;

/// Encodes a `T` as bytes, and decodes it.
///
/// | codec | for | feature |
/// | --- | --- | --- |
/// | [`Plain`](super::Plain) | bytes, strings and integers | |
/// | `Json` | any `serde` type; recommended for types that you already serialize as JSON | `json` |
/// | `Postcard` | `serde` types written for the cache: smaller and faster, but some attributes don't work | `serde` |
///
/// # Implementing it
///
/// An encoded value must decode to an equal value; otherwise `encode` must fail. Equal keys must encode to equal bytes.
/// Treat the bytes as untrusted: invalid input must return an error rather than panic, and must not allocate more than
/// its length justifies.
///
/// If you change a cache's codec, change its [schema version](crate::cache::DistributedCacheBuilder::schema) too, or it
/// may decode data written by the old codec. (The only exception is that `Json` and the other codecs reject each
/// other's values.)
///
/// # Examples
///
/// ```
/// use mtaio::cache::{Codec, CodecError};
///
/// struct Point { x: u32, y: u32 }
///
/// struct AsText;
///
/// impl Codec<Point> for AsText {
///     fn encode(&self, point: &Point, bytes: &mut Vec<u8>) -> Result<(), CodecError> {
///         bytes.extend(format!("{} {}", point.x, point.y).into_bytes());
///         Ok(())
///     }
///
///     fn decode(&self, bytes: &[u8]) -> Result<Point, CodecError> {
///         let text = str::from_utf8(bytes)?;
///         let (x, y) = text.split_once(' ').ok_or("no space in it")?;
///         Ok(Point { x: x.parse()?, y: y.parse()? })
///     }
/// }
///
/// let mut bytes = Vec::new();
/// AsText.encode(&Point { x: 1, y: 2 }, &mut bytes)?;
/// assert_eq!(AsText.decode(&bytes)?.y, 2);
/// # Ok::<(), CodecError>(())
/// ```
#[diagnostic::on_unimplemented(
    message = "`{Self}` does not encode `{T}`",
    label = "no codec for `{T}`",
    note = "`Plain` is for bytes, strings and integers; `Json` (feature `json`) and `Postcard` (feature `serde`) are for types that implement `Serialize` and `DeserializeOwned`",
    note = "choose one on the builder, as in `.codec(Json)`",
    note = "or implement `mtaio::cache::Codec<{T}>` for your own type"
)]
pub trait Codec<T>: Send + Sync + 'static {
    /// Appends the encoding of `value` to `bytes`. On error, the contents of `bytes` are unspecified.
    ///
    /// # Errors
    ///
    /// [`CodecError`] if the value can't be encoded.
    fn encode(&self, value: &T, bytes: &mut Vec<u8>) -> Result<(), CodecError>;

    /// Appends `value` to `bytes`, but may stop as soon as it exceeds `max` bytes, so that a huge value is rejected
    /// cheaply.
    ///
    /// Returns the size of the encoding. If the returned size exceeds `max`, it is only a lower bound, and the contents
    /// of `bytes` are unspecified. The default implementation encodes the whole value.
    ///
    /// # Errors
    ///
    /// [`CodecError`] if the value can't be encoded.
    fn encode_up_to(
        &self,
        value: &T,
        bytes: &mut Vec<u8>,
        max: usize,
    ) -> Result<usize, CodecError> {
        let _ = max;
        let start = bytes.len();
        self.encode(value, bytes)?;
        Ok(bytes.len().saturating_sub(start))
    }

    /// Decodes all of `bytes`.
    ///
    /// # Errors
    ///
    /// [`CodecError`] if `bytes` is not a valid encoding of a `T`.
    fn decode(&self, bytes: &[u8]) -> Result<T, CodecError>;

    /// Decodes from an adapter around a JSON deserializer, so that `mtaio-jobs` can see which
    /// fields are ignored. Other formats return `None`.
    #[cfg(feature = "json")]
    #[doc(hidden)]
    fn decode_json<'de, D: serde::Deserializer<'de>>(&self, json: D) -> Option<Result<T, D::Error>>
    where
        Self: Sized,
    {
        let _ = json;
        None
    }

    /// Returns the codec ID stored in each value's envelope, which stops other codecs from decoding the value. Codecs
    /// without an ID of their own share 0.
    #[doc(hidden)]
    fn mark(&self) -> u8 {
        0
    }
}
