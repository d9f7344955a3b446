//! Adaptive concurrency limits in front of a simulated server with a fixed capacity and a queue.

use std::assert_matches;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use mtaio::ConfigError;
use mtaio::limit::{
    AcquireError, Adaptation, AdaptiveConcurrency, AdaptiveConcurrencySettings, ConcurrencyLimiter,
    Limiter, LimiterExt, Outcome,
};
use mtaio::{Instant, Runtime, RuntimeExt};
use mtaio_sim::{Explore, Sim};
use mtaio_test::{WORKER, done_or_dropped, is_soak, ms, survives};

use crate::limit::concurrency::below;

/// A server that works on `capacity` requests concurrently, for about 20 ms each.
#[derive(Clone)]
struct Server {
    rt: Sim,
    slots: ConcurrencyLimiter,
    /// The time per request, in microseconds.
    work: Arc<std::sync::atomic::AtomicU64>,
}

impl Server {
    fn new(rt: &Sim, capacity: u32) -> Self {
        let slots = ConcurrencyLimiter::new(rt, capacity).expect("valid capacity");
        Self { rt: rt.clone(), slots, work: Arc::new(20_000.into()) }
    }

    async fn call(&self) {
        let _slot = self.slots.acquire().await.expect("should be admitted");
        let work = self.work.load(Ordering::SeqCst);
        let varied = work * 8 / 10 + below(&self.rt, work as usize * 4 / 10) as u64;
        self.rt.sleep(Duration::from_micros(varied)).await;
    }
}

/// Sends three times as many requests as the server can handle.
fn overload(
    rt: &Sim,
    limiter: &AdaptiveConcurrency,
    server: &Server,
) -> (Arc<AtomicBool>, mtaio::Task<()>) {
    let is_over = Arc::new(AtomicBool::new(false));
    let interval = Duration::from_millis(20) / (3 * server.slots.limit());
    let arrivals = {
        let (rt, is_over) = (rt.clone(), Arc::clone(&is_over));
        let (limiter, server) = (limiter.clone().max_waiting(20), server.clone());
        async move {
            while !is_over.load(Ordering::SeqCst) {
                let (limiter, server) = (limiter.clone(), server.clone());
                rt.spawn(async move {
                    let answer = limiter.run_judged(|()| Outcome::Success, server.call()).await;
                    assert_matches!(answer, Ok(()) | Err(AcquireError::Full { .. }));
                })
                .detach();
                rt.sleep(interval).await;
            }
        }
    };
    (is_over, rt.spawn(arrivals))
}

/// The mean, the lowest and the highest limit of one second.
async fn limits(rt: &Sim, limiter: &AdaptiveConcurrency) -> (f64, u32, u32) {
    let (mut sum, mut least, mut most) = (0, u32::MAX, 0);
    for _ in 0..100 {
        rt.sleep(ms(10)).await;
        let limit = limiter.limit();
        sum += limit;
        (least, most) = (least.min(limit), most.max(limit));
    }
    (f64::from(sum) / 100.0, least, most)
}

#[track_caller]
fn is_near((mean, least, most): (f64, u32, u32), optimum: u32) {
    let near = |limit: f64| (0.8..=1.3).contains(&(limit / f64::from(optimum)));
    assert!(near(mean), "mean {mean} ({least} to {most}), expected about {optimum}");
}

/// Each seed takes a second or so.
fn seeds() -> u64 {
    if is_soak() { 3 } else { 1 }
}

/// Under three times the load, the limit reaches the capacity within 5 seconds, from below and from above,
/// and again after the capacity was halved and doubled.
#[test]
#[ignore = "slow"]
fn it_finds_the_capacity_and_follows_it() {
    for (start, seeds) in [(4, 0..seeds()), (200, 3..3 + seeds())] {
        Sim::explore(
            Explore::new().seeds(seeds).max_polls(20_000_000).run_twice(1_000),
            move |rt| async move {
                let settings = Adaptation::new().start(start);
                let limiter = AdaptiveConcurrency::new(&rt, settings).unwrap();
                let server = Server::new(&rt, 32);
                let (is_over, arrivals) = overload(&rt, &limiter, &server);
                for capacity in [32, 16, 32] {
                    server.slots.set_limit(capacity).unwrap();
                    rt.sleep(ms(5_000)).await;
                    is_near(limits(&rt, &limiter).await, capacity);
                }
                is_over.store(true, Ordering::SeqCst);
                arrivals.await.unwrap();
                rt.sleep(ms(1_000)).await;
                assert_eq!(limiter.stats().concurrency.in_use, 0);
            },
        );
    }
}

