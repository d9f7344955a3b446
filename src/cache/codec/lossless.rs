//! Wraps a `serde` serializer and rejects values that would not round-trip in its format.

use std::cell::Cell;
use std::fmt;

use serde::ser::{self, Serialize, Serializer};

use super::error::CodecError;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Format {
    /// NaN, infinities and `Some(None)` all become `null`.
    Json,
    /// Field names aren't stored, so a skipped field shifts the ones after it.
    Postcard,
}

#[derive(Clone, Copy, Debug, thiserror::Error)]
enum Loss {
    #[error(
        "postcard can't skip the field `{0}` (`skip_serializing_if`); `mtaio::cache::Json` can"
    )]
    SkippedField(&'static str),
    #[error("JSON has no number {0}")]
    Number(f64),
    #[error("JSON can't tell `Some(None)` and `Some(())` from `None`")]
    SomeNull,
    #[error("postcard can't store a value whose `Display` fails")]
    Unprintable,
}

pub(super) fn lossless<T: Serialize, O>(
    format: Format,
    value: &T,
    write: impl FnOnce(Part<'_, T>) -> Result<O, CodecError>,
) -> Result<O, CodecError> {
    // Recorded separately, because the format's error type may not be able to carry a message.
    let loss = Cell::new(None);
    let written = write(Part { value, place: Place { loss: &loss, is_in_some: false, format } });
    match loss.get() {
        Some(loss) => Err(loss.into()),
        None => written,
    }
}

pub(super) struct Part<'a, T: ?Sized> {
    value: &'a T,
    place: Place<'a>,
}

impl<T: Serialize + ?Sized> Serialize for Part<'_, T> {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        self.value.serialize(Lossless { to, place: self.place })
    }
}

#[derive(Clone, Copy)]
struct Place<'a> {
    loss: &'a Cell<Option<Loss>>,
    is_in_some: bool,
    format: Format,
}

impl<'a> Place<'a> {
    const fn inside<T: ?Sized>(self, value: &'a T) -> Part<'a, T> {
        Part { value, place: Self { is_in_some: false, ..self } }
    }

    /// Fails with `loss` if `is_lost` is true and the value is being serialized as `format`.
    fn check<E: ser::Error>(self, format: Format, is_lost: bool, loss: Loss) -> Result<(), E> {
        if self.format != format || !is_lost {
            return Ok(());
        }
        self.loss.set(Some(loss));
        Err(E::custom(loss))
    }

    fn number<E: ser::Error>(self, number: f64) -> Result<(), E> {
        self.check(Format::Json, !number.is_finite(), Loss::Number(number))
    }

    fn null<E: ser::Error>(self) -> Result<(), E> {
        self.check(Format::Json, self.is_in_some, Loss::SomeNull)
    }
}

/// Wraps a format's serializer, or one of its compound serializers, and adds the round-trip checks.
pub(super) struct Lossless<'a, S> {
    to: S,
    place: Place<'a>,
}

/// Generates methods that forward to the inner serializer, optionally running a check first.
macro_rules! forward {
    ($($method:ident($($name:ident: $of:ty),* $(; $check:ident($($checked:expr)?))?)),+ $(,)?) => {$(
        fn $method(self, $($name: $of),*) -> Result<S::Ok, S::Error> {
            $(self.place.$check($($checked)?)?;)?
            self.to.$method($($name),*)
        }
    )+};
}

macro_rules! forward_collections {
    ($($method:ident($($name:ident: $of:ty),* $(,)?) -> $collection:ident),+ $(,)?) => {$(
        fn $method(self, $($name: $of),*) -> Result<Self::$collection, S::Error> {
            Ok(Lossless { to: self.to.$method($($name),*)?, place: self.place })
        }
    )+};
}

impl<'a, S: Serializer> Serializer for Lossless<'a, S> {
    type Ok = S::Ok;
    type Error = S::Error;
    type SerializeSeq = Lossless<'a, S::SerializeSeq>;
    type SerializeTuple = Lossless<'a, S::SerializeTuple>;
    type SerializeTupleStruct = Lossless<'a, S::SerializeTupleStruct>;
    type SerializeTupleVariant = Lossless<'a, S::SerializeTupleVariant>;
    type SerializeMap = Lossless<'a, S::SerializeMap>;
    type SerializeStruct = Lossless<'a, S::SerializeStruct>;
    type SerializeStructVariant = Lossless<'a, S::SerializeStructVariant>;

