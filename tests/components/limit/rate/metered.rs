//! Costs that are settled after the call, and pauses.

#![allow(clippy::unwrap_used, reason = "a test may fail")]

use std::cell::{Cell, RefCell};
use std::future::pending;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures::future::join_all;
use mtaio::limit::{
    AcquireError, KeyedRateLimiter, MAX_PAUSE, Metered, RateLimiter, RateSettings, Reservation,
    TryAcquireError, Window, WindowLimiter,
};
use mtaio::time::{Deadline, timeout};
use mtaio::{Instant, Retryable, Runtime, RuntimeExt};
use mtaio_sim::{Explore, Sim};
use mtaio_test::{WORKER, done_or_dropped, is_soak, survives};

use super::{at, ms, per_second};

const QUOTA: u32 = 1_000;
const PERIOD: Duration = Duration::from_secs(10);

/// Each kind of limiter, with a quota of 1,000 per 10 s.
#[derive(Clone)]
enum Any {
    Rate(RateLimiter),
    Keyed(KeyedRateLimiter<String>),
    Window(WindowLimiter),
}

const KINDS: usize = 4;

impl Any {
    fn new(rt: &Sim, kind: usize) -> Self {
        let window = |window| Self::Window(WindowLimiter::new(rt, window, QUOTA).unwrap());
        match kind {
            0 => Self::Rate(RateLimiter::new(rt, per_second(100), QUOTA).unwrap()),
            1 => Self::Keyed(KeyedRateLimiter::new(rt, per_second(100), QUOTA).unwrap()),
            2 => window(Window::Fixed(PERIOD)),
            _ => window(Window::Sliding(PERIOD)),
        }
    }

    async fn reserve(&self, estimate: u32) -> Result<Reservation, AcquireError> {
        match self {
            Self::Rate(limiter) => limiter.reserve(estimate).await,
            Self::Keyed(limiter) => limiter.reserve("key", estimate).await,
            Self::Window(limiter) => limiter.reserve(estimate).await,
        }
    }

    fn try_reserve(&self, estimate: u32) -> Result<Reservation, TryAcquireError> {
        match self {
            Self::Rate(limiter) => limiter.try_reserve(estimate),
            Self::Keyed(limiter) => limiter.try_reserve("key", estimate),
            Self::Window(limiter) => limiter.try_reserve(estimate),
        }
    }

    fn try_acquire(&self, weight: u32) -> Result<(), TryAcquireError> {
        match self {
            Self::Rate(limiter) => limiter.try_acquire_many(weight),
            Self::Keyed(limiter) => limiter.try_acquire_many("key", weight),
            Self::Window(limiter) => limiter.try_acquire_many(weight).map(drop),
        }
    }

    fn pause_until(&self, until: Instant) {
        match self {
            Self::Rate(limiter) => limiter.pause_until(until),
            Self::Keyed(limiter) => limiter.pause_until("key", until),
            Self::Window(limiter) => limiter.pause_until(until),
        }
    }

    #[track_caller]
    fn has_exactly(&self, tokens: u32) {
        assert_eq!(self.try_acquire(tokens), Ok(()));
        assert!(self.try_acquire(1).is_err(), "expected only {tokens} tokens");
    }

    fn retry_after(&self) -> Duration {
        self.try_acquire(1).unwrap_err().retry_after().unwrap()
    }
}

fn for_each_kind(scenario: impl AsyncFn(Sim, Any, usize)) {
    for kind in 0..KINDS {
        Sim::run(0, |rt| scenario(rt.clone(), Any::new(&rt, kind), kind));
    }
}

#[test]
fn settling_refunds_or_charges_the_difference() {
    for_each_kind(async |_, limiter, _| {
        limiter.reserve(500).await.unwrap().settle(100);
        limiter.reserve(50).await.unwrap().settle(250);
        limiter.reserve(300).await.unwrap().settle(0);
        drop(limiter.reserve(300).await.unwrap().on_failure(30));
        limiter.has_exactly(QUOTA - 100 - 250 - 30);
    });
}

#[test]
fn calls_that_time_out_cannot_exceed_the_quota() {
    for_each_kind(async |rt, limiter, _| {
        let mut started = 0;
        for _ in 0..100 {
            let call = async {
                let _reservation = limiter.try_reserve(QUOTA / 2)?;
                started += 1;
                pending::<Result<(), TryAcquireError>>().await
            };
            assert!(!matches!(timeout(&rt, ms(1), call).await, Ok(Ok(()))));
        }
        assert_eq!(started, 2);
    });
}

