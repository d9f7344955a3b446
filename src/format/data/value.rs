use std::collections::BTreeSet;
use std::fmt;
use std::str::FromStr;
use std::time::Duration;

use serde::de::{DeserializeSeed, Deserializer, Error, IgnoredAny, MapAccess, SeqAccess, Visitor};
use serde::ser::{Serialize, Serializer};

use super::join;
use crate::causes::short_name;
use crate::format::reading::Part;
use crate::format::{SIZE, TIME, parse_bytes, parse_duration};

/// A value in a file.
#[derive(Debug)]
pub(crate) enum Value {
    Flag(bool),
    Number(f64),
    /// A number from 1 to 999 with a decimal point. It isn't a count, because the format reads
    /// `10.000` as 10.0.
    Decimal(f64),
    Text(String),
    Table(Vec<(String, Self)>),
    /// A null value, which is how YAML represents an empty section.
    Null,
    /// A type of value that no setting accepts, with a name for error messages.
    Other(&'static str),
}

impl fmt::Display for Value {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Flag(flag) => write!(f, "{flag}"),
            Self::Number(number) => write!(f, "{number}"),
            Self::Decimal(number) => write!(f, "{number:?}"),
            Self::Text(text) => write!(f, "{text:?}"),
            Self::Table(_) => f.write_str("a table"),
            Self::Null => f.write_str("null"),
            Self::Other(kind) => f.write_str(kind),
        }
    }
}

/// Deserializes any value. On the second pass over a file, it fails at the path where the first pass found an error.
#[derive(Clone)]
pub(crate) struct AnyValue<'a> {
    path: String,
    part: &'a Part,
}

impl<'a> AnyValue<'a> {
    pub(crate) const fn new(part: &'a Part) -> Self {
        Self { path: String::new(), part }
    }

    /// Returns a reader for the field `name` of this value.
    pub(crate) fn at(&self, name: &str) -> Self {
        Self { path: join(&self.path, name), part: self.part }
    }

    /// Adds `name` to `seen`, and rejects a duplicate, since JSON and YAML parsers don't.
    pub(crate) fn check_first<E: Error>(
        &self,
        seen: &mut BTreeSet<String>,
        name: &str,
    ) -> Result<(), E> {
        if seen.insert(name.to_owned()) {
            return Ok(());
        }
        let path = short_name(join(&self.path, name));
        Err(E::custom(format_args!("invalid `{path}`: set twice, expected once")))
    }

    /// Returns the value, or the error that the first pass found for it. At this point the deserializer still knows the
    /// line number.
    fn take<E: Error>(&self, value: Value) -> Result<Value, E> {
        match self.part.mistake_at(&self.path) {
            Some(text) => Err(E::custom(text)),
            None => Ok(value),
        }
    }

    pub(crate) fn read<'de, D: Deserializer<'de>>(self, from: D) -> Result<Value, D::Error> {
        DeserializeSeed::deserialize(self, from)
    }
}

impl<'de> DeserializeSeed<'de> for AnyValue<'_> {
    type Value = Value;

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<Value, D::Error> {
        deserializer.deserialize_any(self)
    }
}

impl<'de> Visitor<'de> for AnyValue<'_> {
    type Value = Value;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a setting")
    }

    fn visit_bool<E: Error>(self, flag: bool) -> Result<Value, E> {
        self.take(Value::Flag(flag))
    }

    fn visit_i64<E: Error>(self, number: i64) -> Result<Value, E> {
        self.take(Value::Number(number as f64))
    }

    fn visit_u64<E: Error>(self, number: u64) -> Result<Value, E> {
        self.take(Value::Number(number as f64))
    }

    fn visit_f64<E: Error>(self, number: f64) -> Result<Value, E> {
        let may_be_grouped = (1.0..1_000.0).contains(&number);
        self.take(if may_be_grouped { Value::Decimal(number) } else { Value::Number(number) })
    }

    fn visit_str<E: Error>(self, text: &str) -> Result<Value, E> {
        self.take(Value::Text(text.to_owned()))
    }

    fn visit_unit<E: Error>(self) -> Result<Value, E> {
        self.take(Value::Null)
    }

    fn visit_none<E: Error>(self) -> Result<Value, E> {
        self.take(Value::Null)
    }

    fn visit_some<D: Deserializer<'de>>(self, deserializer: D) -> Result<Value, D::Error> {
        deserializer.deserialize_any(self)
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut list: A) -> Result<Value, A::Error> {
        while list.next_element::<IgnoredAny>()?.is_some() {}
        self.take(Value::Other("a list"))
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Value, A::Error> {
        let mut entries: Vec<(String, Value)> = Vec::new();
        let mut seen = BTreeSet::new();
        while let Some(name) = map.next_key::<String>()? {
            self.check_first(&mut seen, &name)?;
            let value = map.next_value_seed(self.at(&name))?;
            entries.push((name, value));
        }
        // An invalid default doesn't appear in the file, so report it at the enclosing table.
        match self.part.mistake_below(&self.path) {
            Some(text) => Err(A::Error::custom(text)),
            None => self.take(Value::Table(entries)),
        }
    }
}

impl Serialize for Value {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match self {
            Self::Flag(flag) => serializer.serialize_bool(*flag),
            Self::Number(number) if number.fract() == 0.0 && *number >= 0.0 => {
                serializer.serialize_u64(*number as u64)
            }
            Self::Number(number) | Self::Decimal(number) => serializer.serialize_f64(*number),
            Self::Text(text) => serializer.serialize_str(text),
            Self::Null => serializer.serialize_unit(),
            Self::Other(kind) => serializer.serialize_str(kind),
            Self::Table(entries) => {
                serializer.collect_map(entries.iter().map(|(name, value)| (name, value)))
            }
        }
    }
}

impl Value {
    /// Returns the entries of a table. Any other value is returned as the error.
    pub(super) fn into_table(self) -> Result<Vec<(String, Self)>, Self> {
        match self {
            Self::Table(entries) => Ok(entries),
            Self::Null => Ok(Vec::new()),
            other => Err(other),
        }
    }

    pub(crate) fn text(&self) -> Option<&str> {
        if let Self::Text(text) = self { Some(text) } else { None }
    }

    /// Parses a flag or a number, which may be given as a string, as in an environment variable.
    pub(crate) fn parse<T: FromStr>(&self) -> Option<T> {
        self.text().map_or_else(|| self.to_string().parse(), str::parse).ok()
    }

    pub(super) fn count<T: FromStr>(&self) -> Result<T, &'static str> {
        self.parse().ok_or_else(|| {
            if self.to_string().contains(['.', ',']) {
                "a whole number without a decimal point or thousands separator"
            } else {
                "a whole number"
            }
        })
    }

    pub(crate) fn size(&self) -> Result<u64, &'static str> {
        match self {
            Self::Text(text) => parse_bytes(text),
            Self::Number(_) | Self::Decimal(_) => parse_bytes(&self.to_string()),
            _ => Err(SIZE),
        }
    }

    /// Whether this is a string such as `64 MiB`.
    pub(super) fn is_size_with_unit(&self) -> bool {
        let has_unit = |text: &&str| text.ends_with(char::is_alphabetic);
        self.text().filter(has_unit).is_some_and(|text| parse_bytes(text).is_ok())
    }

    pub(crate) fn time(&self) -> Result<Duration, &'static str> {
        self.text().and_then(parse_duration).ok_or(TIME)
    }
}
