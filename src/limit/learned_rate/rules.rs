//! The rules by which a rate follows a quota that only 429 responses reveal.
//!
//! A 429 cuts the rate to just below what the service has served since the last cut. The rate then
//! grows along a cubic curve, as in TCP CUBIC (RFC 9438): slowly near the known quota, and faster
//! once that seems out of date. `bench/throttling` measures these rules.
//!
//! The loop ends by itself. Each cut needs a new 429 and a served call, and each pause needs a new
//! 429, so neither can cause the next. If fewer calls mean fewer 429s, the cuts stop below the quota,
//! and served calls raise the rate again. If they don't, a halved rate shows that, and a share of up
//! to 15% is tolerated until a long run of served calls shows that it has ended.
//!
//! Without that tolerance, 5% of stray 429s would leave a few percent of the quota. For the same
//! reason, one `Retry-After` doesn't pause all callers. Competing instances can look like stray
//! 429s, and then get more 429s for a while.
//!
//! Times are in seconds, and rates in calls per second.

/// The first cut comes before much has been served, so it leaves at least this rate.
const MIN_FIRST_RATE: f64 = 5.0;
const MIN_RATE: f64 = 0.1;
/// From that rate, the curve would take half an hour. So this many served calls in a row start a search.
const RECOVERED_RUN: u32 = 20;
/// A cut leaves this share of the served rate.
const CUT: f64 = 0.97;
/// It leaves at least this share of what the last cut left.
const MAX_CUT: f64 = 0.7;

/// The rate is in use if it would have admitted at most 1.5 times this many of the latest calls.
const RECENT_CALLS: usize = 10;
/// After this many served calls in a row, a rate that isn't in use is idle rather than blocked.
const IDLE_RUN: u32 = 20;

/// After this many 429s in a row, calls are spaced by half of the time that those have lasted.
const SILENT_STREAK: u32 = 3;
const MAX_SPACING: f64 = 15.0;
/// After this many, a requested delay pauses all calls, even if they came within a second.
const PAUSING_STREAK: u32 = 8;
const MAX_PAUSE: f64 = 60.0;

/// The 429s that each served call excuses, unless there are strays.
const TOLERANCE: f64 = 0.005;
/// The highest share of 429s that can count as strays.
const MAX_STRAYS: f64 = 0.15;
/// How many strays in quick succession are excused.
const STRAY_CREDIT: f64 = 10.0;
/// Strays have ended once a run of served calls would have excused this many.
const STRAYS_MISSED: f64 = 16.0;

pub(super) struct Rules {
    phase: Phase,
    rate: f64,
    /// The rate after the last cut.
    base: f64,
    cut_at: f64,
    /// The calls that the next cut takes its rate from.
    period: Period,
    /// When the latest calls were sent, the oldest first.
    sends: [f64; RECENT_CALLS],
    /// When the rate last grew in a search, or had its first cut.
    searched_at: f64,
    run: Run,
    /// The least time between calls, while the service throttles all of them.
    spacing: f64,
    strays: Strays,
}

#[derive(Clone, Copy, PartialEq)]
enum Phase {
    Unlimited,
    /// The quota is far away, so the rate grows exponentially.
    Searching,
    /// `progress` counts the seconds of full use since the last cut.
    Probing {
        progress: f64,
    },
}

struct Period {
    since: f64,
    served: f64,
}

/// The latest responses that were all alike.
#[derive(Clone, Copy)]
enum Run {
    Served(u32),
    Throttled { count: u32, since: f64 },
}

impl Rules {
    pub(super) const fn new() -> Self {
        Self {
            phase: Phase::Unlimited,
            rate: f64::INFINITY,
            base: 0.0,
            cut_at: f64::MIN,
            period: Period { since: 0.0, served: 0.0 },
            sends: [f64::MIN; RECENT_CALLS],
            searched_at: f64::MIN,
            run: Run::Served(0),
            spacing: 0.0,
            strays: Strays::new(),
        }
    }

    /// Returns the rate to send at, or `None` if there is no limit yet.
    pub(super) fn rate(&self) -> Option<f64> {
        (self.phase != Phase::Unlimited).then(|| self.rate.min(1.0 / self.spacing))
    }