/// The server takes twice as long for the same number of requests. That is not a queue.
#[test]
#[ignore = "slow"]
fn slower_work_is_not_mistaken_for_overload() {
    Sim::explore(
        Explore::new().seeds(0..seeds()).max_polls(20_000_000).run_twice(1_000),
        |rt| async move {
            let limiter = AdaptiveConcurrency::new(&rt, Adaptation::new()).unwrap();
            let server = Server::new(&rt, 32);
            let (is_over, arrivals) = overload(&rt, &limiter, &server);
            rt.sleep(ms(5_000)).await;
            server.work.store(40_000, Ordering::SeqCst);
            rt.sleep(ms(5_000)).await;
            is_near(limits(&rt, &limiter).await, 32);
            let latency = limiter.stats().latency.unwrap();
            assert!((ms(32)..ms(50)).contains(&latency), "{latency:?}");
            is_over.store(true, Ordering::SeqCst);
            arrivals.await.unwrap();
            rt.sleep(ms(1_000)).await;
        },
    );
}

#[derive(Clone, Copy)]
enum Told {
    Overload,
    Ignored,
    Dropped,
}

/// Calls that always time out never raise the limit, however they are reported.
#[test]
fn constant_timeouts_never_raise_the_limit() {
    for told in [Told::Overload, Told::Ignored, Told::Dropped] {
        Sim::run(0, |rt| async move {
            let settings = Adaptation::new().range(2..=100).start(10);
            let limiter = AdaptiveConcurrency::new(&rt, settings).unwrap();
            let tasks = [(); 40].map(|()| {
                let (rt, limiter) = (rt.clone(), limiter.clone());
                let spawner = rt.clone();
                spawner.spawn(async move {
                    for _ in 0..20 {
                        let permit = limiter.acquire().await.unwrap();
                        rt.sleep(ms(100)).await;
                        match told {
                            Told::Overload => limiter.complete(permit, Outcome::Overload),
                            Told::Ignored => limiter.complete(permit, Outcome::Ignore),
                            Told::Dropped => drop(permit),
                        }
                    }
                })
            });
            let mut last = limiter.limit();
            for _ in 0..500 {
                rt.sleep(ms(10)).await;
                let limit = limiter.limit();
                assert!(limit <= last, "the limit rose from {last} to {limit}");
                last = limit;
            }
            assert_eq!(last, if matches!(told, Told::Overload) { 2 } else { 10 });
            assert_eq!(limiter.stats().raised, 0);
            for task in tasks {
                task.await.unwrap();
            }
        });
    }
}

#[test]
fn a_limit_that_is_not_used_stays() {
    Sim::run(0, |rt| async move {
        let settings = Adaptation::new().start(20);
        let limiter = AdaptiveConcurrency::new(&rt, settings).unwrap();
        for _ in 0..500 {
            limiter.run_judged(|()| Outcome::Success, rt.sleep(ms(1))).await.unwrap();
        }
        assert_eq!((limiter.limit(), limiter.stats().raised), (20, 0));
        assert_eq!(limiter.stats().latency, Some(ms(1)));
    });
}

#[test]
fn few_failures_are_ignored_and_many_lower_the_limit_immediately() {
    Sim::run(0, |rt| async move {
        let settings = Adaptation::new().start(100);
        let limiter = AdaptiveConcurrency::new(&rt, settings).unwrap();
        for number in 1..=200 {
            let outcome = if number % 20 == 0 { Outcome::Overload } else { Outcome::Success };
            limiter.run_judged(|()| outcome, async {}).await.unwrap();
        }
        assert_eq!((limiter.limit(), limiter.stats().lowered), (100, 0));
        for number in 1..=6 {
            assert_eq!(limiter.limit(), 100, "the limit changed after call {number}");
            limiter.run_judged(|()| Outcome::Overload, async {}).await.unwrap();
        }
        assert_eq!((limiter.limit(), limiter.stats().lowered), (80, 1));
    });
}

#[test]
fn calls_that_started_under_another_limit_are_ignored() {
    Sim::run(0, |rt| async move {
        let settings = Adaptation::new().start(10);
        let limiter = AdaptiveConcurrency::new(&rt, settings).unwrap();
        let mut permits: Vec<_> = (0..10).map(|_| limiter.try_acquire().unwrap()).collect();
        rt.sleep(ms(5)).await;
        for permit in permits.drain(..) {
            limiter.complete(permit, Outcome::Overload);
        }
        assert_eq!(
            (limiter.limit(), limiter.stats().lowered),
            (8, 1),
            "the limit should be lowered only once"
        );
    });
}

