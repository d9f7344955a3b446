//! Reads the sections of [`ServiceSettings`], and passes everything else on to the user's type.

use std::collections::BTreeSet;
use std::fmt;
use std::iter::empty;
use std::marker::PhantomData;

use serde::de::value::{MapAccessDeserializer, MapDeserializer};
use serde::de::{
    Deserialize, DeserializeSeed, Deserializer, Error, IntoDeserializer, MapAccess, Visitor,
};

use super::{ServiceSettings, WithRest};
use crate::format::data::{AnyValue, Part, Section, Value, understand};

/// Deserializes from a self-describing format such as TOML, JSON or YAML. Requires the `serde` feature.
impl<'de, T: Deserialize<'de>> Deserialize<'de> for WithRest<T> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_any(File(PhantomData))
    }
}

struct File<T>(PhantomData<T>);

impl<'de, T: Deserialize<'de>> Visitor<'de> for File<T> {
    type Value = WithRest<T>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a table of settings")
    }

    /// Some YAML parsers report an empty file as `None`.
    fn visit_none<E: Error>(self) -> Result<WithRest<T>, E> {
        self.visit_unit()
    }

    /// An empty YAML file.
    fn visit_unit<E: Error>(self) -> Result<WithRest<T>, E> {
        self.visit_map(MapDeserializer::new(empty::<(String, String)>()))
    }

    fn visit_map<A: MapAccess<'de>>(self, map: A) -> Result<WithRest<T>, A::Error> {
        let part = Part::next();
        let mut sections = Vec::new();
        let names = ServiceSettings::default().fields().iter().map(|(name, _)| *name).collect();
        let own = Own {
            map,
            names,
            value: AnyValue::new(&part),
            seen: BTreeSet::new(),
            sections: &mut sections,
        };
        let rest = T::deserialize(MapAccessDeserializer::new(own))?;
        let service = understand(&part, ServiceSettings::default(), Value::Table(sections))?;
        Ok(WithRest { service, rest })
    }
}

/// Yields the user's own entries, and diverts mtaio's entries to `sections`.
struct Own<'a, A> {
    map: A,
    names: Vec<&'static str>,
    value: AnyValue<'a>,
    seen: BTreeSet<String>,
    sections: &'a mut Vec<(String, Value)>,
}

impl<'de, A: MapAccess<'de>> MapAccess<'de> for Own<'_, A> {
    type Error = A::Error;

    fn next_key_seed<K: DeserializeSeed<'de>>(
        &mut self,
        seed: K,
    ) -> Result<Option<K::Value>, A::Error> {
        while let Some(name) = self.map.next_key::<String>()? {
            if !self.names.contains(&&*name) {
                return seed.deserialize(name.into_deserializer()).map(Some);
            }
            self.value.check_first(&mut self.seen, &name)?;
            let section = self.map.next_value_seed(self.value.at(&name))?;
            self.sections.push((name, section));
        }
        Ok(None)
    }

    fn next_value_seed<V: DeserializeSeed<'de>>(&mut self, seed: V) -> Result<V::Value, A::Error> {
        self.map.next_value_seed(seed)
    }
}
