//! The labels of a series, following Prometheus' data model.

use std::collections::HashMap;
use std::fmt::{self, Write};
use std::sync::Arc;

use mtaio_runtime::__private::RandomKeys;

use crate::config::ConfigError;

/// The labels of one time series: names and values, sorted by name.
///
/// A value may be any text. Clones share their memory. Labels are displayed as in Prometheus:
/// `{method="GET",route="/users"}`.
///
/// # Examples
///
/// ```
/// use mtaio::monitor::Labels;
///
/// let labels = Labels::new(&[("status", "200"), ("method", "GET")])?;
/// assert_eq!(labels.get("status"), Some("200"));
/// assert_eq!(labels.to_string(), r#"{method="GET",status="200"}"#);
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[doc(alias = "tags")]
#[derive(Clone, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Labels(Option<Arc<[Pair]>>);

/// A value for each series, where their order doesn't matter. It compiles faster than a B-tree.
pub(crate) type ByLabels<T> = HashMap<Labels, T, RandomKeys>;

pub(crate) type Pair = (Arc<str>, Box<str>);

impl Labels {
    /// No labels.
    pub const NONE: Self = Self(None);

    /// Creates labels from names and values, in any order.
    ///
    /// # Errors
    ///
    /// [`ConfigError`] if a name is invalid or occurs twice. A name consists of letters, digits and
    /// underscores, and begins with neither a digit nor two underscores.
    pub fn new(pairs: &[(&str, &str)]) -> Result<Self, ConfigError> {
        check_labels(pairs.iter().map(|(name, _)| *name))?;
        Ok(Self::of(pairs.iter().map(|&(name, value)| (name.into(), value.into()))))
    }

    /// Creates labels from valid names, each of which occurs once.
    pub(crate) fn of(pairs: impl IntoIterator<Item = Pair>) -> Self {
        let mut pairs: Vec<Pair> = pairs.into_iter().collect();
        pairs.sort_unstable();
        Self((!pairs.is_empty()).then(|| pairs.into()))
    }

    /// Returns the value of a label.
    pub fn get(&self, name: &str) -> Option<&str> {
        self.iter().find(|(known, _)| *known == name).map(|(_, value)| value)
    }

    /// Iterates over names and values, sorted by name.
    pub fn iter(&self) -> impl ExactSizeIterator<Item = (&str, &str)> {
        self.pairs().iter().map(|(name, value)| (&**name, &**value))
    }

    /// Returns the number of labels.
    pub fn len(&self) -> usize {
        self.pairs().len()
    }

    /// Returns whether there are no labels.
    pub const fn is_empty(&self) -> bool {
        self.0.is_none()
    }

    pub(crate) fn pairs(&self) -> &[Pair] {
        self.0.as_deref().unwrap_or_default()
    }

    /// Writes the labels as they are displayed. A scrape calls this directly, which is several
    /// times faster than formatting them.
    pub(super) fn write(&self, out: &mut impl Write) -> fmt::Result {
        for (index, (name, value)) in self.iter().enumerate() {
            out.write_char(if index == 0 { '{' } else { ',' })?;
            out.write_str(name)?;
            out.write_str("=\"")?;
            Escaped { text: value, with_quotes: true }.write(out)?;
            out.write_char('"')?;
        }
        if self.is_empty() { Ok(()) } else { out.write_char('}') }
    }
}

impl fmt::Display for Labels {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.write(f)
    }
}

impl fmt::Debug for Labels {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_map().entries(self.iter()).finish()
    }
}

/// Escapes a label value or help text for Prometheus' text format.
pub(crate) struct Escaped<'a> {
    pub(crate) text: &'a str,
    pub(crate) with_quotes: bool,
}

impl Escaped<'_> {
    fn write(&self, out: &mut impl Write) -> fmt::Result {
        let mut written = 0;
        for (index, byte) in self.text.bytes().enumerate() {
            let escape = match byte {
                b'\\' => r"\\",
                b'\n' => r"\n",
                b'"' if self.with_quotes => "\\\"",
                _ => continue,
            };
            out.write_str(&self.text[written..index])?;
            out.write_str(escape)?;
            written = index + 1;
        }
        out.write_str(&self.text[written..])
    }
}

impl fmt::Display for Escaped<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.write(f)
    }
}

/// The label of the overflow series, which aggregate all series beyond a family's limit.
pub(crate) const OVERFLOW: &str = "overflow";

pub(crate) fn check_labels<'a>(
    names: impl Iterator<Item = &'a str> + Clone,
) -> Result<(), ConfigError> {
    for (index, name) in names.clone().enumerate() {
        let allowed = if !is_name(name, |byte| byte == b'_') || name.starts_with("__") {
            "letters, digits and underscores, no digit and no two underscores first"
        } else if ["le", "quantile", OVERFLOW].contains(&name) {
            "other names than `le`, `quantile` and `overflow`, which exports use"
        } else if names.clone().take(index).any(|earlier| earlier == name) {
            let value = format!("{name:?} and {name:?}");
            return Err(ConfigError::new("labels", value, "each name once"));
        } else {
            continue;
        };
        return Err(ConfigError::new("labels", format!("{name:?}"), allowed));
    }
    Ok(())
}

pub(super) fn is_name(name: &str, is_special: impl Fn(u8) -> bool) -> bool {
    let is_first = |byte: u8| byte.is_ascii_alphabetic() || is_special(byte);
    name.bytes().next().is_some_and(is_first)
        && name.bytes().all(|byte| is_first(byte) || byte.is_ascii_digit())
}
