//! An adaptive limit notices a stall, in whichever order the calls end afterwards.

#![allow(clippy::unwrap_used, reason = "helpers of tests")]

use std::sync::{Arc, Mutex};
use std::time::{Duration, SystemTime};

use mtaio::limit::{Adaptation, AdaptiveConcurrency, AdaptivePermit, Limiter, Outcome};
use mtaio_runtime::{Instant, Runtime, TaskName};
use mtaio_sim::Sim;

const LATENCY: Duration = Duration::from_millis(500);
const STALL: Duration = Duration::from_mins(10);

/// A runtime whose clock the test sets.
#[derive(Clone)]
struct Clock {
    rt: Sim,
    now: Arc<Mutex<Instant>>,
}

impl Clock {
    fn set(&self, now: Instant) {
        *self.now.lock().unwrap() = now;
    }

    fn advance(&self, time: Duration) {
        self.set(self.now() + time);
    }
}

impl Runtime for Clock {
    type Sleep = <Sim as Runtime>::Sleep;

    fn now(&self) -> Instant {
        *self.now.lock().unwrap()
    }

    fn wall_clock(&self) -> SystemTime {
        self.rt.wall_clock()
    }

    fn entropy(&self) -> u64 {
        self.rt.entropy()
    }

    fn id_entropy(&self) -> u64 {
        self.rt.id_entropy()
    }

    fn sleep_until(&self, deadline: Instant) -> Self::Sleep {
        self.rt.sleep_until(deadline)
    }

    fn spawn_detached<F>(&self, name: TaskName, future: F)
    where
        F: Future<Output = ()> + Send + 'static,
    {
        self.rt.spawn_detached(name, future);
    }

    fn spawn_blocking(&self, job: Box<dyn FnOnce() + Send>) {
        self.rt.spawn_blocking(job);
    }
}

/// Starts as many of `calls` calls as the limit admits.
fn begin(limiter: &AdaptiveConcurrency, calls: usize) -> Vec<AdaptivePermit<'_>> {
    (0..calls).map_while(|_| limiter.try_acquire_many(1).ok()).collect()
}

fn succeed<'a>(
    limiter: &'a AdaptiveConcurrency,
    calls: impl IntoIterator<Item = AdaptivePermit<'a>>,
) {
    for call in calls {
        limiter.complete(call, Outcome::Success);
    }
}

/// Stalls a process with 15 calls in flight, which `resume` ends. Then the demand rises to 100
/// calls, which the service can handle. Checks that the limit follows within 30 s.
#[track_caller]
fn assert_limit_grows_after(
    resume: impl for<'a> FnOnce(&Clock, &'a AdaptiveConcurrency, Vec<AdaptivePermit<'a>>),
) {
    let limit = Sim::run(0, async |rt| {
        let clock = Clock { now: Arc::new(Mutex::new(rt.now())), rt };
        let limiter = AdaptiveConcurrency::new(&clock, Adaptation::new()).unwrap();
        let run = |rounds, demand| {
            for _ in 0..rounds {
                let calls = begin(&limiter, demand);
                clock.advance(LATENCY);
                succeed(&limiter, calls);
            }
        };

        run(40, 15);
        let calls = begin(&limiter, 15);
        clock.advance(STALL);
        resume(&clock, &limiter, calls);

        run(10, 15);
        run(60, 100);
        limiter.limit()
    });
    assert!(limit >= 100, "the limit is {limit}");
}

#[test]
fn the_calls_that_span_a_stall_may_end_first() {
    assert_limit_grows_after(|_, limiter, calls| succeed(limiter, calls));
}

#[test]
fn a_new_call_may_end_before_the_calls_that_span_a_stall() {
    assert_limit_grows_after(|clock, limiter, calls| {
        let quick = begin(limiter, 1);
        clock.advance(LATENCY / 10);
        succeed(limiter, quick);
        succeed(limiter, calls);
    });
}

#[test]
fn a_thread_may_report_a_time_that_it_has_read_before_the_stall() {
    assert_limit_grows_after(|clock, limiter, mut calls| {
        succeed(limiter, calls.pop());

        // This is what the limiter sees if a thread is stalled just after it has read the clock.
        let now = clock.now();
        clock.set(now - STALL + LATENCY);
        succeed(limiter, calls.pop());
        clock.set(now);

        succeed(limiter, calls);
    });
}
