//! Chooses the one instance that answers a quiet queue's notifications, since only one take can win.
//!
//! The instance that took the queue's last job *answers*. One that keeps losing races *follows* for
//! a while: it ignores that queue's notifications, and only polls. So if the answering instance
//! hangs or dies, a job waits for one poll, whose winner replaces it. If it has no free worker, has
//! many jobs or shuts down, it *calls for help*, and then all instances race again.
//!
//! The last taker never follows: it would have to see the number of running jobs grow, and only a
//! take raises that.
//!
//! A call for help can't sustain itself. It causes one take on each instance. Those call for help
//! only if the queue has changed or has been neglected, and never right after another call.

use std::mem::replace;
use std::time::Duration;

use mtaio_jobs::store::Taken;
use mtaio_runtime::Instant;

/// How long a lost race counts. After that, the winner may be gone.
const FOLLOW_TIME: Duration = Duration::from_secs(8);

/// How long no instance follows after a call for help.
const RACE_TIME: Duration = Duration::from_secs(2);

/// How long after a notification a lost race leads to following. A later take may see an old job,
/// whose instance is too busy to listen.
const NOTIFIED_TIME: Duration = Duration::from_secs(1);

/// The shortest time between two calls for help. The next one must arrive within [`RACE_TIME`].
const HELP_INTERVAL: Duration = Duration::from_secs(1);

/// If a follower takes a job that has waited this long, the other instance didn't answer.
const LATE_START: Duration = Duration::from_millis(50);

/// How long it then doesn't follow. The other may be an instance that only polls, or that never
/// calls for help.
const DISTRUST_TIME: Duration = Duration::from_mins(1);

/// A store that has this many jobs to run calls for help, so that the instances share the load.
const MANY_JOBS: u64 = 4;

/// Shorter jobs are no reason to spread different queues over the instances.
const LONG_JOB: Duration = Duration::from_millis(500);

/// A store's role in one queue.
#[derive(Default)]
pub(super) struct Role {
    stance: Stance,
    /// The queue's running jobs on all instances, in the newest reply to a take.
    running: u64,
    /// The queue's version in the latest reply to a take.
    version: u64,
    replied_at: Option<Instant>,
    /// When a notification last announced work.
    notified_at: Option<Instant>,
    /// When any instance last called for help.
    helped_at: Option<Instant>,
    /// When this store last followed an instance that didn't answer.
    let_down_at: Option<Instant>,
}

#[derive(Clone, Copy, Default, PartialEq, Eq)]
enum Stance {
    /// It answers, and no instance relies on that.
    #[default]
    Racing,
    /// It has taken a job, and hasn't seen another instance take one since.
    Answering,
    /// One lost race proves little: the winner may only poll, and have been lucky.
    LostOnce,
    /// It has lost several races in a row, and will follow after the next.
    Losing,
    Following {
        since: Instant,
    },
}

impl Role {
    pub(super) fn is_following(&self, now: Instant) -> bool {
        matches!(self.stance, Stance::Following { since } if is_within(Some(since), FOLLOW_TIME, now))
    }

    /// Returns whether other instances may be relying on this one.
    pub(super) fn may_have_followers(&self, now: Instant) -> bool {
        self.stance == Stance::Answering && !is_within(self.helped_at, HELP_INTERVAL, now)
    }

    /// Returns about how many long jobs of the queue this store runs.
    pub(super) fn long_jobs(&self, now: Instant) -> u64 {
        if is_within(self.replied_at, LONG_JOB, now) { 0 } else { self.own_jobs() }
    }

    /// Returns whether a call for help has to be sent.
    pub(super) fn call_for_help(&mut self, now: Instant) -> bool {
        if !self.may_have_followers(now) {
            return false;
        }

        self.record_call_for_help(now);
        // Running jobs look like a lost race to the others, which would then follow again.
        if self.running == 0 {
            self.stance = Stance::Racing;
        }
        true
    }

    pub(super) const fn record_call_for_help(&mut self, now: Instant) {
        self.helped_at = Some(now);
        if let Stance::Following { .. } = self.stance {
            self.stance = Stance::Losing;
        }
    }

    pub(super) const fn record_notification(&mut self, now: Instant) {
        self.notified_at = Some(now);
    }

