//! How the work of a call grows with the number of endpoints.

use std::future::{pending, poll_fn};
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::task::Poll;

use mtaio::limit::{ConcurrencyLimiter, Rate, RateLimiter};
use mtaio::policy::{
    BreakerSettings, Endpoints, EndpointsBuilder, Hedge, Policy, Retry, RetryBudget,
};
use mtaio::{Instant, Runtime};
use mtaio_sim::Sim;
use mtaio_test::{Hooked, Hooks, LONG, in_virtual_time, ms};

use super::{Calls, Fault, retrying};

/// Enough for several cooperative yields.
const CALLS: u64 = 300;

type Order = fn(usize) -> EndpointsBuilder<usize>;

const LEAST_BUSY: Order = |count| Endpoints::least_busy(0..count);
const IN_ORDER: Order = |count| Endpoints::in_order(0..count);

/// Counts the calls to a runtime.
#[derive(Clone, Default)]
struct Meter {
    clock_reads: Arc<AtomicU64>,
    draws: Arc<AtomicU64>,
}

impl Hooks for Meter {
    fn now(&self, rt: &impl Runtime) -> Instant {
        self.clock_reads.fetch_add(1, Ordering::Relaxed);
        rt.now()
    }

    fn entropy(&self, rt: &impl Runtime) -> u64 {
        self.draws.fetch_add(1, Ordering::Relaxed);
        rt.entropy()
    }
}

#[derive(Clone, Copy, Debug, Default)]
struct Work {
    /// With the breakers of [`visible`], each visit to an endpoint is one of these.
    clock_reads: u64,
    draws: u64,
    bytes: u64,
    polls: u64,
}

impl Work {
    async fn of(meter: &Meter, future: impl Future<Output = ()>) -> Self {
        meter.clock_reads.store(0, Ordering::Relaxed);
        meter.draws.store(0, Ordering::Relaxed);

        let mut work = Self::default();
        let mut future = pin!(future);
        let measured = poll_fn(|cx| {
            let mut polled = Poll::Pending;
            let allocated = allocation_counter::measure(|| polled = future.as_mut().poll(cx));
            work.bytes += allocated.bytes_total;
            work.polls += 1;
            polled
        });
        measured.await;

        work.clock_reads = meter.clock_reads.load(Ordering::Relaxed);
        work.draws = meter.draws.load(Ordering::Relaxed);
        work
    }

    #[track_caller]
    fn assert_at_most(self, factor: f64, base: Self) {
        let counts = |work: Self| [work.clock_reads, work.draws, work.bytes, work.polls];
        let mut pairs = counts(self).into_iter().zip(counts(base));
        // The number of polls can be tiny, and depends on when the task last yielded.
        let is_within = pairs.all(|(count, base)| count as f64 <= factor * (base + 1) as f64);
        assert!(is_within, "{self:?} should be at most {factor} times {base:?}");
    }
}

/// A breaker that counts slow calls, so that a check of its endpoint's health reads the clock.
fn visible(min_calls: u32) -> BreakerSettings {
    BreakerSettings {
        window: 1_000,
        min_calls: Some(min_calls),
        slow_after: Some(LONG),
        ..BreakerSettings::default()
    }
}