    /// Returns whether the rate is growing exponentially right now.
    pub(super) fn is_doubling(&self, now: f64) -> bool {
        self.phase == Phase::Searching && now - self.searched_at < 1.0
    }

    pub(super) fn sent(&mut self, now: f64) {
        self.sends.rotate_left(1);
        self.sends[RECENT_CALLS - 1] = now;
    }

    pub(super) fn served(&mut self, now: f64) {
        let run = match self.run {
            Run::Served(count) => count.saturating_add(1),
            Run::Throttled { .. } => 1,
        };
        self.run = Run::Served(run);
        self.spacing = 0.0;
        self.strays.served(run);

        let elapsed = now - self.period.since;
        if self.phase == Phase::Unlimited && elapsed >= 2.0 {
            // The first cut looks back for only a second or two.
            self.period = Period { since: now - 1.0, served: self.period.served / elapsed };
        }
        self.period.served += 1.0;

        match self.phase {
            Phase::Unlimited => {}
            _ if !self.is_in_use() => {
                // Calls that were never made say nothing about the quota.
                if run > IDLE_RUN {
                    self.period = Period { since: now, served: 0.0 };
                }
            }
            Phase::Searching => {
                self.rate += 0.5;
                self.searched_at = now;
            }
            Phase::Probing { .. } if self.base <= MIN_RATE && run >= RECOVERED_RUN => {
                self.phase = Phase::Searching;
                self.period = Period { since: now, served: 0.0 };
            }
            Phase::Probing { progress } => {
                let progress = progress + 1.0 / self.rate.max(10.0);
                self.phase = Phase::Probing { progress };
                // With the square root, the small rates among several instances catch up.
                self.rate = self.base + (10.0 * self.base).sqrt() * (progress / 30.0).powi(3);
            }
        }
    }

    /// Records the 429 of a call that was `sent` then. Returns how long to pause all calls, if at all.
    pub(super) fn throttled(&mut self, sent: f64, now: f64, retry_after: f64) -> Option<f64> {
        self.strays.throttled += 1.0;
        if sent < self.cut_at {
            return None;
        }

        let (count, since) = match self.run {
            Run::Served(_) => (1, now),
            Run::Throttled { count, since } => (count.saturating_add(1), since),
        };
        self.run = Run::Throttled { count, since };
        if !self.strays.excuse() {
            self.cut(now);
        }
        if count < SILENT_STREAK {
            return None;
        }

        self.spacing = ((now - since) / 2.0).min(MAX_SPACING);
        // One tenant's long delay must not stop the others, so all calls must be throttled first.
        let serves_nobody = count >= PAUSING_STREAK || now - since >= 1.0;
        (serves_nobody && retry_after > 1.0).then(|| retry_after.min(MAX_PAUSE))
    }

    fn is_in_use(&self) -> bool {
        let [oldest, .., latest] = self.sends;
        (latest - oldest) * self.rate <= 1.5 * RECENT_CALLS as f64
    }

    fn cut(&mut self, now: f64) {
        let Period { since, served } = self.period;
        let elapsed = now - since;
        if self.phase == Phase::Unlimited {
            self.rate = (served / elapsed.max(1.0)).max(MIN_FIRST_RATE);
            self.phase = Phase::Searching;
            self.searched_at = now;
        } else if elapsed >= 1.0 && served > 0.0 {
            let rate = CUT * (served / elapsed).min(self.rate);
            self.rate = rate.max(MAX_CUT * self.base).max(MIN_RATE);
            self.phase = Phase::Probing { progress: 0.0 };
        } else {
            return;
        }

        self.base = self.rate;
        self.cut_at = now;
        self.period = Period { since: now, served: 0.0 };
        if self.strays.appear_after_cut(self.rate) {
            self.phase = Phase::Searching;
        }
    }
}

/// Tells the 429s of a quota from *strays*, which come at any rate.
struct Strays {
    /// The strays that each served call excuses, once some have been found.
    tolerance: Option<f64>,
    /// How many more 429s cause no cut.
    credit: f64,
    /// The rate that later cuts are compared with, and the responses since it was set.
    peak: f64,
    served: f64,
    throttled: f64,
}