#[test]
fn try_reserve_settles_alike_and_its_rejection_says_when_to_retry() {
    for_each_kind(async |rt, limiter, _| {
        limiter.try_reserve(500).unwrap().settle(100);
        limiter.try_reserve(50).unwrap().settle(250);
        limiter.try_reserve(300).unwrap().settle(0);
        drop(limiter.try_reserve(300).unwrap().on_failure(30));
        assert!(limiter.try_reserve(QUOTA).is_err());
        limiter.has_exactly(QUOTA - 100 - 250 - 30);

        let delay = limiter.try_reserve(500).unwrap_err().retry_after().unwrap();
        rt.sleep(delay - ms(1)).await;
        assert!(limiter.try_reserve(500).is_err());
        rt.sleep(ms(1)).await;
        assert_eq!(limiter.try_reserve(500).unwrap().estimate(), 500);
    });
}

#[test]
fn a_refund_admits_a_waiter_immediately() {
    for_each_kind(async |rt, limiter, _| {
        let all = limiter.reserve(QUOTA).await.unwrap();
        let settle = async {
            rt.sleep(ms(1)).await;
            all.settle(1);
        };
        let (waiter, ()) = futures::join!(limiter.reserve(900), settle);
        assert_eq!((waiter.unwrap().estimate(), rt.now()), (900, at(1)));
    });
}

#[test]
fn debt_is_paid_off_before_the_next_call() {
    for_each_kind(async |rt, limiter, kind| {
        limiter.reserve(100).await.unwrap().settle(3_500);
        // A bucket refills gradually, whereas windows pay 1,000 at a time.
        let due = ms(if kind < 2 { 25_010 } else { 30_000 });
        assert_eq!(limiter.retry_after(), due);
        limiter.reserve(1).await.unwrap().settle(1);
        assert_eq!(rt.now(), Instant::ZERO + due);
    });
}

#[test]
fn debt_is_paid_off_while_the_limiter_is_idle() {
    for_each_kind(async |rt, limiter, _| {
        limiter.reserve(100).await.unwrap().settle(3_500);
        rt.sleep(4 * PERIOD).await;
        limiter.has_exactly(QUOTA);
    });
}

#[test]
fn the_largest_costs_saturate() {
    for_each_kind(async |_, limiter, _| {
        let reservations = join_all((0..QUOTA).map(|_| limiter.reserve(1))).await;
        reservations.into_iter().for_each(|reservation| reservation.unwrap().settle(u32::MAX));
        assert!(limiter.retry_after() > Duration::from_hours(100 * 365 * 24));
    });
}

#[test]
fn usage_stays_within_the_quota_when_estimates_are_wrong() {
    const CALLERS: u64 = 8;
    const MAX_COST: u64 = 400;
    let seeds = if is_soak() { 200 } else { 3 };
    // Estimates are ten times too low, ten times too high, or anything in between.
    for (kind, error) in (0..KINDS).flat_map(|kind| [(kind, -1.0), (kind, 1.0), (kind, 0.0)]) {
        Sim::explore(Explore::new().seeds(0..seeds), |rt| async move {
            let (limiter, end) = (Any::new(&rt, kind), at(600_000));
            let used = Cell::new(0);
            let caller = async |_| {
                while rt.now() < end {
                    let random = (rt.entropy() % 2_001) as f64 / 1_000.0 - 1.0;
                    let factor = 10_f64.powf(if error == 0.0 { random } else { error });
                    let cost = 10 + rt.entropy() % if factor > 2.0 { 90 } else { MAX_COST - 10 };
                    let reservation = limiter.reserve((cost as f64 * factor) as u32).await.unwrap();
                    used.set(used.get() + cost);
                    let periods = (rt.now() - Instant::ZERO).as_secs_f64() / PERIOD.as_secs_f64();
                    let allowed = f64::from(QUOTA) * (1.0 + periods) + (CALLERS * MAX_COST) as f64;
                    assert!(used.get() as f64 <= allowed, "{kind}: {used:?} at {:?}", rt.now());
                    rt.sleep(ms(rt.entropy() % 200)).await;
                    reservation.settle(cost as u32);
                }
            };
            join_all((0..CALLERS).map(caller)).await;
            // A window admits an estimate only if it fits, so high estimates leave some of it unused.
            let least = if kind < 2 { 57_000 } else { 12_000 };
            assert!(used.get() >= least, "{kind}, {error}: only {used:?} of 60,000");
        });
    }
}

