//! Random puts, flushes and a shutdown, against a model that predicts the time and value of every
//! call. Times are random nanoseconds, so that no two events coincide.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use mtaio::batch::{Debouncer, DebouncerError};
use mtaio::time::{Backoff, timeout};
use mtaio::{GiveUp, Runtime, RuntimeExt};
use mtaio_sim::{Explore, Sim};
use mtaio_test::{first_seeds, ms, scaled};

use super::Log;

const KEYS: usize = 3;

#[derive(Clone, Copy, Debug, PartialEq)]
enum Outcome {
    Saved,
    Failed,
    GaveUp,
}

/// All times are relative to the beginning of the run.
#[derive(Debug)]
struct Plan {
    quiet: Duration,
    max_delay: Duration,
    backoff: Duration,
    /// The times of each key's puts. A value is its index.
    puts: [Vec<Duration>; KEYS],
    /// The latency and outcome of each key's calls, repeated as needed.
    scripts: [Vec<(Duration, Outcome)>; KEYS],
    /// When each flush begins, and its limit.
    flushes: Vec<(Duration, Duration)>,
    closed: Duration,
    /// When the first shutdown is dropped, and a second one begins.
    closed_again: Duration,
    cancelled: Duration,
}

#[derive(Clone, Copy, Debug)]
struct Call {
    start: Duration,
    end: Duration,
    value: usize,
    outcome: Outcome,
}

pub(super) fn time(rt: &Sim, max_millis: u64) -> Duration {
    Duration::from_nanos(1 + rt.entropy() % (max_millis * 1_000_000))
}

impl Plan {
    fn random(rt: &Sim) -> Self {
        let puts = |()| Vec::from_iter(BTreeSet::from_iter((0..20).map(|_| time(rt, 1_000))));
        let call = |_| {
            let outcomes = [Outcome::Saved, Outcome::Saved, Outcome::Failed, Outcome::GaveUp];
            let max_latency = if rt.entropy().is_multiple_of(8) { 400 } else { 40 };
            (time(rt, max_latency), outcomes[rt.entropy() as usize % 4])
        };
        let closed = ms(500) + time(rt, 700);
        let limit = time(rt, 150);
        let quiet = time(rt, 120);
        Self {
            quiet,
            max_delay: quiet + time(rt, 280),
            backoff: time(rt, 150),
            puts: [(); KEYS].map(puts),
            scripts: [(); KEYS].map(|()| (0..16).map(call).collect()),
            flushes: (0..3).map(|_| (time(rt, 400), time(rt, 100))).collect(),
            closed,
            closed_again: closed + time(rt, 100).min(limit / 2),
            cancelled: closed + limit,
        }
    }

    fn script(&self, key: usize, call: usize) -> (Duration, Outcome) {
        self.scripts[key][call % self.scripts[key].len()]
    }

    /// The first flush or shutdown after `time`.
    fn interruption(&self, time: Duration) -> Duration {
        let all = self.flushes.iter().map(|(at, _)| *at).chain([self.closed, self.closed_again]);
        all.filter(|at| *at > time).min().unwrap_or(Duration::MAX)
    }

    /// When the puts that no call has seen are due, if the key is free from `free` on.
    fn due(&self, unseen: &[Duration], free: Duration) -> Duration {
        let mut quiet = free.max(unseen[0] + self.quiet);
        for put in unseen {
            if *put < quiet {
                quiet = free.max(*put + self.quiet);
            }
        }
        quiet.min(unseen[0] + self.max_delay).min(self.interruption(unseen[0])).max(free)
    }

    /// The calls of a key, and its value that the shutdown returns.
    fn predict(&self, key: usize) -> (Vec<Call>, Option<usize>) {
        let puts = &self.puts[key][..self.puts[key].partition_point(|at| *at < self.closed)];
        let newest = puts.len().checked_sub(1);
        let mut calls = Vec::<Call>::new();
        loop {
            let last = calls.last().copied();
            let free = last.map_or(Duration::ZERO, |call| call.end);
            let unseen = &puts[last.map_or(0, |call| call.value + 1)..];
            let start = match last {
                _ if free > self.cancelled => return (calls, newest),
                Some(Call { outcome: Outcome::Failed, start, .. }) => {
                    (free + self.backoff).min(self.interruption(start)).max(free)
                }
                _ if !unseen.is_empty() => self.due(unseen, free),
                Some(Call { outcome: Outcome::GaveUp, .. }) => return (calls, newest),
                _ => return (calls, None),
            };
            if start > self.cancelled {
                return (calls, newest);
            }

            let (latency, outcome) = self.script(key, calls.len());
            let value = puts.partition_point(|at| *at < start) - 1;
            calls.push(Call { start, end: start + latency, value, outcome });
        }
    }