    forward!(
        serialize_bool(value: bool),
        serialize_i8(value: i8),
        serialize_i16(value: i16),
        serialize_i32(value: i32),
        serialize_i64(value: i64),
        serialize_i128(value: i128),
        serialize_u8(value: u8),
        serialize_u16(value: u16),
        serialize_u32(value: u32),
        serialize_u64(value: u64),
        serialize_u128(value: u128),
        serialize_f32(value: f32; number(value.into())),
        serialize_f64(value: f64; number(value)),
        serialize_char(value: char),
        serialize_str(value: &str),
        serialize_bytes(value: &[u8]),
        serialize_none(; null()),
        serialize_unit(; null()),
        serialize_unit_struct(name: &'static str; null()),
        serialize_unit_variant(name: &'static str, index: u32, variant: &'static str),
    );

    fn serialize_some<T: Serialize + ?Sized>(self, value: &T) -> Result<S::Ok, S::Error> {
        let place = Place { is_in_some: true, ..self.place };
        self.to.serialize_some(&Part { value, place })
    }

    /// A newtype is serialized as its inner value, so `is_in_some` carries over.
    fn serialize_newtype_struct<T: Serialize + ?Sized>(
        self,
        name: &'static str,
        value: &T,
    ) -> Result<S::Ok, S::Error> {
        self.to.serialize_newtype_struct(name, &Part { value, place: self.place })
    }

    fn serialize_newtype_variant<T: Serialize + ?Sized>(
        self,
        name: &'static str,
        index: u32,
        variant: &'static str,
        value: &T,
    ) -> Result<S::Ok, S::Error> {
        self.to.serialize_newtype_variant(name, index, variant, &self.place.inside(value))
    }

    forward_collections!(
        serialize_seq(len: Option<usize>) -> SerializeSeq,
        serialize_tuple(len: usize) -> SerializeTuple,
        serialize_tuple_struct(name: &'static str, len: usize) -> SerializeTupleStruct,
        serialize_tuple_variant(
            name: &'static str,
            index: u32,
            variant: &'static str,
            len: usize,
        ) -> SerializeTupleVariant,
        serialize_map(len: Option<usize>) -> SerializeMap,
        serialize_struct(name: &'static str, len: usize) -> SerializeStruct,
        serialize_struct_variant(
            name: &'static str,
            index: u32,
            variant: &'static str,
            len: usize,
        ) -> SerializeStructVariant,
    );

    fn collect_str<T: fmt::Display + ?Sized>(self, value: &T) -> Result<S::Ok, S::Error> {
        // postcard ignores the error, and would store the text up to there.
        let watched = fmt::from_fn(|f| {
            let printed = value.fmt(f);
            self.place.check(Format::Postcard, printed.is_err(), Loss::Unprintable).and(printed)
        });
        self.to.collect_str(&watched)
    }

    fn is_human_readable(&self) -> bool {
        self.to.is_human_readable()
    }
}

macro_rules! collections {
    ($($collection:ident { $($method:ident($($key:ident)?)),+ $(; $skip:ident)? })+) => {$(
        impl<S: ser::$collection> ser::$collection for Lossless<'_, S> {
            type Ok = S::Ok;
            type Error = S::Error;

            $(
                fn $method<T: Serialize + ?Sized>(
                    &mut self,
                    $($key: &'static str,)?
                    value: &T,
                ) -> Result<(), S::Error> {
                    self.to.$method($($key,)? &self.place.inside(value))
                }
            )+

            $(
                fn $skip(&mut self, field: &'static str) -> Result<(), S::Error> {
                    self.place.check(Format::Postcard, true, Loss::SkippedField(field))?;
                    self.to.$skip(field)
                }
            )?

            fn end(self) -> Result<S::Ok, S::Error> {
                self.to.end()
            }
        }
    )+};
}

collections! {
    SerializeSeq { serialize_element() }
    SerializeTuple { serialize_element() }
    SerializeTupleStruct { serialize_field() }
    SerializeTupleVariant { serialize_field() }
    SerializeMap { serialize_key(), serialize_value() }
    SerializeStruct { serialize_field(field); skip_field }
    SerializeStructVariant { serialize_field(field); skip_field }
}
