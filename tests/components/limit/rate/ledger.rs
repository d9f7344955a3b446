//! Records what a limiter admits, and checks it against the rate.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use mtaio::Instant;

/// How late a waiter may be without loss.
pub const GRACE: Duration = Duration::from_millis(3);

/// All events, in order.
#[derive(Clone)]
pub struct Ledger {
    burst: u32,
    lines: Arc<Mutex<Vec<(Instant, Line)>>>,
}

#[derive(Clone, Copy, Debug)]
pub enum Line {
    /// The new rate, per second.
    Rate(f64),
    Admitted(u32),
    Refunded(u32),
}

impl Ledger {
    pub fn new(burst: u32, rate: f64) -> Self {
        Self { burst, lines: Arc::new(Mutex::new(vec![(Instant::ZERO, Line::Rate(rate))])) }
    }

    pub fn note(&self, now: Instant, line: Line) {
        self.lines().push((now, line));
    }

    fn lines(&self) -> MutexGuard<'_, Vec<(Instant, Line)>> {
        self.lines.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Checks that no token was created: any time window admits at most a full burst, plus the refill during
    /// that window and the grace period, plus refunds.
    ///
    /// A waiter records its admission when it is polled, a little later. So the order within an instant is
    /// unknown.
    pub fn check_windows(&self) {
        let lines = self.lines();
        let same_instant = |one: usize, other: usize| {
            lines.get(other).is_some_and(|&(instant, _)| instant == lines[one].0)
        };
        let (mut rate_before, mut fastest) = (0.0, 0.0_f64);
        for (first, &(start, line)) in lines.iter().enumerate() {
            if let Line::Rate(rate) = line {
                rate_before = rate;
                fastest = fastest.max(rate);
            }
            if first > 0 && same_instant(first, first - 1) {
                continue;
            }
            let (mut rate, mut last) = (rate_before, start);
            let (mut admitted, mut may) = (0, f64::from(self.burst));
            for (index, &(now, line)) in lines.iter().enumerate().skip(first) {
                may += rate * (now - last).as_secs_f64();
                last = now;
                match line {
                    Line::Rate(new) => (rate, fastest) = (new, fastest.max(new)),
                    Line::Admitted(weight) => admitted += weight,
                    Line::Refunded(weight) => may += f64::from(weight),
                }
                let may = may + fastest * GRACE.as_secs_f64() + 1e-5;
                assert!(
                    same_instant(index, index + 1) || f64::from(admitted) <= may,
                    "admitted {admitted} from {start:?} to {now:?}, limit {may}: {lines:?}"
                );
            }
        }
    }

    /// Checks that no token was lost or created: `available` lies between a model that makes up for every delay
    /// up to the grace, and one that makes up for none.
    pub fn check_available(&self, now: Instant, available: u32) {
        let burst = f64::from(self.burst);
        let most = (burst - self.debt(now, GRACE.as_secs_f64())).floor() + 1e-6;
        let least = (burst - self.debt(now, 0.0)).floor().max(0.0) - 1e-6;
        let there = f64::from(available);
        assert!(
            (least - 1.0..=most + 1.0).contains(&there),
            "{there} available at {now:?}, expected {least} to {most}"
        );
    }

    /// The number of missing tokens.
    fn debt(&self, end: Instant, grace: f64) -> f64 {
        let (mut debt, mut rate, mut last) = (0.0_f64, 0.0, Instant::ZERO);
        let mut lines = self.lines().clone();
        // Refunds of an instant come last, so that none is lost, or first, so that most are.
        lines.sort_by_key(|&(now, line)| (now, matches!(line, Line::Refunded(_)) == (grace > 0.0)));
        // An admission may precede a change of the rate at the same instant.
        let mut fastest = 0.0_f64;
        for (now, line) in lines {
            debt -= rate * (now - last).as_secs_f64();
            if now > last {
                fastest = rate;
            }
            last = now;
            match line {
                Line::Rate(new) => (rate, fastest) = (new, fastest.max(new)),
                Line::Admitted(weight) => debt = debt.max(-grace * fastest) + f64::from(weight),
                Line::Refunded(weight) => debt -= f64::from(weight),
            }
        }
        debt -= rate * (end - last).as_secs_f64();
        debt.max(0.0)
    }
}
