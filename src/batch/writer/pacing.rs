//! Decides when a failed call is retried, how long a call may take, and when to give up.

use std::time::Duration;

use mtaio_runtime::Instant;

use super::limits::Limits;

/// The shortest backoff. Without it, calls that fail immediately would use up no `max_retry_time`
/// in virtual time, and would keep a core busy in real time.
const MIN_BACKOFF: Duration = Duration::from_millis(1);

/// A shutdown halves its remaining time with each backoff, down to this.
const MIN_SHUTDOWN_BACKOFF: Duration = Duration::from_millis(100);

/// A call seems to hang once it has taken `MIN_HANG`, and this many times as long as successes.
const HANG_FACTOR: u32 = 10;
const MIN_HANG: Duration = Duration::from_secs(10);

/// Calls that have failed for this long may be blocked by an item that `is_invalid` misses.
const STUCK_AFTER: Duration = Duration::from_mins(10);

/// How far the oldest items have come.
#[derive(Clone, Copy)]
enum Stage {
    Idle,
    Calling { began: Instant, replaced_at: Option<Instant> },
    BackingOff { failed: Instant, delay: Duration },
}

/// The strongest request for an early retry since the last retry began.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Haste {
    None,
    /// Shortens the backoff to its first delay. That bounds the calls that many callers can cause.
    Flush,
    /// Ends the backoff.
    Shutdown,
}

pub(super) struct Pacing {
    limits: Limits,
    stage: Stage,
    haste: Haste,
    /// The time of the failed calls and their backoffs. A stalled process adds at most their
    /// limits.
    retry_time: Duration,
    timeout: Duration,
    /// This writer's share of the longest timeout, from 50 to 100 %. Otherwise, all writers whose
    /// calls hang would come back together, and leave the sink idle until then.
    timeout_percent: u32,
    /// The end of the last failure's `RetryAfter`, which may be zero. It delays later items too.
    paused_until: Option<Instant>,
    /// The time of the slowest recent call that succeeded.
    call_time: Option<Duration>,
}

impl Pacing {
    pub(super) const fn new(limits: Limits, entropy: u64) -> Self {
        Self {
            limits,
            stage: Stage::Idle,
            haste: Haste::None,
            retry_time: Duration::ZERO,
            timeout: limits.timeout,
            timeout_percent: 50 + (entropy % 51) as u32,
            paused_until: None,
            call_time: None,
        }
    }

    pub(super) fn hurry(&mut self, haste: Haste) {
        self.haste = self.haste.max(haste);
    }

    /// Withdraws the request of the writes and flushes, once all of their items have ended.
    pub(super) fn end_flushes(&mut self) {
        if self.haste == Haste::Flush {
            self.haste = Haste::None;
        }
    }

    /// Returns when the next call is due, for items that are `ready` at that time. `deadline` is
    /// the end of a shutdown.
    pub(super) fn due(&self, ready: Instant, deadline: Option<Instant>) -> Instant {
        let Some(paused_until) = self.paused_until else { return ready };
        let Stage::BackingOff { failed, delay } = self.stage else {
            return ready.max(paused_until);
        };

        let mut delay = match self.haste {
            Haste::None => delay,
            Haste::Flush => delay.min(self.limits.backoff.first().max(MIN_BACKOFF)),
            Haste::Shutdown => Duration::ZERO,
        };
        if let Some(deadline) = deadline {
            let remaining = deadline.saturating_duration_since(failed);
            delay = delay.min((remaining / 2).max(MIN_SHUTDOWN_BACKOFF));
        }

        // Writers that were all asked to wait until the same time shouldn't return together.
        let is_relaxed = self.haste == Haste::None && deadline.is_none();
        let pause = paused_until.saturating_duration_since(failed);
        let spread = if is_relaxed { delay.min(pause / 2) } else { Duration::ZERO };
        (failed + delay).max(paused_until + spread).max(ready)
    }

    /// Begins a call, and returns its timeout.
    pub(super) fn begin_call(&mut self, now: Instant) -> Duration {
        if let Stage::BackingOff { failed, delay } = self.stage {
            // The pause began at `failed`, so this is the part of the backoff that came after it.
            let paused_until = self.paused_until.unwrap_or(failed);
            self.retry_time += now.min(failed + delay).saturating_duration_since(paused_until);
            self.haste = Haste::None;
        }
        self.stage = Stage::Calling { began: now, replaced_at: None };
        self.timeout
    }

    /// Ends a call that has succeeded.
    pub(super) fn succeed(&mut self, now: Instant) {
        let took = self.end_call(now);
        self.call_time = Some(took.max(self.call_time.unwrap_or_default() * 7 / 8));
        self.restart_retry_time();
    }

    /// Ends a call whose items the sink has refused. That shows that the sink is up.
    ///
    /// Returns a low estimate of a call's time, so that one slow call doesn't end a search.
    pub(super) fn refuse(&mut self, now: Instant) -> Duration {
        let took = self.end_call(now);
        self.restart_retry_time();
        took.min(self.call_time.unwrap_or_default())
    }