    /// Returns whether the queue has changed since the previous take.
    pub(super) fn record_take(&mut self, taken: &Taken, now: Instant) -> bool {
        // Replies can overtake each other. After a failover, versions fall for good, so keep this one.
        let previous_version = replace(&mut self.version, taken.version);
        let is_newest = previous_version <= taken.version;
        let running = taken.counts.running;

        if !taken.jobs.is_empty() {
            let is_late = taken.jobs.iter().any(|job| job.waited >= Some(LATE_START));
            if is_late && self.is_following(now) {
                self.let_down_at = Some(now);
            }
            self.stance = Stance::Answering;
        } else if is_newest && running > self.own_jobs() {
            self.stance = self.after_loss(now);
        }

        self.running = if is_newest { running } else { running.max(self.running) };
        self.replied_at = Some(now);
        previous_version != taken.version
    }

    fn after_loss(&self, now: Instant) -> Stance {
        let must_race = !is_within(self.notified_at, NOTIFIED_TIME, now)
            || is_within(self.helped_at, RACE_TIME, now)
            || is_within(self.let_down_at, DISTRUST_TIME, now);
        match self.stance {
            Stance::Racing | Stance::Answering => Stance::LostOnce,
            _ if must_race => Stance::Losing,
            _ => Stance::Following { since: now },
        }
    }

    /// Returns how many of the queue's jobs this store may be running.
    fn own_jobs(&self) -> u64 {
        if self.stance == Stance::Answering { self.running } else { 0 }
    }
}

/// Returns whether a take has left more than the answering instance should handle alone.
/// `long_jobs` are those of its other queues.
pub(super) fn needs_help(taken: &Taken, long_jobs: u64, poll_interval: Duration) -> bool {
    let jobs = ready_jobs(taken) + taken.counts.running + long_jobs;
    // It may be busy when the timer ends. Followers learn of later timers from their polls.
    let has_early_timer = taken.next_due.is_some_and(|due| !due.is_zero() && due < poll_interval);
    jobs >= MANY_JOBS || has_early_timer
}

/// Returns how many more jobs could be taken, at most.
pub(super) fn ready_jobs(taken: &Taken) -> u64 {
    if taken.next_due == Some(Duration::ZERO) { taken.counts.waiting } else { 0 }
}

fn is_within(since: Option<Instant>, period: Duration, now: Instant) -> bool {
    since.is_some_and(|since| now.saturating_duration_since(since) < period)
}

#[cfg(test)]
mod tests {
    use mtaio_jobs::store::{Counts, Started};

    use self::Step::{Call, Empty, Help, Late, Look, Stale, Wait, Win};
    use super::*;

    #[derive(Clone, Copy, Debug)]
    enum Step {
        /// A take starts the queue's only running job.
        Win,
        /// The same, but the job has waited for a poll.
        Late,
        /// A take after a notification starts no job, and this many are running.
        Empty(u64),
        /// The same, but a later reply has overtaken it.
        Stale(u64),
        /// A take without a notification starts no job, and one is running.
        Look,
        /// Another instance calls for help.
        Help,
        /// This instance calls for help.
        Call,
        /// This many milliseconds pass.
        Wait(u64),
    }

    const LOSE: Step = Empty(1);

    fn reply(running: u64, waited: Option<Duration>) -> Taken {
        let mut counts = Counts::default();
        counts.running = running;
        let job = waited.map(|waited| {
            let mut job = Started::new(1, "id".to_owned(), Vec::new());
            job.waited = Some(waited);
            job
        });
        Taken::new(job.into_iter().collect(), counts)
    }

    fn play(steps: &[Step]) -> (Role, Instant) {
        let mut role = Role::default();
        let mut now = Instant::ZERO;
        for (version, &step) in (1..).zip(steps) {
            if let Empty(_) | Stale(_) = step {
                role.record_notification(now);
            }
            let mut take = |mut taken: Taken, version| {
                taken.version = version;
                role.record_take(&taken, now);
            };
            match step {
                Win => take(reply(1, Some(Duration::ZERO)), version),
                Late => take(reply(1, Some(LATE_START)), version),
                Empty(running) => take(reply(running, None), version),
                Stale(running) => take(reply(running, None), 0),
                Look => take(reply(1, None), version),
                Help => role.record_call_for_help(now),
                Call => _ = role.call_for_help(now),
                Wait(millis) => now = now.saturating_add(Duration::from_millis(millis)),
            }
        }
        (role, now)
    }

