use std::sync::Arc;

use super::consumer::Consumer;
use super::entry::Entry;
use super::error::StreamError;
use super::id::Id;

/// An entry that failed and won't be tried again, with its last error. Returned by
/// [`Consumer::dead`].
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct DeadLetter {
    /// The id of the dead letter, for [`Consumer::retry`] and [`Consumer::remove`].
    pub id: String,
    /// The entry, with its original id and last attempt number.
    pub entry: Entry,
    /// The last error.
    pub error: String,
}

/// The page size of [`Consumer::retry_all`].
const PAGE: usize = 100;

/// Dead letters.
impl Consumer {
    /// Returns up to `max` of the group's dead letters, oldest first. To get the next page, pass the last
    /// [`id`](DeadLetter::id) as `after`.
    ///
    /// A page holds at most 500 letters, or fewer if they are large, so continue until a page is empty. Fields above
    /// the client's size limit are omitted.
    ///
    /// # Errors
    ///
    /// [`StreamError`] if the server is unreachable or rejects the call.
    ///
    /// # Cancel safety
    ///
    /// Dropping the future loses nothing.
    #[doc(alias = "dead letter queue")]
    pub async fn dead(
        &self,
        after: Option<&str>,
        max: usize,
    ) -> Result<Vec<DeadLetter>, StreamError> {
        let letters = self.group().letters(after, max).await?;
        Ok(letters.into_iter().map(|(id, fields)| DeadLetter::new(id, fields)).collect())
    }

    /// Requeues a dead letter for this group only, starting again at attempt 1. Returns `false` if the letter doesn't
    /// exist or its entry was trimmed.
    ///
    /// With [`delete_finished`](super::ConsumerBuilder::delete_finished), the entry is published again, so build this
    /// consumer with the same settings as the workers.
    ///
    /// # Errors
    ///
    /// [`StreamError`] if the server is unreachable or rejects the call.
    ///
    /// # Cancel safety
    ///
    /// If the future is dropped, the letter may or may not have been requeued.
    #[doc(alias = "redrive")]
    #[doc(alias = "requeue")]
    pub async fn retry(&self, id: &str) -> Result<bool, StreamError> {
        Ok(self.group().retry(id).await?)
    }

    /// Requeues all current dead letters, oldest first, and returns how many it requeued.
    ///
    /// # Errors
    ///
    /// [`StreamError`] if the server is unreachable or rejects the call. Some letters may already have been requeued.
    ///
    /// # Cancel safety
    ///
    /// If the future is dropped, some letters may have been requeued.
    pub async fn retry_all(&self) -> Result<usize, StreamError> {
        // Stop at the current last dead letter, because entries that fail again in the meantime are appended after it.
        let (last, mut count) = (self.group().last_letter().await?, 0);
        let mut after: Option<String> = None;
        loop {
            let letters = self.group().letters(after.as_deref(), PAGE).await?;
            for (id, _) in &letters {
                if Id::parse(id) > last {
                    return Ok(count);
                }
                count += usize::from(self.retry(id).await?);
            }
            let Some((id, _)) = letters.into_iter().next_back() else { return Ok(count) };
            after = Some(id);
        }
    }

    /// Removes a dead letter. Returns `false` if there is none with this id.
    ///
    /// # Errors
    ///
    /// [`StreamError`] if the server is unreachable or rejects the call.
    ///
    /// # Cancel safety
    ///
    /// If the future is dropped, the letter may or may not have been removed.
    pub async fn remove(&self, id: &str) -> Result<bool, StreamError> {
        Ok(self.group().remove_letter(id).await?)
    }
}

impl DeadLetter {
    fn new(id: String, mut fields: Vec<(Vec<u8>, Vec<u8>)>) -> Self {
        let mut note = |name: &str| {
            let at = fields.iter().position(|(field, _)| field == name.as_bytes());
            let value = at.map(|at| fields.remove(at).1).unwrap_or_default();
            String::from_utf8_lossy(&value).into_owned()
        };
        let [entry, error, attempt] = ["dead:id", "dead:error", "dead:attempts"].map(&mut note);
        let attempt = attempt.parse().unwrap_or_default();
        Self { id, entry: Entry { id: Arc::from(entry), attempt, fields: fields.into() }, error }
    }
}
