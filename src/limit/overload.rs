//! Keeps a rate limiter without a `max_wait` from spending its tokens on calls that have no time left.
//!
//! In an overload, the queue grows until it ends at its callers' deadline. Once it has stayed there
//! for as long as they may wait, they may wait for only half of their time.
//!
//! The rule can't sustain itself. Only a caller that would miss its deadline anyway can start it, and
//! no rejection extends it. It ends with the queue, after a fixed time, or if it admits nobody.

use std::time::Duration;

use mtaio_runtime::Instant;

/// The rule lasts for at most this multiple of the time that its first caller had left.
const PERIOD: u32 = 32;

/// A miss is narrow if it is at most the caller's time divided by this.
///
/// Callers with more time can hold the queue at any length, and rejecting the others doesn't shorten
/// it then. So only narrow misses show that callers like this one fill the queue.
const NARROW: u32 = 8;

#[derive(Clone, Copy, Default)]
pub(super) enum Overload {
    #[default]
    None,
    /// Callers have narrowly missed their deadline, from `since` until `last`.
    Suspected { since: Instant, last: Instant },
    /// The rule applies. The caller that started it had `time` left.
    Shedding { since: Instant, time: Duration, last_admitted: Instant },
}

impl Overload {
    /// Returns whether to reject a caller that has this much time `left`, and would `wait` behind others.
    pub(super) fn rejects(&mut self, now: Instant, wait: Duration, left: Duration) -> bool {
        if let Self::Shedding { since, time, last_admitted } = self {
            let has_ended = now >= since.saturating_add(time.saturating_mul(PERIOD))
                || now > last_admitted.saturating_add(*time);
            if !has_ended {
                // Callers with a much shorter deadline say nothing about this one.
                if left / 2 > *time {
                    return false;
                }
                if wait > left / 2 {
                    return true;
                }
                *last_admitted = now;
                return false;
            }
            *self = Self::None;
        }

        if wait > left && wait - left <= left / NARROW {
            self.record_narrow_miss(now, left);
        }
        false
    }

    fn record_narrow_miss(&mut self, now: Instant, left: Duration) {
        let since = match *self {
            Self::Suspected { since, last } if now <= last.saturating_add(left) => since,
            _ => now,
        };
        *self = if now >= since.saturating_add(left) {
            Self::Shedding { since: now, time: left, last_admitted: now }
        } else {
            Self::Suspected { since, last: now }
        };
    }
}

#[cfg(test)]
mod tests {
    use super::{Duration, Instant, Overload};

    /// When a caller arrives, its wait and the time that it has left, in milliseconds.
    type Caller = (u64, u64, u64);

    const STARTED: [Caller; 3] = [(0, 1_010, 1_000), (600, 1_010, 1_000), (1_000, 1_010, 1_000)];

    fn rejects_last(callers: impl IntoIterator<Item = Caller>) -> bool {
        let mut overload = Overload::None;
        let mut is_rejected = false;
        for caller in callers {
            let [now, wait, left] = <[u64; 3]>::from(caller).map(Duration::from_millis);
            is_rejected = overload.rejects(Instant::ZERO.saturating_add(now), wait, left);
        }
        is_rejected
    }

    #[test]
    fn only_a_lasting_streak_of_narrow_misses_starts_the_rule() {
        let table: [(&str, &[Caller], bool); 4] = [
            ("a streak", &STARTED, true),
            ("a short one", &[(0, 1_010, 1_000), (990, 1_010, 1_000)], false),
            ("a gap", &[(0, 1_010, 1_000), (1_010, 1_010, 1_000)], false),
            (
                "wide misses",
                &[(0, 1_200, 1_000), (600, 1_200, 1_000), (1_000, 1_200, 1_000)],
                false,
            ),
        ];
        for (case, misses, expected) in table {
            let callers = misses.iter().copied().chain([(1_100, 900, 1_000)]);
            assert_eq!(rejects_last(callers), expected, "{case}");
        }
    }

    #[test]
    fn the_rule_rejects_long_waits_until_it_ends() {
        let admitted = |seconds| Vec::from_iter((2..=seconds).map(|at| (at * 1_000, 500, 1_000)));
        let table = [
            ("half of the time", vec![], (1_100, 500, 1_000), false),
            ("more than half", vec![], (1_100, 501, 1_000), true),
            ("a much longer deadline", vec![], (1_100, 2_000, 2_100), false),
            ("nobody was admitted", vec![(1_900, 900, 1_000)], (2_001, 900, 1_000), false),
            ("within the period", admitted(32), (32_999, 900, 1_000), true),
            ("after the period", admitted(32), (33_000, 900, 1_000), false),
        ];
        for (case, earlier, caller, expected) in table {
            let callers = STARTED.into_iter().chain(earlier).chain([caller]);
            assert_eq!(rejects_last(callers), expected, "{case}");
        }
    }
}
