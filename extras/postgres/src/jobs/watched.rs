//! What a store knows about one queue whose workers wait.

use std::sync::Arc;

use event_listener::Event;
use mtaio_runtime::Instant;

use super::poll::Polled;
use super::role::Role;

#[derive(Default)]
pub(super) struct Watched {
    /// The version in the latest reply, which may be lower than an earlier one after a failover. `None` if the queue needs a
    /// call whatever its version.
    pub(super) version: Option<u64>,
    /// Replies to statements that were sent before this may have missed a commit.
    pub(super) invalidated: Ticket,
    /// Whether a notification has named it since its last poll.
    pub(super) was_notified: bool,
    /// Whether a notification has found its workers waiting for jobs since its last take.
    pub(super) was_woken: bool,
    /// The generation in which its last poll or a later take began, if that armed wakeups.
    pub(super) armed_in: Option<u64>,
    /// The server's count at its last poll.
    pub(super) silent_commits: Option<u64>,
    /// The version in the latest poll, even if the waiters weren't woken for it.
    pub(super) polled_version: u64,
    pub(super) waiters: usize,
    /// How many of the waiters wait for the queue to be empty. No notification reports that.
    pub(super) draining: usize,
    pub(super) changed: Arc<Event>,
    pub(super) role: Role,
    pub(super) takes_in_flight: usize,
    /// Whether its current poll follows a notification that other instances may have ignored.
    pub(super) polls_for_followers: bool,
    /// When its last take began.
    pub(super) last_take: Option<Instant>,
    /// Whether its last take has left jobs that could be taken.
    pub(super) has_ready_jobs: bool,
    /// When to check whether it is neglected. A later check replaces an earlier one.
    pub(super) check_at: Option<Instant>,
}

impl Watched {
    /// Returns whether it has waiters that aren't about to make a call anyway.
    pub(super) const fn is_idle(&self) -> bool {
        self.waiters > 0 && self.version.is_some()
    }

    pub(super) fn relies_on_wakeups(&self, generation: u64) -> bool {
        self.armed_in == Some(generation) && self.draining == 0
    }

    /// Returns whether other instances rely on this one to take jobs, or to arm wakeups again.
    pub(super) fn needs_answer(&self, now: Instant) -> bool {
        (self.was_notified || self.has_ready_jobs) && self.role.may_have_followers(now)
    }

    /// Returns whether neither a take nor a poll is about to answer.
    pub(super) fn is_neglected(&self, check_at: Instant) -> bool {
        self.check_at == Some(check_at)
            && self.needs_answer(check_at)
            && self.takes_in_flight == 0
            && !self.is_idle()
    }

    /// Returns whether followers may have missed a silent commit, or one that is in progress.
    pub(super) fn record_poll(&mut self, polled: &Polled, generation: u64) -> bool {
        let is_disarmed = self.armed_in.is_some() && !polled.is_armed;
        let has_silent_commits = self.silent_commits != polled.silent_commits;
        self.armed_in = polled.is_armed.then_some(generation);
        self.silent_commits = polled.silent_commits;

        let has_succeeded = polled.silent_commits.is_some();
        self.polls_for_followers && has_succeeded && (is_disarmed || has_silent_commits)
    }
}

/// Orders the start of a statement among the invalidations.
#[derive(Clone, Copy, Default, PartialEq, PartialOrd)]
pub(super) struct Ticket(pub(super) u64);
