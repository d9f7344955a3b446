//! Reads and writes settings with serde, from any self-describing format.

mod value;

use std::collections::BTreeMap;
use std::time::Duration;

use serde::de::{Deserializer, Error};

pub(crate) use self::value::{AnyValue, Value};
use super::Refusal;
pub(crate) use super::reading::Part;
use super::reading::{Mistake, record_size};

/// Implements the serde traits for [`Setting`] types. Deserialization starts from the given defaults.
macro_rules! serde_by_setting {
    ($($name:ty = $defaults:expr;)+) => { $(
        /// Deserializes from a self-describing format such as TOML, JSON or YAML. Requires the `serde` feature.
        impl<'de> serde::Deserialize<'de> for $name {
            fn deserialize<D: serde::Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
                $crate::format::data::deserialize($defaults, from)
            }
        }

        /// Writes all settings, including those at their defaults. Requires the `serde` feature.
        impl serde::Serialize for $name {
            fn serialize<S: serde::Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
                serde::Serialize::serialize(&$crate::format::data::Setting::write(self), to)
            }
        }
    )+ };
}
pub(crate) use serde_by_setting;

/// Implements [`Section`] for structs whose fields are all settings.
macro_rules! sections {
    ($(
        $name:ty { $($field:ident),+ } $(requires [$($required:ident),+])?
            $(unlimited [$($unlimited:ident),+])? $(checks $check:path)?;
    )+) => { $(
        impl $crate::format::data::Section for $name {
            $(const REQUIRED: &'static [&'static str] = &[$(stringify!($required)),+];)?
            $(const UNLIMITED: &'static [&'static str] = &[$(stringify!($unlimited)),+];)?

            fn fields(&mut self) -> $crate::format::data::Fields<'_> {
                vec![$((stringify!($field), &mut self.$field)),+]
            }

            $(fn check(&self) -> Result<(), $crate::format::Refusal> {
                $check(self)?;
                Ok(())
            })?
        }
    )+ };
}
pub(crate) use sections;

/// Implements [`Setting`] for scalar types, given a parser and a formatter. The parser's error
/// describes the expected value.
macro_rules! values {
    ($($name:ty: $read:expr, $write:expr;)+) => { $(
        impl $crate::format::data::Setting for $name {
            fn read(&mut self, path: &str, value: Value) -> Result<(), $crate::format::Mistake> {
                $crate::format::data::set(self, $read(&value), path, &value)
            }

            fn write(&self) -> Value {
                $write(self)
            }
        }
    )+ };
}
pub(crate) use values;

pub(crate) fn deserialize<'de, T, D>(setting: T, deserializer: D) -> Result<T, D::Error>
where
    T: Setting,
    D: Deserializer<'de>,
{
    let part = Part::next();
    let value = AnyValue::new(&part).read(deserializer)?;
    understand(&part, setting, value)
}

/// Applies `value`, which was deserialized from `part` of a file, to `setting`. Records any error for the second pass.
pub(crate) fn understand<T, E>(part: &Part, mut setting: T, value: Value) -> Result<T, E>
where
    T: Setting,
    E: Error,
{
    setting.read("", value).map_err(|mistake| {
        let error = E::custom(&mistake.text);
        part.refuse(mistake);
        error
    })?;
    Ok(setting)
}

fn refusal(path: &str, value: &Value, expected: &'static str) -> Mistake {
    Refusal { path: path.to_owned(), value: value.to_string(), expected }.into()
}

/// A single setting, or a section of settings.
pub(crate) trait Setting {
    /// Updates the setting from `value`, or returns an error whose message includes `path`.
    fn read(&mut self, path: &str, value: Value) -> Result<(), Mistake>;

    fn write(&self) -> Value;
}

/// Sets `setting` to the parsed value, or returns an error if parsing failed.
pub(crate) fn set<T>(
    setting: &mut T,
    parsed: Result<T, &'static str>,
    path: &str,
    value: &Value,
) -> Result<(), Mistake> {
    *setting = parsed.map_err(|expected| refusal(path, value, expected))?;
    Ok(())
}

values! {
    bool: |value: &Value| value.parse().ok_or("true or false"), |flag: &bool| Value::Flag(*flag);
    f64: |value: &Value| value.parse().ok_or("a number"), |number: &f64| Value::Number(*number);
    u32: Value::count, |number: &u32| Value::Number(f64::from(*number));
    usize: Value::count, |number: &usize| Value::Number(*number as f64);
    String: |value: &Value| value.text().map(str::to_owned).ok_or("text"),
        |text: &String| Value::Text(text.clone());
    u64: Value::size, |number: &u64| Value::Number(*number as f64);
    Duration: Value::time, |time: &Duration| Value::Text(format!("{time:?}"));
}