    /// When a flush returns, and with which keys.
    fn predict_flush(&self, at: Duration, limit: Duration) -> (Duration, BTreeSet<usize>) {
        let mut end = at;
        let mut unsaved = BTreeSet::new();
        for (key, puts) in self.puts.iter().enumerate() {
            let Some(value) = puts.iter().rposition(|put| *put < at) else { continue };
            let settles = |call: &Call| call.value >= value && call.outcome != Outcome::Failed;
            let call = self.predict(key).0.into_iter().find(settles);
            let settled = call.map_or(Duration::MAX, |call| call.end);
            let gave_up = call.is_some_and(|call| call.outcome == Outcome::GaveUp);
            if settled > at + limit || gave_up {
                unsaved.insert(key);
            }
            end = end.max(settled.min(at + limit));
        }
        (end, unsaved)
    }
}

async fn follows_the_model(rt: Sim) {
    let plan = Arc::new(Plan::random(&rt));
    let begun = rt.now();
    let calls: [Log<(Duration, usize)>; KEYS] = [(); KEYS].map(|()| Log::new());
    let errors = Log::new();
    let reported = errors.clone();
    let shared = (rt.clone(), Arc::clone(&plan), calls.clone());
    let debouncer = Debouncer::builder(&rt, plan.quiet, plan.max_delay)
        .backoff(Backoff::constant(plan.backoff))
        .on_error(move |key, error| _ = reported.push((*key, GiveUp::is_in(error))))
        .build(async move |(key, value): (usize, usize)| {
            let (rt, plan, calls) = shared.clone();
            let (latency, outcome) =
                plan.script(key, calls[key].push((rt.now() - begun, value)) - 1);
            rt.sleep(latency).await;
            match outcome {
                Outcome::Saved => Ok(()),
                Outcome::Failed => Err(anyhow::anyhow!("down")),
                Outcome::GaveUp => Err(GiveUp::new("invalid").into()),
            }
        })
        .unwrap();

    let write = async |key: usize| {
        for (value, at) in plan.puts[key].iter().enumerate() {
            rt.sleep_until(begun + *at).await;
            let expected = (*at > plan.closed).then_some(DebouncerError::ShutDown(value));
            assert_eq!(debouncer.put(key, value).err(), expected);
        }
    };
    let flush = async |(at, limit): (Duration, Duration)| {
        rt.sleep_until(begun + at).await;
        // Cancelling a flush changes no call.
        if let Ok(unsaved) = timeout(&rt, time(&rt, 200), debouncer.flush(limit)).await {
            let (end, expected) = plan.predict_flush(at, limit);
            assert_eq!((rt.now() - begun, unsaved.len()), (end, expected.len()), "{plan:?}");
            assert_eq!(BTreeSet::from_iter(unsaved), expected, "{plan:?}");
        }
    };
    let shutdown = async {
        rt.sleep_until(begun + plan.closed).await;
        let limit = plan.cancelled - plan.closed;
        let _ = timeout(&rt, plan.closed_again - plan.closed, debouncer.shutdown(limit)).await;
        (debouncer.shutdown(begun + plan.cancelled - rt.now()).await, rt.now() - begun)
    };
    let flushes = join_all(plan.flushes.iter().copied().map(flush));
    let (_, _, (unsaved, ended)) =
        futures::join!(join_all((0..KEYS).map(write)), flushes, shutdown);

    let mut end = plan.closed;
    for (key, made) in calls.iter().enumerate() {
        let (expected, left) = plan.predict(key);
        let starts: Vec<_> = expected.iter().map(|call| (call.start, call.value)).collect();
        assert_eq!(made.all(), starts, "key {key} of {plan:?}");
        let returned = unsaved.iter().filter(|(of, _)| *of == key).map(|(_, value)| *value);
        assert_eq!(Vec::from_iter(returned), Vec::from_iter(left), "key {key} of {plan:?}");

        let has_failed = |call: &&Call| call.outcome != Outcome::Saved && call.end < plan.cancelled;
        let failed = expected.iter().filter(has_failed);
        let failed: Vec<_> = failed.map(|call| (key, call.outcome == Outcome::GaveUp)).collect();
        assert_eq!(Vec::from_iter(errors.all().into_iter().filter(|(of, _)| *of == key)), failed);
        end = expected.iter().map(|call| call.end).fold(end, Duration::max);
        if expected.last().is_some_and(|call| call.outcome == Outcome::Failed) {
            end = plan.cancelled;
        }
    }
    assert_eq!(ended, end.min(plan.cancelled));

    let stats = debouncer.stats();
    let late = plan.puts.iter().flatten().filter(|at| **at > plan.closed).count();
    assert_eq!((stats.puts, stats.rejected), (20 * KEYS as u64, late as u64));
    assert_eq!(stats.calls, calls.iter().map(|made| made.all().len() as u64).sum::<u64>());
    assert_eq!(stats.failed, errors.all().len() as u64);
    assert_eq!(stats.gave_up, errors.all().iter().filter(|(_, gave_up)| *gave_up).count() as u64);
    assert_eq!(stats.unsaved, unsaved.len());
}

#[test]
fn calls_flushes_and_shutdowns_follow_the_model() {
    Sim::explore(Explore::new().seeds(first_seeds(scaled(2_000))), follows_the_model);
}