impl Strays {
    const fn new() -> Self {
        Self { tolerance: None, credit: 1.0, peak: 0.0, served: 0.0, throttled: 0.0 }
    }

    /// Records a served call, which is the last of a `run` of them.
    fn served(&mut self, run: u32) {
        self.served += 1.0;
        self.tolerance.take_if(|tolerance| f64::from(run) * *tolerance > STRAYS_MISSED);
        self.credit = match self.tolerance {
            Some(tolerance) => (self.credit + tolerance).min(STRAY_CREDIT),
            None => (self.credit + TOLERANCE).min(1.0),
        };
    }

    /// Spends a credit on a 429, if there is one.
    fn excuse(&mut self) -> bool {
        let has_credit = self.credit >= 1.0;
        if has_credit {
            self.credit -= 1.0;
        }
        has_credit
    }

    /// Records a cut to `rate`. Returns `true` if the rate has halved without ending the 429s.
    fn appear_after_cut(&mut self, rate: f64) -> bool {
        let has_halved = rate <= self.peak / 2.0;
        if !has_halved && rate <= self.peak {
            return false;
        }

        // A small rate survives a small share, which competing instances cause all the time.
        let min_share = (0.2 / rate).clamp(TOLERANCE, 0.02);
        let share = self.throttled / (self.throttled + self.served);
        let are_strays = has_halved && (min_share..=MAX_STRAYS).contains(&share);
        if are_strays {
            self.tolerance = Some(1.5 * self.throttled / self.served);
            self.credit = STRAY_CREDIT;
        }

        *self = Self { peak: rate, served: 0.0, throttled: 0.0, ..*self };
        are_strays
    }
}

#[cfg(test)]
mod tests {
    use std::ops::RangeInclusive;

    use self::Step::{Late, Refuse, Serve, Stray, Wait};
    use super::Rules;

    #[derive(Clone, Copy)]
    enum Step {
        /// This many calls are served, at this rate.
        Serve(u32, f64),
        /// This many calls get a 429, this many seconds apart.
        Refuse(u32, f64),
        /// A call that was sent at the very start gets a 429.
        Late,
        /// Of this many calls at the allowed rate, every nth gets a 429.
        Stray(u32, u32),
        Wait(f64),
    }

    /// Returns the rate after `steps`, and the pause that the last 429 has caused.
    fn run(steps: &[&[Step]], retry_after: f64) -> (Option<f64>, Option<f64>) {
        let mut rules = Rules::new();
        let mut now = 0.0;
        let mut pause = None;
        for &step in steps.iter().copied().flatten() {
            let count = match step {
                Serve(count, _) | Refuse(count, _) | Stray(count, _) => count,
                Late => {
                    pause = rules.throttled(0.0, now, retry_after);
                    continue;
                }
                Wait(time) => {
                    now += time;
                    continue;
                }
            };

            for number in 1..=count {
                let (time, is_served) = match step {
                    Serve(_, rate) => (1.0 / rate, true),
                    Refuse(_, time) => (time, false),
                    Stray(_, nth) => (1.0 / rules.rate().unwrap(), number % nth != 0),
                    Late | Wait(_) => unreachable!("they send no call"),
                };
                now += time;
                rules.sent(now);
                if is_served {
                    rules.served(now);
                } else {
                    pause = rules.throttled(now, now, retry_after);
                }
            }
        }
        (rules.rate(), pause)
    }

    /// The first cut, to 100 calls per second.
    const SEARCHING: &[Step] = &[Serve(1_000, 100.0), Refuse(2, 0.0)];
    /// The second cut, to 97. No credit is left.
    const PROBING: &[Step] = &[Serve(1_000, 100.0), Refuse(2, 0.0), Serve(110, 100.0), CUT];
    const CUT: Step = Refuse(1, 0.0);

