//! How a stage invokes its error handling, including a dead-letter sink that can fail.

use super::on_error::{Fail, Letter, Skip, Tolerate};
use crate::callback::Callback;
use crate::contain::Contained;
use crate::pipeline::error::Fault;
use crate::pipeline::flow::context::{Place, RunContext};
use crate::pipeline::flow::counts::End;
use crate::pipeline::flow::dispose::dispose;
use crate::pipeline::flow::ticket::Ticket;

/// Invalid items are passed to a fallible function, with their errors. See
/// [`Builder::try_dead_letter`](crate::pipeline::Builder::try_dead_letter).
#[derive(Clone, Copy, Debug)]
pub struct TryDeadLetter<F, IsInvalid> {
    pub(crate) sink: F,
    /// The failures that become dead letters.
    pub(crate) invalid: Skip<IsInvalid>,
}

/// The error handling of a stage: [`Fail`], [`Skip`] or [`TryDeadLetter`]. The handling itself can
/// fail with the pipeline's error type `E`.
#[allow(unnameable_types, reason = "internal: users only rely on its implementations")]
pub trait Recover<In, Err, E>: Send + Sync {
    /// What is kept of an item while the stage works on it.
    type Saved: Send;

    /// Whether `save` does anything.
    const SAVES: bool;

    /// Saves whatever is needed to handle a failure of this item.
    fn save(&self, item: &In) -> Option<Self::Saved>;

    /// Handles a failure. `saved` is `None` if `save` panicked.
    fn recover(
        &self,
        saved: Option<Self::Saved>,
        fault: Fault<Err>,
    ) -> impl Future<Output = Recovery<Err, E>> + Send;
}

/// What became of a failed item.
#[allow(unnameable_types, reason = "internal: it only appears in sealed traits")]
pub enum Recovery<Err, E> {
    Failed(Fault<Err>),
    Skipped(Fault<Err>),
    DeadLettered,
    SinkFailed(E),
}

impl<Err: Into<E>, E> Recovery<Err, E> {
    /// Records the item's outcome.
    pub(crate) fn record(self, context: &RunContext<E>, ticket: Ticket<'_>, at: Place, name: &str) {
        let (end, fault) = match self {
            Self::Failed(fault) => (End::Failed, Some(fault)),
            Self::Skipped(fault) => (End::Skipped, Some(fault)),
            Self::DeadLettered => (End::DeadLettered, None),
            Self::SinkFailed(error) => {
                return context.fail_item(ticket, at, Fault::Error(error).of(name));
            }
        };
        context.end_item(ticket, at, end, name, fault);
    }
}

impl<In, Err: Send, E> Recover<In, Err, E> for Fail {
    type Saved = ();

    const SAVES: bool = false;

    fn save(&self, _item: &In) -> Option<()> {
        None
    }

    async fn recover(&self, _saved: Option<()>, fault: Fault<Err>) -> Recovery<Err, E> {
        Recovery::Failed(fault)
    }
}

impl<In, Err: Send, E, IsInvalid> Recover<In, Err, E> for Skip<IsInvalid>
where
    IsInvalid: Fn(&Err) -> bool + Send + Sync,
{
    type Saved = ();

    const SAVES: bool = false;

    fn save(&self, _item: &In) -> Option<()> {
        None
    }

    async fn recover(&self, _saved: Option<()>, fault: Fault<Err>) -> Recovery<Err, E> {
        if self.tolerates(&fault) { Recovery::Skipped(fault) } else { Recovery::Failed(fault) }
    }
}

impl<In, Err, E, F, IsInvalid, SinkErr> Recover<In, Err, E> for TryDeadLetter<F, IsInvalid>
where
    IsInvalid: Fn(&Err) -> bool + Send + Sync,
    F: Callback<Letter<In, Err>, Output = Result<(), SinkErr>, Future: Send> + Send + Sync,
    In: Clone + Send,
    Err: Send,
    SinkErr: Into<E>,
{
    type Saved = In;

    const SAVES: bool = true;

    fn save(&self, item: &In) -> Option<In> {
        Some(item.clone())
    }

    async fn recover(&self, item: Option<In>, fault: Fault<Err>) -> Recovery<Err, E> {
        let Some(item) = item else { return Recovery::Failed(fault) };
        if !self.invalid.tolerates(&fault) {
            dispose(item);
            return Recovery::Failed(fault);
        }
        let letter = Letter::new(item, fault);

        let storing = async move { self.sink.clone().call(letter).await.map_err(Into::into) };
        match Contained::new(storing).await {
            Ok(Ok(())) => Recovery::DeadLettered,
            Ok(Err(error)) => Recovery::SinkFailed(error),
            Err(panic) => Recovery::Failed(Fault::Panic(panic)),
        }
    }
}
