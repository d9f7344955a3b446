//! Which errors use an attempt, and how long a job waits after the others.
//!
//! 1. An error uses an attempt only if its group has had a success since the last error that used
//!    one. A rejection never does. So an outage costs a group one attempt per instance, while a job
//!    that fails among successes runs out of attempts.
//! 2. After any other error, the job waits for its age, from 1 to 15 s, with equal jitter.
//! 3. A backlog would then circle through the store as fast as that allows. So each such job also
//!    books the group's next free *slot*, of which there are 200 a second, and waits for it. If the
//!    slot is further away than the job is old, the job waits for its age instead, and books none.
//!    So a new job isn't delayed for long by the one instance that can reach nothing.
//!
//! The slots can't sustain a delay. Only an error books one, and for one job. So they never reach
//! further ahead than the group's postponed jobs need. A success frees them all, but the jobs that
//! have booked them stay delayed in the store.

use std::mem::take;
use std::time::Duration;

const MIN_DELAY: Duration = Duration::from_secs(1);
const MAX_DELAY: Duration = Duration::from_secs(15);
const SLOT: Duration = Duration::from_millis(5);

/// From this delay on, jobs are due at whole seconds, so that one call to the store takes many.
const MIN_ROUNDED_DELAY: Duration = Duration::from_secs(2);

/// The state of one group on one instance.
#[derive(Default)]
pub(super) struct Health {
    /// Whether the group has had a success since the last error that used an attempt.
    has_succeeded: bool,
    /// The first free slot, by the runtime's clock.
    next_slot: Duration,
}

impl Health {
    pub(super) const fn record_success(&mut self) {
        self.has_succeeded = true;
        self.next_slot = Duration::ZERO;
    }

    /// Records an error, and returns whether it uses an attempt.
    pub(super) fn uses_attempt(&mut self, is_rejection: bool) -> bool {
        !is_rejection && take(&mut self.has_succeeded)
    }

    /// Returns the delay after an error that uses no attempt. `chance` is from 0 to 1.
    pub(super) fn next_delay(&mut self, now: Duration, age: Duration, chance: f64) -> Duration {
        let backoff = age.clamp(MIN_DELAY, MAX_DELAY).mul_f64(0.5 + chance / 2.0);

        let until_slot = self.next_slot.saturating_sub(now);
        if until_slot <= age {
            self.next_slot = self.next_slot.max(now).saturating_add(SLOT);
        }

        let delay = backoff.max(until_slot.min(age));
        if delay < MIN_ROUNDED_DELAY {
            return delay;
        }
        Duration::from_secs(now.saturating_add(delay).as_secs()).saturating_sub(now)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const fn ms(millis: u64) -> Duration {
        Duration::from_millis(millis)
    }

    /// `s` is a success, `r` a rejection and `e` another error. A capital uses an attempt.
    #[test]
    fn only_the_first_error_after_a_success_uses_an_attempt() {
        for events in ["eee", "rrr", "sEee", "sssEe", "sEsEsE", "srrEe", "eresEre"] {
            let mut health = Health::default();
            let play = |event: char| {
                if event == 's' {
                    health.record_success();
                    return event;
                }
                let uses_attempt = health.uses_attempt(event == 'r');
                if uses_attempt { event.to_ascii_uppercase() } else { event }
            };
            assert_eq!(events.to_lowercase().chars().map(play).collect::<String>(), events);
        }
    }

    #[test]
    fn a_job_waits_for_its_age_or_for_its_slot() {
        for row @ (now, next_slot, age, chance, delay, slot_afterwards) in [
            (0, 0, 0, 0.0, 500, 5),
            (0, 0, 0, 1.0, 1_000, 5),
            (0, 0, 8_000, 0.0, 4_000, 5),
            (0, 0, 3_600_000, 1.0, 15_000, 5),
            // Only longer delays end at a whole second.
            (300, 0, 0, 1.0, 1_000, 305),
            (300, 0, 8_000, 1.0, 7_700, 305),
            // A near slot changes nothing, and a far one is waited for.
            (0, 3_000, 60_000, 1.0, 15_000, 3_005),
            (0, 40_000, 60_000, 1.0, 40_000, 40_005),
            // A young job books no slot.
            (0, 400_000, 60_000, 0.0, 60_000, 400_000),
            (0, 400_000, 0, 1.0, 1_000, 400_000),
            (500_000, 400_000, 60_000, 1.0, 15_000, 500_005),
        ] {
            let mut health = Health { has_succeeded: false, next_slot: ms(next_slot) };
            let found = health.next_delay(ms(now), ms(age), chance);
            assert_eq!((found, health.next_slot), (ms(delay), ms(slot_afterwards)), "{row:?}");
        }
    }

    #[test]
    fn an_old_backlog_is_spread_at_200_jobs_a_second() {
        let mut health = Health::default();
        let delays = (0..100_000).map(|_| health.next_delay(ms(0), Duration::MAX, 1.0).as_secs());
        let delays: Vec<_> = delays.collect();

        assert_eq!(delays.iter().filter(|delay| **delay == 100).count(), 200);
        assert_eq!(delays.last(), Some(&499));

        health.record_success();
        assert_eq!(health.next_delay(ms(0), Duration::MAX, 1.0), MAX_DELAY);
    }
}