    #[test]
    fn the_last_taker_answers_and_repeated_losers_follow() {
        let table: &[(&[Step], &str)] = &[
            (&[], "races"),
            (&[Win], "answers"),
            (&[LOSE], "races"),
            (&[LOSE, LOSE], "follows"),
            (&[Empty(0), Empty(0)], "races"),
            (&[LOSE, LOSE, Win], "answers"),
            // Its own jobs are no lost race, even if replies overtake each other.
            (&[Win, Empty(1), Empty(1), Empty(0)], "answers"),
            (&[Win, Empty(0), Stale(1)], "answers"),
            (&[Win, Stale(0), Empty(1)], "answers"),
            (&[Win, Empty(2)], "races"),
            (&[Win, Empty(0), LOSE, LOSE], "follows"),
            // Following ends by itself, and one more loss renews it.
            (&[LOSE, LOSE, Wait(7_999)], "follows"),
            (&[LOSE, LOSE, Wait(8_000)], "races"),
            (&[LOSE, LOSE, Wait(8_000), LOSE], "follows"),
            // An old job doesn't show that its instance still answers.
            (&[Look, Look], "races"),
            (&[LOSE, Wait(999), Look], "follows"),
            (&[LOSE, Wait(1_000), Look], "races"),
            (&[LOSE, LOSE, Wait(10_000), Look], "races"),
            // After a call for help, only a later loss counts.
            (&[LOSE, LOSE, Help], "races"),
            (&[LOSE, LOSE, Help, Wait(1_999), LOSE, Wait(1)], "races"),
            (&[LOSE, LOSE, Help, Wait(2_000), LOSE], "follows"),
            (&[Win, Help, Wait(999)], "races"),
            (&[Win, Call, Wait(1_000)], "answers"),
            (&[Win, Empty(0), Call, Wait(1_000)], "races"),
            (&[LOSE, LOSE, Call], "follows"),
            // A follower that was let down races for a minute.
            (&[LOSE, LOSE, Late, Empty(0), Wait(59_999), LOSE, LOSE], "races"),
            (&[LOSE, LOSE, Late, Empty(0), Wait(60_000), LOSE, LOSE], "follows"),
            (&[LOSE, LOSE, Win, Empty(0), LOSE, LOSE], "follows"),
            (&[Late, Empty(0), LOSE, LOSE], "follows"),
        ];
        for &(steps, expected) in table {
            let (role, now) = play(steps);
            let found = match (role.may_have_followers(now), role.is_following(now)) {
                (true, _) => "answers",
                (false, true) => "follows",
                (false, false) => "races",
            };
            assert_eq!(found, expected, "{steps:?}");
        }
    }

    #[test]
    fn only_its_own_old_jobs_count_as_long() {
        let table: [(&[Step], u64); 3] =
            [(&[Win, Wait(499)], 0), (&[Win, Wait(500)], 1), (&[LOSE, Wait(500)], 0)];
        for (steps, expected) in table {
            let (role, now) = play(steps);
            assert_eq!(role.long_jobs(now), expected, "{steps:?}");
        }
    }

    #[test]
    fn many_jobs_and_early_timers_need_help() {
        for row @ (running, waiting, long_jobs, next_due, expected) in [
            (3, 0, 0, None, false),
            (4, 0, 0, None, true),
            (1, 2, 0, Some(0), false),
            (1, 3, 0, Some(0), true),
            (1, 0, 3, None, true),
            // A pause, a cap or a key holds these back.
            (1, 9, 0, None, false),
            (0, 0, 0, Some(499), true),
            (0, 0, 0, Some(500), false),
        ] {
            let mut taken = reply(running, None);
            taken.counts.waiting = waiting;
            taken.next_due = next_due.map(Duration::from_millis);
            let found = needs_help(&taken, long_jobs, Duration::from_millis(500));
            assert_eq!(found, expected, "{row:?}");
        }
    }
}
