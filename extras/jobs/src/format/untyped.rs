//! Recognizes job types that hold any JSON, such as a `Value` or a wrapper around one.
//!
//! Such a type keeps every field, so it says nothing about which fields its pusher relies on.

use std::any::TypeId;
use std::fmt::Display;

use mtaio::cache::Codec;
use serde::de::Visitor;
use serde::{Deserializer, forward_to_deserialize_any};
use serde_json::{Map, Value};
use thiserror::Error;

pub(super) fn is_untyped<T: 'static>(codec: &impl Codec<T>) -> bool {
    TypeId::of::<T>() == TypeId::of::<Map<String, Value>>()
        || !matches!(codec.decode_json(Probe), Some(Err(Request::Shape)))
}

/// A deserializer that fails with what the type asks for first.
struct Probe;

#[derive(Debug, Error)]
enum Request {
    #[error("the type expects a certain shape")]
    Shape,
    #[error("the type accepts any JSON")]
    Anything,
}

/// A `RawValue` ends up here, because it rejects a newtype.
impl serde::de::Error for Request {
    fn custom<M: Display>(_: M) -> Self {
        Self::Anything
    }
}

impl<'de> Deserializer<'de> for Probe {
    type Error = Request;

    fn deserialize_any<V: Visitor<'de>>(self, _: V) -> Result<V::Value, Request> {
        Err(Request::Anything)
    }

    fn deserialize_option<V: Visitor<'de>>(self, _: V) -> Result<V::Value, Request> {
        Err(Request::Shape)
    }

    fn deserialize_newtype_struct<V: Visitor<'de>>(
        self,
        _: &'static str,
        visitor: V,
    ) -> Result<V::Value, Request> {
        visitor.visit_newtype_struct(self)
    }

    fn deserialize_seq<V: Visitor<'de>>(self, _: V) -> Result<V::Value, Request> {
        Err(Request::Shape)
    }

    fn deserialize_tuple<V: Visitor<'de>>(self, _: usize, _: V) -> Result<V::Value, Request> {
        Err(Request::Shape)
    }

    fn deserialize_tuple_struct<V: Visitor<'de>>(
        self,
        _: &'static str,
        _: usize,
        _: V,
    ) -> Result<V::Value, Request> {
        Err(Request::Shape)
    }

    fn deserialize_map<V: Visitor<'de>>(self, _: V) -> Result<V::Value, Request> {
        Err(Request::Shape)
    }

    fn deserialize_struct<V: Visitor<'de>>(
        self,
        _: &'static str,
        _: &'static [&'static str],
        _: V,
    ) -> Result<V::Value, Request> {
        Err(Request::Shape)
    }

    fn deserialize_enum<V: Visitor<'de>>(
        self,
        _: &'static str,
        _: &'static [&'static str],
        _: V,
    ) -> Result<V::Value, Request> {
        Err(Request::Shape)
    }

    forward_to_deserialize_any! {
        bool i8 i16 i32 i64 u8 u16 u32 u64 f32 f64 char str string bytes byte_buf unit unit_struct
        identifier ignored_any
    }
}
