//! The channels between a run and its [`Keeper`](super::keeper::Keeper).

use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures_channel::oneshot;
use mtaio::queue::Queue;

use super::pool::Member;
use crate::attempt::{Handed, Outcome};
use crate::log;
use crate::queue::Shared;
use crate::store::StoreError;
use crate::sync::lock;

/// The length of both queues is bounded by the number of jobs that the run has asked for.
pub(super) struct Link {
    /// Jobs for the workers. The queue is closed when the run stops taking jobs.
    pub(super) jobs: Queue<Handed>,
    /// Held while the keeper puts a batch into `jobs`, so that a pipeline can receive the batch whole.
    pub(super) handover: Mutex<()>,
    /// Messages to the keeper. The queue is closed when the run has ended or was dropped.
    pub(super) messages: Queue<Message>,
    /// The error that closed `jobs`.
    pub(super) failure: Mutex<Option<StoreError>>,
    /// Set if the run shares its workers with other queues.
    pub(super) member: Option<Member>,
    /// Whether the latest call to the store has failed, and will be retried.
    is_failing: AtomicBool,
}

pub(super) enum Message {
    /// The run wants this many more jobs.
    Request(usize),
    /// The run no longer wants this many of the requested jobs.
    Withdraw(usize),
    /// An attempt has ended. The sender is notified once the outcome is stored.
    Ended(Outcome, Option<oneshot::Sender<()>>),
    /// How long the keeper may try to store the last outcomes after the run has ended.
    FlushWithin(Duration),
}

impl Link {
    pub(super) fn new(member: Option<Member>) -> Self {
        Self {
            jobs: Queue::unbounded().discard_on_drop(),
            handover: Mutex::new(()),
            messages: Queue::unbounded().discard_on_drop(),
            failure: Mutex::new(None),
            member,
            is_failing: AtomicBool::new(false),
        }
    }

    /// Sends a message to the keeper. Does nothing if the run has ended.
    pub(super) fn send(&self, message: Message) {
        let _ = self.messages.try_put(message);
    }

    pub(super) fn report(&self, outcome: Outcome) {
        self.send(Message::Ended(outcome, None));
    }

    /// Logs and counts a failed call. A permanent error ends the run once its jobs in progress have ended.
    pub(super) fn store_failed(&self, queue: &Shared, error: StoreError) {
        queue.increment(|stats| &mut stats.store_errors);
        let is_permanent = error.is_permanent();
        self.is_failing.store(!is_permanent, Ordering::Relaxed);
        if self.member.as_ref().is_none_or(|member| member.pool.should_log_failure(is_permanent)) {
            let log = if is_permanent { log::workers_stopped } else { log::store_failed };
            log(&queue.info.name, &error);
        }
        if is_permanent {
            lock(&self.failure).get_or_insert(error);
            self.stop_taking();
        }
    }

    /// Logs the end of an outage, if this is the first successful call after a failed one.
    pub(super) fn store_succeeded(&self, queue: &Shared) {
        if self.is_failing.swap(false, Ordering::Relaxed)
            && self.member.as_ref().is_none_or(|member| member.pool.should_log_recovery())
        {
            log::store_recovered(&queue.info.name);
        }
    }

    /// Ends the run once its jobs in progress have ended. This stops its whole pool, which would otherwise hide the error.
    pub(super) fn stop_taking(&self) {
        self.jobs.close();
        if let Some(member) = &self.member {
            member.pool.stop.cancel();
        }
    }
}