#[test]
fn an_overweight_call_is_admitted_when_the_limiter_is_idle() {
    Sim::run(0, |rt| async move {
        let settings = Adaptation::new().range(1..=8).start(3);
        let limiter = AdaptiveConcurrency::new(&rt, settings).unwrap();
        assert!(limiter.try_acquire_many(9).is_err());
        let light = limiter.try_acquire().unwrap();
        assert!(limiter.try_acquire_many(5).is_err());
        drop(light);
        let heavy = limiter.acquire_many(5).await.unwrap();
        assert_eq!(heavy.weight(), 5);
        assert!(limiter.try_acquire().is_err());
        limiter.refund(heavy, 5);
        assert_eq!(limiter.stats().concurrency.in_use, 0);
    });
}

#[test]
fn nothing_is_lost_wherever_callers_are_dropped() {
    survives(|rt| async move {
        let settings = Adaptation::new().range(1..=6).start(2);
        let limiter = AdaptiveConcurrency::new(&rt, settings).unwrap();
        let workers: Vec<_> = (0..4_u64)
            .map(|number| {
                let (rt, limiter) = (rt.clone(), limiter.clone());
                let spawner = rt.clone();
                spawner.spawn_named(WORKER, async move {
                    for round in 0..4 {
                        let outcome =
                            if round == number { Outcome::Overload } else { Outcome::Success };
                        let run = limiter.run_judged(|()| outcome, rt.sleep(ms(number)));
                        run.await.unwrap();
                    }
                })
            })
            .collect();
        for worker in workers {
            done_or_dropped(worker.await);
        }
        let stats = limiter.stats().concurrency;
        assert_eq!((stats.in_use, stats.waiting), (0, 0));
        assert_eq!(stats.limit, limiter.limit());
        assert!(Instant::ZERO <= rt.now());
    });
}

#[test]
fn invalid_settings_are_rejected_by_name() {
    #[expect(clippy::reversed_empty_ranges, reason = "the mistake that is meant")]
    let mistakes = [
        (Adaptation::new().range(0..=5), "range", "0..=5"),
        (Adaptation::new().range(6..=5), "range", "6..=5"),
        (Adaptation::new().start(0), "start", "0"),
        (Adaptation::new().tolerance(1.0), "tolerance", "1"),
        (Adaptation::new().tolerance(-2.0), "tolerance", "-2"),
        (Adaptation::new().tolerance(f64::NAN), "tolerance", "NaN"),
        (Adaptation::new().tolerance(f64::INFINITY), "tolerance", "inf"),
    ];
    Sim::run(0, |rt| async move {
        for (settings, field, value) in mistakes {
            let built = AdaptiveConcurrency::new(&rt, settings).map(drop);
            let refused: ConfigError = built.unwrap_err();
            assert_eq!((refused.field(), refused.value()), (field, value));
        }
    });
}

#[test]
fn the_limit_stays_in_range_under_any_outcomes_and_reloads() {
    for seed in 0..20 {
        Sim::run(seed, |rt| async move {
            let mut settings = AdaptiveConcurrencySettings::default();
            let limiter = AdaptiveConcurrency::new(&rt, Adaptation::new()).unwrap();
            for _ in 0..30 {
                settings.min = 1 + below(&rt, 12) as u32;
                settings.max = [settings.min, 30, u32::MAX][below(&rt, 3)];
                let expected = limiter.limit().clamp(settings.min, settings.max);
                limiter.apply(&settings).unwrap();
                assert_eq!(limiter.limit(), expected, "a reload should only clamp the limit");

                let latency = ms([0, 1, 100, 60_000][below(&rt, 4)]);
                let overload_percent = [0, 0, 10, 100][below(&rt, 4)];
                for _ in 0..5 {
                    let permits: Vec<_> =
                        (0..40).map_while(|_| limiter.try_acquire().ok()).collect();
                    rt.sleep(latency).await;
                    for permit in permits {
                        let fails = below(&rt, 100) < overload_percent;
                        limiter.complete(
                            permit,
                            if fails { Outcome::Overload } else { Outcome::Success },
                        );
                        assert!((settings.min..=settings.max).contains(&limiter.limit()));
                    }
                    assert_eq!(limiter.stats().concurrency.limit, limiter.limit());
                }
            }
        });
    }
}
