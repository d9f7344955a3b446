use std::error::Error;
use std::fmt;
use std::str::FromStr;
use std::sync::Arc;
use std::time::Duration;

use mtaio::__private::provide_verdict;
use mtaio::Retryable;

/// Field names and values, in order.
pub(super) type Fields = Arc<[(Vec<u8>, Vec<u8>)]>;

/// An entry of a stream: an event with its fields.
///
/// # Examples
///
/// ```
/// use mtaio_redis::stream::{Entry, FieldError};
///
/// struct Order {
///     customer: String,
///     cents: u64,
/// }
///
/// impl TryFrom<Entry> for Order {
///     type Error = FieldError;
///
///     fn try_from(entry: Entry) -> Result<Self, FieldError> {
///         Ok(Self { customer: entry.text("customer")?.to_owned(), cents: entry.parse("cents")? })
///     }
/// }
///
/// let order = Order::try_from(Entry::new("5-1", [("customer", "ada"), ("cents", "1200")]))?;
/// assert_eq!((&*order.customer, order.cents), ("ada", 1200));
///
/// let error = Order::try_from(Entry::new("5-2", [("customer", "ada")])).err().unwrap();
/// assert_eq!(error.to_string(), "entry 5-2 has no field `cents`");
/// # Ok::<(), FieldError>(())
/// ```
#[derive(Clone, PartialEq, Eq)]
pub struct Entry {
    pub(super) id: Arc<str>,
    pub(super) attempt: u32,
    pub(super) fields: Fields,
}

/// A missing or invalid field of an [`Entry`]. Retrying won't help, so have the pipeline
/// [skip](mtaio::pipeline::Builder::skip) the entry.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum FieldError {
    /// The entry has no such field.
    Missing {
        /// The id of the entry.
        entry: Arc<str>,
        /// The name of the field.
        field: Box<str>,
    },
    /// The value is not of the expected type.
    Invalid {
        /// The id of the entry.
        entry: Arc<str>,
        /// The name of the field.
        field: Box<str>,
        /// The beginning of the value.
        value: Box<str>,
        /// What is wrong with it.
        reason: Box<str>,
    },
}

impl fmt::Display for FieldError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Missing { entry, field } => write!(f, "entry {entry} has no field `{field}`"),
            Self::Invalid { entry, field, value, reason } => {
                write!(f, "invalid field `{field}` of entry {entry}: {value:?}: {reason}")
            }
        }
    }
}

impl Error for FieldError {
    fn source(&self) -> Option<&(dyn Error + 'static)> {
        provide_verdict(self, None)
    }
}

impl Retryable for FieldError {
    fn is_retryable(&self) -> bool {
        false
    }

    fn retry_after(&self) -> Option<Duration> {
        None
    }
}

impl Entry {
    /// Creates an entry for testing a pipeline.
    pub fn new<N: Into<Vec<u8>>, V: Into<Vec<u8>>>(
        id: &str,
        fields: impl IntoIterator<Item = (N, V)>,
    ) -> Self {
        let fields = fields.into_iter().map(|(name, value)| (name.into(), value.into()));
        Self { id: id.into(), attempt: 1, fields: fields.collect() }
    }

    /// Returns the id, such as `1766304000000-0`: a Unix time in milliseconds and a sequence number. It is the same
    /// in every attempt.
    pub fn id(&self) -> &str {
        &self.id
    }

    /// Returns an idempotency key for this entry: its [id](Self::id), or for a [dead
    /// letter](super::Consumer::dead_letters), the id of the original entry.
    #[doc(alias = "idempotency key")]
    pub fn original_id(&self) -> &str {
        // A dead letter of a dead letter has both sets of fields, with the original id last.
        let first = self.fields.iter().rev().find(|(name, _)| name == b"dead:id");
        first.and_then(|(_, id)| std::str::from_utf8(id).ok()).unwrap_or(&self.id)
    }

    /// Returns the attempt number, starting at 1. Attempts that end in a crash count too.
    pub const fn attempt(&self) -> u32 {
        self.attempt
    }

    /// Returns the value of a field.
    pub fn get(&self, field: &str) -> Option<&[u8]> {
        let found = self.fields.iter().find(|(name, _)| name == field.as_bytes());
        found.map(|(_, value)| &**value)
    }

    /// Returns the value of a field as text.
    ///
    /// # Errors
    ///
    /// [`FieldError`] if there is no such field, or if it is not UTF-8.
    pub fn text(&self, field: &str) -> Result<&str, FieldError> {
        let value = self.get(field).ok_or_else(|| FieldError::Missing {
            entry: Arc::clone(&self.id),
            field: field.into(),
        })?;
        std::str::from_utf8(value).map_err(|error| self.invalid(field, value, &error))
    }

    /// Parses a field with [`FromStr`].
    ///
    /// # Errors
    ///
    /// [`FieldError`] if there is no such field, or if it can't be parsed.
    pub fn parse<T: FromStr<Err: fmt::Display>>(&self, field: &str) -> Result<T, FieldError> {
        let text = self.text(field)?;
        text.parse().map_err(|error| self.invalid(field, text.as_bytes(), &error))
    }

    /// Returns all fields with their values, in order.
    pub fn fields(&self) -> impl Iterator<Item = (&[u8], &[u8])> {
        self.fields.iter().map(|(name, value)| (&**name, &**value))
    }

    fn invalid(&self, field: &str, value: &[u8], reason: &dyn fmt::Display) -> FieldError {
        let shown = String::from_utf8_lossy(&value[..value.len().min(100)]);
        FieldError::Invalid {
            entry: Arc::clone(&self.id),
            field: field.into(),
            value: shown.into(),
            reason: reason.to_string().into(),
        }
    }
}

/// The fields may be personal data, so they are left out.
impl fmt::Debug for Entry {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Entry")
            .field("id", &self.id)
            .field("attempt", &self.attempt)
            .finish_non_exhaustive()
    }
}
