//! One attempt at a job: whether it may run, what its handler can do, and what its result means.
//!
//! [`role`] has a table of how cancellations affect each kind of attempt.

mod admission;
mod cancellation;
mod dying;
mod handler;
mod handover;
mod hook;
mod job;
mod outage;
mod outcome;
mod role;
mod running;
mod sleep;
mod steps;
mod undo;
mod warnings;
mod watch;

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

pub(crate) use self::handler::{Begin, bind, run_attempt};
pub(crate) use self::hook::{AttemptHook, with_hooks};
pub use self::hook::{FinishedAttempt, PendingAttempt};
pub use self::job::{Job, JobExt, UndoExt};
pub(crate) use self::outcome::{Conclusion, Outcome, Tally};
pub(crate) use self::role::Role;
pub(crate) use self::running::{Context, Running};
pub use self::steps::Step;
pub(crate) use self::steps::Write;
pub(crate) use self::watch::{Stop, stopped};
use crate::queue::Shared;
use crate::queue::dead_hook::BoundHook;
use crate::store::Started;

/// A job that the keeper hands to a worker.
pub(crate) struct Handed {
    pub(crate) started: Started,
    pub(crate) running: Arc<Running>,
}

pub(crate) struct Attempt {
    pub(crate) shared: Arc<Shared>,
    pub(crate) running: Arc<Running>,
    /// The number that the attempt started with.
    pub(crate) number: u32,
    /// Empty if the job has no group, or if its queue doesn't wait out outages.
    group: String,
    timeout: Option<Duration>,
    on_dead: Option<BoundHook>,
    /// Whether this attempt has set [`Shared::has_suspect`].
    is_suspect: bool,
    /// The encoded history of the earlier attempts.
    history: Vec<u8>,
    was_interrupted: bool,
    /// Whether the job was allowed to run, so that this attempt enters its history.
    has_begun: bool,
}

impl Attempt {
    pub(crate) fn new(shared: &Arc<Shared>, started: &Started, running: Arc<Running>) -> Self {
        Self {
            shared: Arc::clone(shared),
            running,
            number: started.attempt,
            group: shared.outages.as_ref().and_then(|_| started.group.clone()).unwrap_or_default(),
            timeout: None,
            on_dead: None,
            is_suspect: false,
            history: started.history.clone(),
            was_interrupted: started.was_interrupted,
            has_begun: false,
        }
    }

    fn id(&self) -> &str {
        &self.running.start.id
    }

    fn is_last(&self) -> bool {
        self.running.has_no_attempts_left()
    }
}

impl Drop for Attempt {
    fn drop(&mut self) {
        self.running.change(|state| state.has_ended = true);
        if self.is_suspect {
            self.shared.has_suspect.store(false, Ordering::Release);
        }
    }
}
