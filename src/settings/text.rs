use std::fmt;
use std::str::FromStr;
use std::time::Duration;

use crate::config::ConfigError;
#[cfg(feature = "serde")]
use crate::format::data::{Value, serde_by_setting, values};
use crate::format::{BYTES, TIME, parse_bytes, parse_duration};

/// A duration that is written with its unit: `250ms`, `1m 30s`. Use it in your own settings.
///
/// # Examples
///
/// ```
/// use std::time::Duration;
/// use mtaio::settings::HumanDuration;
///
/// let pause: HumanDuration = "1m 30s".parse()?;
/// assert_eq!(pause, HumanDuration(Duration::from_secs(90)));
/// assert_eq!(pause.to_string(), "90s");
/// # Ok::<(), mtaio::ConfigError>(())
/// ```
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[doc(alias = "humantime")]
pub struct HumanDuration(pub Duration);

/// Reads numbers with the units `ns`, `us`, `ms`, `s`, `m`, `h` and `d`, or with names such as `sec`
/// and `minutes`, in any case.
impl FromStr for HumanDuration {
    type Err = ConfigError;

    fn from_str(text: &str) -> Result<Self, ConfigError> {
        let refuse = || ConfigError::new("duration", format!("{text:?}"), TIME);
        parse_duration(text).map(Self).ok_or_else(refuse)
    }
}

impl fmt::Display for HumanDuration {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?}", self.0)
    }
}

/// A number of bytes that is written with its unit: `64 MiB`. Like [`HumanDuration`], it is meant for your own
/// settings.
///
/// # Examples
///
/// ```
/// use mtaio::settings::ByteSize;
///
/// let max_upload: ByteSize = "64 MiB".parse()?;
/// assert_eq!(max_upload, ByteSize(64 * 1024 * 1024));
/// assert_eq!(max_upload.to_string(), "64 MiB");
/// # Ok::<(), mtaio::ConfigError>(())
/// ```
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ByteSize(pub u64);

/// Reads a number with the unit `B`, `KiB`, `MiB`, `GiB`, `TiB`, `kB`, `MB`, `GB`, `TB` or none.
/// A number of single bytes must be whole.
impl FromStr for ByteSize {
    type Err = ConfigError;

    fn from_str(text: &str) -> Result<Self, ConfigError> {
        let refuse = |expected| ConfigError::new("size", format!("{text:?}"), expected);
        parse_bytes(text).map(Self).map_err(refuse)
    }
}

impl fmt::Display for ByteSize {
    /// Uses the largest unit that divides the size evenly.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let is_whole = |(_, unit): &(&str, u64)| self.0 >= *unit && self.0.is_multiple_of(*unit);
        let (name, unit) = BYTES.into_iter().find(is_whole).unwrap_or(("B", 1));
        write!(f, "{} {name}", self.0 / unit)
    }
}

#[cfg(feature = "serde")]
serde_by_setting! {
    HumanDuration = HumanDuration::default();
    ByteSize = ByteSize::default();
}

#[cfg(feature = "serde")]
values! {
    HumanDuration: |value: &Value| value.time().map(HumanDuration),
        |time: &HumanDuration| Value::Text(time.to_string());
    ByteSize: |value: &Value| value.size().map(ByteSize),
        |size: &ByteSize| Value::Text(size.to_string());
}