/// Adds `count` limits that are never reached to each endpoint.
fn with_limits(builder: EndpointsBuilder<usize>, count: usize) -> EndpointsBuilder<usize> {
    builder.configure(move |_, mut endpoint| {
        for _ in 0..count {
            let limiter = ConcurrencyLimiter::new(endpoint.runtime(), 1_000)?;
            endpoint = endpoint.concurrency_limit(&limiter);
        }
        Ok(endpoint)
    })
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Trouble {
    None,
    FirstAttemptFails,
    FirstAttemptHangs,
    HalfAreEjected,
    OneIsLeft,
}

fn work_of_calls(builder: EndpointsBuilder<usize>, trouble: Trouble) -> Work {
    Sim::run(0, |rt| async move {
        let rt = Hooked { rt, hooks: Meter::default() };
        let has_ejections = matches!(trouble, Trouble::HalfAreEjected | Trouble::OneIsLeft);
        let min_calls = if has_ejections { 1 } else { 1_000 };
        let endpoints = builder.breaker(visible(min_calls)).build(&rt).unwrap();
        let retry = Retry::constant(ms(100)).any_error().build().unwrap();
        let every_call = RetryBudget::builder(1.0).build().unwrap();
        let hedge = Hedge::after(ms(10)).unwrap().budget(&every_call);
        let policy = Policy::builder(&rt).retry(retry).hedge(hedge);
        let policy: Calls = policy.build().unwrap();

        // This also locks each endpoint's mutex, which on macOS allocates the first time.
        let count = endpoints.stats().endpoints.len();
        if has_ejections {
            let ejected = if trouble == Trouble::OneIsLeft { count - 1 } else { count / 2 };
            for _ in 0..ejected {
                endpoints
                    .run_once(&policy, async |_, _| Err::<(), _>(Fault::Down))
                    .await
                    .unwrap_err();
            }
            let stats = endpoints.stats().endpoints;
            assert_eq!(stats.iter().filter(|endpoint| endpoint.is_ejected).count(), ejected);
        }

        let calls = async {
            for _ in 0..CALLS {
                let attempts = AtomicU64::new(0);
                let call = endpoints.run(&policy, async |server, _| {
                    match (attempts.fetch_add(1, Ordering::Relaxed), trouble) {
                        (0, Trouble::FirstAttemptFails) => Err(Fault::Down),
                        (0, Trouble::FirstAttemptHangs) => pending().await,
                        _ => Ok(*server),
                    }
                });
                call.await.unwrap();
            }
        };
        Work::of(&rt, calls).await
    })
}

/// Compares 1,000 endpoints with 40, without limits and with one that is never reached.
#[track_caller]
fn assert_flat(order: Order, trouble: Trouble) {
    for limits in [0, 1] {
        let work = |count| work_of_calls(with_limits(order(count), limits), trouble);
        let mut base = work(40);
        // In a long list, most calls are their endpoint's first, which allocates its breaker's window.
        base.bytes += CALLS * 160;
        work(1_000).assert_at_most(1.2, base);
    }
}

#[test]
fn the_work_of_a_healthy_call_is_flat() {
    assert_flat(LEAST_BUSY, Trouble::None);
    assert_flat(IN_ORDER, Trouble::None);
}

#[test]
fn the_work_of_a_retried_call_is_flat() {
    assert_flat(LEAST_BUSY, Trouble::FirstAttemptFails);
    assert_flat(IN_ORDER, Trouble::FirstAttemptFails);
}

#[test]
fn the_work_of_a_hedged_call_is_flat() {
    assert_flat(LEAST_BUSY, Trouble::FirstAttemptHangs);
    assert_flat(IN_ORDER, Trouble::FirstAttemptHangs);
}

#[test]
fn the_work_of_a_call_is_flat_while_half_of_the_endpoints_are_ejected() {
    assert_flat(LEAST_BUSY, Trouble::HalfAreEjected);
}

#[test]
fn a_call_that_has_only_one_endpoint_left_costs_little_more_than_a_scan() {
    let work = work_of_calls(LEAST_BUSY(200), Trouble::OneIsLeft);
    assert!(work.clock_reads <= CALLS * 250, "{work:?}");
}

/// The work of one call that finds every endpoint a minute away from its next token.
fn work_of_waiting(builder: EndpointsBuilder<usize>, may_wait: bool) -> Work {
    Sim::run(0, |rt| async move {
        let rt = Hooked { rt, hooks: Meter::default() };
        let max_wait = ms(if may_wait { 120_000 } else { 5_000 });
        let endpoints = builder.breaker(visible(1_000)).configure(move |_, endpoint| {
            let rate = RateLimiter::new(endpoint.runtime(), Rate::per_minute(1)?, 1)?;
            let rate = rate.max_wait(max_wait)?;
            rate.try_acquire().unwrap();
            Ok(endpoint.rate_limit(&rate))
        });
        let endpoints = endpoints.build(&rt).unwrap();
        let policy: Calls = Policy::builder(&rt).build().unwrap();

        let call = async {
            let reply = endpoints.run(&policy, async |server, _| Ok(*server)).await;
            assert_eq!(reply.is_ok(), may_wait, "{reply:?}");
        };
        Work::of(&rt, call).await
    })
}

#[test]
fn the_work_of_a_call_that_waits_or_is_rejected_is_linear() {
    for order in [LEAST_BUSY, IN_ORDER] {
        for may_wait in [true, false] {
            let work = |count| work_of_waiting(order(count), may_wait);
            work(1_024).assert_at_most(10.0, work(128));
        }
    }
}

async fn a_loop_of_500_ready_calls_yields<R: Runtime>(rt: R) {
    let policy = retrying(&rt);
    for count in [1, 3, 40] {
        for limits in [0, 1, 2] {
            let endpoints = with_limits(LEAST_BUSY(count), limits).build(&rt).unwrap();
            let calls_in_poll = AtomicU64::new(0);
            let mut calls = pin!(async {
                for _ in 0..500 {
                    endpoints.run(&policy, async |server, _| Ok(*server)).await.unwrap();
                    calls_in_poll.fetch_add(1, Ordering::Relaxed);
                }
            });

            // A task yields after 128 operations. Each limit is one, and so is the call itself.
            let max_calls = 128 / (limits as u64 + 1) + 1;
            let checked = poll_fn(|cx| {
                let polled = calls.as_mut().poll(cx);
                let made = calls_in_poll.swap(0, Ordering::Relaxed);
                assert!(made <= max_calls, "{made} calls, {count} endpoints, {limits} limits");
                polled
            });
            checked.await;
        }
    }
}

in_virtual_time!(seeds = 1; a_loop_of_500_ready_calls_yields);