    #[test]
    fn the_rate_follows_the_responses() {
        type Row = (&'static str, &'static [Step], &'static [Step], RangeInclusive<f64>);
        let table: [Row; _] = [
            ("the first cut", SEARCHING, &[], 99.0..=101.0),
            ("a first cut before any success", &[], &[Refuse(2, 0.0)], 5.0..=5.0),
            ("a search", SEARCHING, &[Serve(100, 200.0)], 149.0..=151.0),
            ("the second cut", PROBING, &[], 96.0..=98.0),
            ("slow growth at first", PROBING, &[Serve(1_000, 100.0)], 97.5..=99.0),
            ("fast growth later", PROBING, &[Serve(10_000, 1_000.0)], 300.0..=500.0),
            ("no growth while idle", PROBING, &[Serve(10_000, 10.0)], 96.0..=98.0),
            ("no search while idle", SEARCHING, &[Serve(10_000, 10.0)], 99.0..=101.0),
            ("an excused 429", PROBING, &[Serve(201, 90.0), CUT], 96.0..=98.0),
            ("a cut to the served rate", PROBING, &[Serve(150, 80.0), CUT, CUT], 77.0..=78.0),
            ("the deepest cut", PROBING, &[Serve(10, 5.0), CUT], 67.0..=69.0),
            ("no cut within a second", PROBING, &[Serve(40, 50.0), CUT], 96.0..=98.0),
            ("no cut without a success", PROBING, &[Wait(5.0), CUT], 96.0..=98.0),
            ("no cut for an earlier call", PROBING, &[Serve(150, 80.0), Late, Late], 96.0..=98.0),
            (
                "idle time doesn't deepen a cut",
                PROBING,
                &[Serve(30, 0.1), Serve(150, 97.0), Refuse(2, 0.0)],
                88.0..=95.0,
            ),
            ("spacing", PROBING, &[Refuse(2, 2.0)], 0.49..=0.51),
            ("the widest spacing", PROBING, &[Refuse(100, 15.0)], 0.066..=0.067),
            ("a success ends it", PROBING, &[Refuse(100, 15.0), Serve(1, 1.0)], 96.0..=98.0),
            ("5% of strays", PROBING, &[Stray(10_000, 20)], 100.0..=1e4),
            ("a third is no stray", PROBING, &[Stray(2_000, 3)], 0.1..=1.0),
            (
                "a search from the lowest rate",
                PROBING,
                &[Stray(2_000, 3), Serve(40, 1e3)],
                9.0..=13.0,
            ),
        ];
        for (case, start, steps, expected) in table {
            let rate = run(&[start, steps], 0.0).0.unwrap();
            assert!(expected.contains(&rate), "{case}: {rate}, expected {expected:?}");
        }
    }

    #[test]
    fn one_429_sets_no_limit() {
        assert_eq!(run(&[&[Serve(100, 100.0), CUT, Serve(201, 100.0), CUT]], 0.0).0, None);
    }

    #[test]
    fn strays_are_tolerated_only_while_they_last() {
        let is_cut = |calm| {
            let before: &[Step] = &[Stray(10_000, 20), Serve(calm, 1e6)];
            let after = &[Wait(2.0), Refuse(2, 0.0)];
            run(&[PROBING, before, after], 0.0).0 < run(&[PROBING, before], 0.0).0
        };
        assert!(!is_cut(15), "a short calm should keep the tolerance");
        assert!(is_cut(1_000), "a long calm should end the tolerance");
    }

    #[test]
    fn a_requested_delay_pauses_all_calls_only_if_none_is_served() {
        let table = [
            ("one 429", Refuse(1, 5.0), 30.0, None),
            ("a quick streak", Refuse(7, 0.01), 30.0, None),
            ("a long streak", Refuse(8, 0.01), 30.0, Some(30.0)),
            ("a slow streak", Refuse(3, 0.6), 30.0, Some(30.0)),
            ("a short delay", Refuse(8, 0.01), 1.0, None),
            ("an endless delay", Refuse(8, 0.01), 1e19, Some(60.0)),
        ];
        for (case, step, retry_after, expected) in table {
            let (_, pause) = run(&[PROBING, &[Serve(1, 100.0), step]], retry_after);
            assert_eq!(pause, expected, "{case}");
        }
    }
}
