use std::error::Error;
use std::fmt;
use std::sync::Arc;

use crate::retryable::Retryable;
use crate::retryable::verdict::{Reason, provide_verdict};

/// The message of a call's error. It is a copy, so it holds no user code, and no `GiveUp` that
/// would also stop the retries of whoever flushes.
pub(super) type Cause = Arc<dyn Error + Send + Sync>;

/// A [`BatchWriter`](super::BatchWriter)'s flush or shutdown ended with unwritten items.
///
/// If items were discarded, its [source](Error::source) has the message of the error that caused
/// the last discard. Otherwise, it has the message of the failure that delays the pending items,
/// if any. To get the error itself, use [`on_discard`](super::BatchWriterBuilder::on_discard).
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct FlushError {
    /// The number of the flush's items that were still pending when its time ran out. The writer
    /// keeps trying to write them. It is zero after a shutdown, unless a call blocks its thread.
    pub pending: usize,
    /// The number of items that were put and then discarded, since the writer was built. It leaves
    /// out the items of [`write`](super::BatchWriter::write), whose callers get their own errors.
    pub discarded: u64,
    cause: Option<Cause>,
}

impl FlushError {
    pub(super) const fn new(pending: usize, discarded: u64, cause: Option<Cause>) -> Self {
        Self { pending, discarded, cause }
    }
}

impl fmt::Display for FlushError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { pending, discarded, .. } = self;
        write!(f, "not all items were written: {discarded} discarded, {pending} still pending")
    }
}

impl Error for FlushError {
    fn source(&self) -> Option<&(dyn Error + 'static)> {
        let reason = (self.discarded == 0).then_some(Reason::Timeout);
        let cause = self.cause.as_deref().map(|cause| cause as _);
        Reason::provide(reason, provide_verdict(self, cause))
    }
}

crate::error::into_error!(FlushError);

impl Retryable for FlushError {
    /// True if no item was discarded, so that another flush may find all of them written.
    fn is_retryable(&self) -> bool {
        self.discarded == 0
    }
}

/// A [`BatchWriter::write`](super::BatchWriter::write) didn't confirm that its item is stored.
///
/// | The error | The item |
/// | --- | --- |
/// | [`is_invalid`](Self::is_invalid) | was refused by the sink, and is discarded |
/// | any other that [`was_sent`](Self::was_sent) | may be stored, now or by a later retry |
/// | any other | isn't stored, and never will be |
///
/// Its [source](Error::source) has the message of the sink's last error, if there is one.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct WriteError {
    loss: Loss,
    was_sent: bool,
    cause: Option<Cause>,
}

/// Why an item isn't written.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Loss {
    /// The sink has refused it alone.
    Invalid,
    /// The sink has refused it alone, but in place of a backoff, so the sink may be broken.
    Unconfirmed,
    /// A call with only this item has panicked.
    Panicked,
    /// Its caller or the writer can't wait for it any longer.
    OutOfTime,
    /// The writer has shut down.
    Stopped,
}

impl WriteError {
    pub(super) const CLOSED: Self = Self { loss: Loss::Stopped, was_sent: false, cause: None };

    /// Returns whether the sink has refused a call with only this item, with an error for which
    /// [`is_invalid`](super::BatchWriterBuilder::build) returned `true`.
    ///
    /// It is `false` if the writer was backing off after several such items, and sent this one
    /// early because the write had used half of its time. The sink may be broken, so retry it.
    pub fn is_invalid(&self) -> bool {
        self.loss == Loss::Invalid
    }

    /// Returns `false` if the item was never passed to the write function, and never will be.
    ///
    /// An item that was sent may be stored, now or by a later retry, unless it is
    /// [invalid](Self::is_invalid).
    pub const fn was_sent(&self) -> bool {
        self.was_sent
    }

    pub(super) const fn timed_out(was_sent: bool, cause: Option<Cause>) -> Self {
        Self { loss: Loss::OutOfTime, was_sent, cause }
    }

    pub(super) fn lost(loss: Loss, was_sent: bool, cause: &Cause) -> Self {
        Self { loss, was_sent, cause: Some(Arc::clone(cause)) }
    }
}

impl fmt::Display for WriteError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let reason = match self.loss {
            Loss::Invalid => return f.write_str("the sink refused the item as invalid"),
            Loss::Unconfirmed => "the sink has refused several items in a row",
            Loss::Panicked => "the sink panicked",
            Loss::OutOfTime => "the write timed out",
            Loss::Stopped => "the batch writer has shut down",
        };
        let state = if self.was_sent { "may have been stored" } else { "was not sent" };
        write!(f, "{reason}, and the item {state}")
    }
}

impl Error for WriteError {
    fn source(&self) -> Option<&(dyn Error + 'static)> {
        let reason = (self.loss == Loss::OutOfTime).then_some(Reason::Timeout);
        let cause = self.cause.as_deref().map(|cause| cause as _);
        Reason::provide(reason, provide_verdict(self, cause))
    }
}

crate::error::into_error!(WriteError);

impl Retryable for WriteError {
    /// True if the time ran out, or if the sink refused the item while it may have been broken. If
    /// the item [was sent](Self::was_sent), a retry can store a copy.
    fn is_retryable(&self) -> bool {
        matches!(self.loss, Loss::OutOfTime | Loss::Unconfirmed)
    }
}

/// Why the items that remain at the end of a shutdown are discarded.
#[derive(Debug)]
pub(super) struct Stopped(pub(super) Option<Cause>);

impl Stopped {
    /// Returns the sink's last error, or else this one.
    pub(super) fn into_cause(self) -> Cause {
        self.0.unwrap_or_else(|| Arc::new(Self(None)))
    }
}

impl fmt::Display for Stopped {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("the batch writer stopped before it could write the items")
    }
}

impl Error for Stopped {
    fn source(&self) -> Option<&(dyn Error + 'static)> {
        self.0.as_deref().map(|cause| cause as _)
    }
}