    /// Ends any other call that has failed, and begins a backoff of `delay`.
    pub(super) fn fail(&mut self, now: Instant, retry_after: Duration, delay: Duration) {
        let took = self.end_call(now);
        // A sink that asks us to come back later isn't down, however slowly it replies.
        if retry_after <= delay {
            self.retry_time += took;
        }

        self.stage = Stage::BackingOff { failed: now, delay: delay.max(MIN_BACKOFF) };
        self.paused_until = Some(now + retry_after);
    }

    /// Returns how long the call took, and gives the next one two to four times as long. Otherwise,
    /// writers whose full batches time out behind each other after an outage would keep the sink
    /// overloaded with retries.
    fn end_call(&mut self, now: Instant) -> Duration {
        let Stage::Calling { began, .. } = self.stage else { return Duration::ZERO };
        let took = now.saturating_duration_since(began).min(self.timeout);

        let Limits { timeout, max_timeout, .. } = self.limits;
        let longest = (4 * took).max(2 * timeout).min(max_timeout);
        self.timeout = (longest * self.timeout_percent / 100).max(timeout);
        self.stage = Stage::Idle;
        took
    }

    /// Returns whether `max_retry_time` is used up. After a refusal, that takes a limit of zero.
    pub(super) fn is_out_of_time(&self) -> bool {
        self.limits.max_retry_time.is_some_and(|max| self.retry_time >= max)
    }

    /// Returns whether calls have failed for long, and no `max_retry_time` will end that.
    pub(super) fn is_stuck(&self) -> bool {
        self.limits.max_retry_time.is_none() && self.retry_time >= STUCK_AFTER
    }

    /// Ends the backoff of items that are out of time, but not a `RetryAfter`.
    pub(super) const fn give_up(&mut self) {
        self.stage = Stage::Idle;
        self.restart_retry_time();
    }

    /// Records a discard. The next batch can have new items, so it gets a whole `max_retry_time`.
    /// Without that limit, a writer stays stuck while it `has_sent_items`.
    pub(super) const fn discard(&mut self, has_sent_items: bool) {
        if !has_sent_items || self.limits.max_retry_time.is_some() {
            self.restart_retry_time();
        }
    }

    pub(super) const fn restart_retry_time(&mut self) {
        self.retry_time = Duration::ZERO;
    }

    /// Gives a call that seems to hang a third of a shutdown's time, if a retry fits into the rest.
    pub(super) fn give_notice(&mut self, now: Instant, deadline: Instant) {
        let Stage::Calling { began, replaced_at } = self.stage else { return };
        let third = deadline.saturating_duration_since(now) / 3;
        let end = replaced_at.map_or(now + third, |known| known.min(now + third));

        let retry_time = self.retry_time + end.saturating_duration_since(began);
        let is_retried = self.limits.max_retry_time.is_none_or(|max| retry_time < max);
        let retry_fits = self.call_time.unwrap_or_default() < 2 * third;
        if self.seems_to_hang(now) && is_retried && retry_fits {
            self.stage = Stage::Calling { began, replaced_at: Some(end) };
        }
    }

    /// Returns when a shutdown replaces the running call.
    pub(super) const fn replaced_at(&self) -> Option<Instant> {
        if let Stage::Calling { replaced_at, .. } = self.stage { replaced_at } else { None }
    }

    /// Returns how long successful calls take, unless the running one seems to hang.
    pub(super) fn healthy_call_time(&self, now: Instant) -> Option<Duration> {
        self.call_time.filter(|_| !self.seems_to_hang(now))
    }