impl<T: Setting + Default> Setting for Option<T> {
    fn read(&mut self, path: &str, value: Value) -> Result<(), Mistake> {
        *self = None;
        match value {
            // `null` is rejected as ambiguous: it could mean either the defaults or `None`.
            Value::Null => self.insert(T::default()).read(path, Value::Other("null")),
            value if value.parse() == Some(false) => Ok(()),
            value => self.insert(T::default()).read(path, value),
        }
    }

    fn write(&self) -> Value {
        self.as_ref().map_or(Value::Flag(false), T::write)
    }
}

/// Settings keyed by a user-chosen name.
impl<T: Setting + Default> Setting for BTreeMap<String, T> {
    fn read(&mut self, path: &str, value: Value) -> Result<(), Mistake> {
        let by_name = |value| refusal(path, &value, "a table of settings by name");
        let entries = value.into_table().map_err(by_name)?;
        for (name, value) in entries {
            let mut setting = T::default();
            setting.read(&join(path, &name), value)?;
            self.insert(name, setting);
        }
        Ok(())
    }

    fn write(&self) -> Value {
        Value::Table(self.iter().map(|(name, setting)| (name.clone(), setting.write())).collect())
    }
}

pub(crate) type Fields<'a> = Vec<(&'static str, &'a mut dyn Setting)>;

/// A struct of settings.
pub(crate) trait Section: Clone {
    /// The settings without a default.
    const REQUIRED: &'static [&'static str] = &[];

    /// The integer fields that accept `"unlimited"` as an alias for [`u32::MAX`].
    const UNLIMITED: &'static [&'static str] = &[];

    fn fields(&mut self) -> Fields<'_>;

    /// Rejects values that are out of range, or that contradict each other.
    fn check(&self) -> Result<(), Refusal> {
        Ok(())
    }
}

impl<S: Section> Setting for S {
    fn read(&mut self, path: &str, value: Value) -> Result<(), Mistake> {
        let of_settings = |value| refusal(path, &value, "a table of settings, or false");
        let entries = value.into_table().map_err(of_settings)?;
        let mut missing = S::REQUIRED.to_vec();
        let mut fields = self.fields();
        for (name, value) in entries {
            let path = join(path, &name);
            missing.retain(|required| *required != name);
            if value.is_size_with_unit() {
                record_size(&path);
            }
            let is_unlimited = S::UNLIMITED.contains(&&*name) && value.text() == Some(UNLIMITED);
            match fields.iter_mut().find(|(known, _)| *known == name) {
                Some((_, setting)) if is_unlimited => {
                    setting.read(&path, Value::Number(f64::from(u32::MAX)))?;
                }
                Some((_, setting)) => setting.read(&path, value)?,
                None => {
                    let known: Vec<&str> = fields.iter().map(|(known, _)| *known).collect();
                    let known = known.join(", ");
                    let text = format!("unknown `{path}`: {value}, expected one of {known}");
                    return Err(Mistake::new(path, text));
                }
            }
        }
        if let Some(name) = missing.first() {
            let path = join(path, name);
            let text = format!("missing `{path}`, which has no default");
            return Err(Mistake::new(path, text));
        }
        let refused = |refusal: Refusal| Refusal { path: join(path, &refusal.path), ..refusal };
        self.check().map_err(|refusal| refused(refusal).into())
    }

    fn write(&self) -> Value {
        let mut copy = self.clone();
        let write = |(name, setting): (&str, &mut dyn Setting)| {
            let value = match setting.write() {
                Value::Number(number)
                    if S::UNLIMITED.contains(&name) && number == f64::from(u32::MAX) =>
                {
                    Value::Text(UNLIMITED.to_owned())
                }
                value => value,
            };
            (name.to_owned(), value)
        };
        Value::Table(copy.fields().into_iter().map(write).collect())
    }
}

/// The keyword for an unlimited count, such as a number of attempts.
const UNLIMITED: &str = "unlimited";

pub(crate) fn join(path: &str, name: &str) -> String {
    if path.is_empty() { name.to_owned() } else { format!("{path}.{name}") }
}
