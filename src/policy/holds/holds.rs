//! What an open stream holds, and how its end is reported.

use std::mem;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use mtaio_runtime::DynRuntime;

use super::idle::{IdleTimeout, IdleTimer};
use crate::macros::debug_shows;
use crate::policy::error::PolicyError;

/// How a stream ended.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub(in crate::policy) enum Ending {
    /// It was read to its end, or its consumer dropped it.
    #[default]
    Success,
    /// It yielded an error, or panicked.
    Failure,
    /// It exceeded the idle timeout.
    Stalled,
}

/// Something that lasts until a stream ends, such as a permit.
pub(in crate::policy) trait Hold: Send {
    fn end(self: Box<Self>, ending: Ending);

    /// Called before `end` if the stream's error requests a delay.
    fn pause_for(&self, _delay: Duration) {}
}

/// The holds and the idle timeout of one stream. Dropping it releases the holds.
#[derive(Default)]
#[doc(hidden)]
pub struct Holds {
    /// Innermost first, which is the order in which an ordinary call releases them.
    pub(super) held: Vec<Box<dyn Hold>>,
    idle: Option<Box<IdleTimer>>,
    ending: Ending,
}

impl Holds {
    /// Polls the stream's source with `poll`. After anything but an item, drop the source and [release](Self::release)
    /// the holds.
    pub fn poll_next<T, E>(
        &mut self,
        cx: &mut Context<'_>,
        poll: impl FnOnce(&mut Context<'_>) -> Poll<Option<Result<T, E>>>,
    ) -> Poll<Option<Result<T, PolicyError<E>>>> {
        // Assume failure, in case the poll panics.
        let before = mem::replace(&mut self.ending, Ending::Failure);
        let polled = match &mut self.idle {
            Some(idle) => idle.poll(cx, poll),
            None => poll(cx).map(Ok),
        };
        self.ending = match polled {
            Poll::Ready(Ok(Some(Err(_)))) => Ending::Failure,
            Poll::Ready(Err(_)) => Ending::Stalled,
            _ => before,
        };
        Poll::Ready(match ready!(polled) {
            Ok(next) => next.map(|item| item.map_err(PolicyError::Failed)),
            Err(elapsed) => Some(Err(elapsed.into())),
        })
    }

    /// Counts the stream as a failure, although its source has yielded no error.
    pub const fn fail(&mut self) {
        self.ending = Ending::Failure;
    }

    /// Passes on the delay that the stream's error requests.
    pub fn pause_for(&self, delay: Duration) {
        self.held.iter().for_each(|hold| hold.pause_for(delay));
    }

    /// Ends the holds, and reports to each how the stream ended.
    pub fn release(&mut self) {
        self.idle = None;
        self.held.drain(..).for_each(|hold| hold.end(self.ending));
    }

    /// Adds an idle timeout that no stage has set.
    pub fn add_idle_timeout(&mut self, rt: &DynRuntime, limit: Duration) {
        self.limit_idle(IdleTimer::new(IdleTimeout { rt: rt.clone(), limit, policy: None }));
    }

    /// Of several idle timeouts, the shortest applies.
    pub(super) fn limit_idle(&mut self, timer: IdleTimer) {
        if self.idle.as_ref().is_none_or(|idle| timer.limit() < idle.limit()) {
            self.idle = Some(Box::new(timer));
        }
    }
}

impl Drop for Holds {
    fn drop(&mut self) {
        self.release();
    }
}

debug_shows! { [] Holds[] {} }