    /// Until a call has succeeded, the first timeout is all that is known about the sink.
    fn seems_to_hang(&self, now: Instant) -> bool {
        let Stage::Calling { began, .. } = self.stage else { return false };
        let limit = self.call_time.map_or(self.limits.timeout, |time| HANG_FACTOR * time);
        now.saturating_duration_since(began) >= limit.max(MIN_HANG)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The entropy that gives the shortest timeouts, and the one that gives the longest.
    const SHORTEST: u64 = 0;
    const LONGEST: u64 = 50;

    const fn secs(seconds: u64) -> Duration {
        Duration::from_secs(seconds)
    }

    const fn at(seconds: u64) -> Instant {
        Instant::from_nanos(seconds * 1_000_000_000)
    }

    fn pacing(max_retry_time: Option<u64>) -> Pacing {
        Pacing::new(Limits { max_retry_time: max_retry_time.map(secs), ..Limits::new(1) }, LONGEST)
    }

    /// Returns the timeouts of calls that take these times, and of one more.
    fn timeouts(limits: Limits, entropy: u64, calls: &[u64]) -> Vec<u64> {
        let mut pacing = Pacing::new(limits, entropy);
        let timeouts = calls.iter().chain([&0]).map(|took| {
            let timeout = pacing.begin_call(at(0));
            pacing.succeed(at(*took));
            timeout.as_secs()
        });
        timeouts.collect()
    }

    #[test]
    fn the_default_timeout_follows_the_last_call_and_a_set_one_is_fixed() {
        let default = Limits::new(1);
        let fixed = Limits { timeout: secs(5), max_timeout: secs(5), ..default };
        for (limits, entropy, calls, expected) in [
            (default, SHORTEST, &[999, 999, 999, 999, 1][..], &[30, 60, 120, 180, 180, 30][..]),
            (default, LONGEST, &[999, 999, 999, 1], &[30, 120, 360, 360, 60]),
            (default, SHORTEST, &[20], &[30, 40]),
            (default, LONGEST, &[20], &[30, 80]),
            (fixed, SHORTEST, &[999, 1], &[5, 5, 5]),
            (fixed, LONGEST, &[999, 1], &[5, 5, 5]),
        ] {
            assert_eq!(timeouts(limits, entropy, calls), expected, "after {calls:?}");
        }
    }

    #[test]
    fn callers_shorten_a_backoff_but_never_a_retry_after() {
        // A call fails at 100 s, and draws a backoff of 20 s.
        for (retry_after, haste, deadline, due) in [
            (0, Haste::None, None, 120),
            (0, Haste::Flush, None, 101),
            (0, Haste::Shutdown, Some(110), 100),
            (0, Haste::None, Some(110), 105),
            (10, Haste::None, None, 120),
            (30, Haste::None, None, 145),
            (60, Haste::None, None, 180),
            (60, Haste::Flush, None, 160),
            (60, Haste::Shutdown, Some(110), 160),
        ] {
            let mut pacing = pacing(None);
            pacing.begin_call(at(100));
            pacing.fail(at(100), secs(retry_after), secs(20));
            pacing.hurry(haste);
            assert_eq!(pacing.due(at(0), deadline.map(at)), at(due), "{retry_after}, {haste:?}");
        }
    }

    #[test]
    fn only_failed_calls_and_their_backoffs_use_up_the_retry_time() {
        // Each call takes 10 s, and draws a backoff of 20 s.
        for (max_retry_time, retry_after, out_of_time_at, stuck_at) in [
            (None, 0, None, Some(21)),
            (None, 21, None, None),
            (Some(0), 21, Some(1), None),
            (Some(10), 0, Some(1), None),
            (Some(11), 0, Some(2), None),
            (Some(11), 21, None, None),
            (Some(900), 0, Some(31), None),
        ] {
            let mut pacing = pacing(max_retry_time);
            let verdicts = Vec::from_iter((0..100).map(|call| {
                pacing.begin_call(at(call * 100));
                pacing.fail(at(call * 100 + 10), secs(retry_after), secs(20));
                (call + 1, pacing.is_out_of_time(), pacing.is_stuck())
            }));

            let out_of_time = verdicts.iter().find(|verdict| verdict.1).map(|verdict| verdict.0);
            let stuck = verdicts.iter().find(|verdict| verdict.2).map(|verdict| verdict.0);
            assert_eq!((out_of_time, stuck), (out_of_time_at, stuck_at), "{max_retry_time:?}");
        }
    }

    #[test]
    fn a_refusal_is_out_of_time_only_if_retries_are_off() {
        for (max_retry_time, is_out_of_time) in [(None, false), (Some(1), false), (Some(0), true)] {
            let mut pacing = pacing(max_retry_time);
            pacing.begin_call(at(0));
            pacing.refuse(at(10));
            assert_eq!(pacing.is_out_of_time(), is_out_of_time, "{max_retry_time:?}");
            assert_eq!(pacing.due(at(10), None), at(10));
        }
    }

    #[test]
    fn a_shutdown_replaces_only_a_call_that_seems_to_hang_and_can_be_retried() {
        for (case, success, age, limit, max_retry_time, replaced_after) in [
            ("an old call", Some(0), 10, 15, None, Some(5)),
            ("a young call", Some(0), 9, 15, None, None),
            ("a slow sink", Some(3), 29, 15, None, None),
            ("an old call of a slow sink", Some(3), 30, 15, None, Some(5)),
            ("no time for a retry", Some(3), 30, 3, None, None),
            ("an unknown sink", None, 29, 15, None, None),
            ("an old call of an unknown sink", None, 30, 15, None, Some(5)),
            ("no retry time left", Some(0), 10, 15, Some(15), None),
            ("some retry time left", Some(0), 10, 15, Some(16), Some(5)),
        ] {
            let mut pacing = pacing(max_retry_time);
            if let Some(took) = success {
                pacing.begin_call(at(0));
                pacing.succeed(at(took));
            }

            pacing.begin_call(at(100 - age));
            pacing.give_notice(at(100), at(100 + limit));
            assert_eq!(pacing.replaced_at(), replaced_after.map(|time| at(100 + time)), "{case}");
        }
    }
}