#[test]
fn a_cancelled_call_pays_its_estimate_only_once_it_has_reserved() {
    for kind in 0..KINDS {
        survives(|rt| async move {
            let limiter = Any::new(&rt, kind);
            let first = limiter.reserve(600).await.unwrap();
            let has_reserved = Arc::new(AtomicBool::new(false));
            let worker = rt.spawn_named(WORKER, {
                let (rt, limiter, has_reserved) =
                    (rt.clone(), limiter.clone(), has_reserved.clone());
                async move {
                    let reservation = limiter.reserve(600).await.unwrap();
                    has_reserved.store(true, Ordering::SeqCst);
                    rt.yield_now().await;
                    reservation.settle(500);
                }
            });
            rt.yield_now().await;
            first.settle(0);
            let is_done = done_or_dropped(worker.await).is_some();
            let if_cancelled = if has_reserved.load(Ordering::SeqCst) { 600 } else { 0 };
            limiter.has_exactly(QUOTA - if is_done { 500 } else { if_cancelled });
        });
    }
}

#[test]
fn a_pause_is_never_shortened() {
    for_each_kind(async |rt, limiter, _| {
        let reservation = limiter.reserve(800).await.unwrap();
        limiter.pause_until(at(30_000));
        limiter.pause_until(at(1_000));
        reservation.settle(0);
        assert_eq!(limiter.retry_after(), ms(30_000));
        // Enough lookups and time for a keyed limiter to sweep its tables.
        for _ in 0..2_900 {
            rt.sleep(ms(10)).await;
            limiter.try_acquire(1).unwrap_err();
        }
        let faster = RateSettings { rate: per_second(1_000_000), burst: 5 };
        match &limiter {
            Any::Rate(limiter) => limiter.apply(&faster).unwrap(),
            Any::Keyed(limiter) => limiter.apply(&faster).unwrap(),
            Any::Window(_) => {}
        }
        limiter.reserve(1).await.unwrap().settle(1);
        assert!((at(30_000)..at(30_002)).contains(&rt.now()), "{:?}", rt.now());
    });
}

#[test]
fn a_pause_is_capped_and_one_in_the_past_changes_nothing() {
    for_each_kind(async |rt, limiter, _| {
        rt.sleep(ms(5)).await;
        limiter.pause_until(rt.now());
        limiter.has_exactly(QUOTA);
        limiter.pause_until(Instant::MAX);
        assert_eq!(limiter.retry_after(), MAX_PAUSE);
        let late = Deadline::after(&rt, ms(60_000)).run(&rt, limiter.reserve(1)).await;
        assert!(matches!(late, Ok(Err(AcquireError::Elapsed(_)))) && rt.now() == at(5));
    });
}

#[test]
fn a_pause_holds_back_callers_that_are_already_waiting() {
    for_each_kind(async |rt, limiter, _| {
        limiter.has_exactly(QUOTA);
        let admitted = RefCell::new(Vec::new());
        let waiters = join_all((0..3).map(async |_| {
            limiter.reserve(1).await.unwrap().settle(1);
            admitted.borrow_mut().push(rt.now());
        }));
        futures::join!(waiters, async { limiter.pause_until(at(25_000)) });
        assert_eq!(admitted.borrow()[0], at(25_000));
    });
}

#[test]
fn new_settings_keep_the_debt() {
    Sim::run(0, |rt| async move {
        let limiter = RateLimiter::new(&rt, per_second(100), 100).unwrap();
        limiter.reserve(100).await.unwrap().settle(600);
        limiter.apply(&RateSettings { rate: per_second(10), burst: 10 }).unwrap();
        assert_eq!(Any::Rate(limiter.clone()).retry_after(), ms(50_100));
        limiter.pause_for(Duration::MAX);
        assert_eq!(Any::Rate(limiter).retry_after(), MAX_PAUSE);
    });
}

#[test]
fn debts_and_pauses_belong_to_one_key_and_are_forgotten_afterwards() {
    Sim::run(0, |rt| async move {
        let limiter = KeyedRateLimiter::<String>::new(&rt, per_second(10), 10).unwrap();
        let reservation = limiter.reserve("ada", 1).await.unwrap();
        assert!(limiter.remove("ada"));
        reservation.settle(50);
        limiter.pause_until("bob", at(2_000));
        assert_eq!(
            ["ada", "bob", "eve"].map(|key| limiter.try_acquire(key).is_ok()),
            [false, false, true]
        );
        assert_eq!(limiter.stats().keys, 3);
        for _ in 0..200 {
            rt.sleep(ms(1_000)).await;
            limiter.try_acquire("eve").unwrap();
        }
        assert_eq!(limiter.stats().keys, 1);

        let full = limiter.clone().max_keys(0);
        full.pause_until("new", Instant::MAX);
        assert!(full.try_acquire("other").is_err() && limiter.stats().keys == 1);
        full.clear();
        assert_eq!(full.try_acquire_many("other", 10), Ok(()));
    });
}
