//! One breaker on many threads, which the simulator can't show.

use std::sync::Barrier;
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64, Ordering};
use std::thread;
use std::time::Duration;

use mtaio::policy::{BreakerSettings, BreakerState, PolicyEvent};
use mtaio_test::{Host, Rng, TokioCurrentThread, watched};
use mtaio_tokio::Tokio;

use crate::policy::breaker::{DEFAULTS, breaker, builder, call};

const THREADS: u64 = 4;
const NANO: Duration = Duration::from_nanos(1);
const HOUR: Duration = Duration::from_hours(1);

/// Runs `body` on several threads, which begin together.
fn at_once(body: impl Fn(u64) + Sync) {
    let begin = Barrier::new(THREADS as usize);
    thread::scope(|scope| {
        for thread in 0..THREADS {
            let (begin, body) = (&begin, &body);
            scope.spawn(move || {
                begin.wait();
                body(thread);
            });
        }
    });
}

fn on_a_runtime(name: &'static str, body: impl FnOnce(Tokio) + Send + 'static) {
    watched(name, || TokioCurrentThread::run(async |rt| body(rt)));
}

#[test]
fn its_counts_match_the_recorded_calls() {
    on_a_runtime("counts", |rt| {
        for window in [16, 64, 1_000] {
            let breaker = breaker(&rt, BreakerSettings { window, failure_rate: 1.0, ..DEFAULTS });
            for _ in 0..5 {
                // A third of the calls fails.
                at_once(|thread| {
                    for number in 0..2_000 {
                        assert!(call(&breaker, (number + thread) % 3 != 0));
                    }
                });
                let stats = breaker.stats();
                assert_eq!((stats.calls, stats.state), (window.into(), BreakerState::Closed));
                let expected = f64::from(window) / 3.0;
                let off = stats.failures as f64 - expected;
                assert!(off.abs() <= expected * 0.5 + 2.0 * THREADS as f64, "{stats:?}");
                // A full window of successes leaves no failure in it.
                for _ in 0..window {
                    assert!(call(&breaker, true));
                }
                assert_eq!(breaker.stats().failures, 0);
            }
        }
    });
}

#[test]
fn it_opens_once_at_the_threshold() {
    on_a_runtime("opens once", |rt| {
        for _ in 0..100 {
            let opened = std::sync::Arc::new(AtomicU32::new(0));
            let config =
                BreakerSettings { window: 100, failure_rate: 0.5, open_for: HOUR, ..DEFAULTS };
            let counted = std::sync::Arc::clone(&opened);
            let builder = builder(&rt, config).listener(move |event: &PolicyEvent| {
                if let PolicyEvent::Opened { .. } = event {
                    counted.fetch_add(1, Ordering::SeqCst);
                }
            });
            let breaker = builder.build().unwrap();
            for _ in 0..100 {
                assert!(call(&breaker, true));
            }
            let failed = AtomicU64::new(0);
            at_once(|_| {
                while call(&breaker, false) {
                    failed.fetch_add(1, Ordering::SeqCst);
                }
            });
            let failed = failed.load(Ordering::SeqCst);
            // Calls that had begun when the breaker opened don't count.
            assert!((50..50 + THREADS).contains(&failed), "{failed}");
            assert_eq!((opened.load(Ordering::SeqCst), breaker.stats().opened), (1, 1));
        }
    });
}

#[test]
fn probes_are_bounded_and_it_never_gets_stuck() {
    on_a_runtime("probes", |rt| {
        const PROBES: u32 = 3;
        for round in 0..30 {
            let settings = BreakerSettings {
                window: 10,
                probes: PROBES,
                failure_rate: 1.0,
                open_for: Duration::from_millis(1),
                ..BreakerSettings::default()
            };
            let breaker = breaker(&rt, settings);
            crate::policy::breaker::open(&breaker);
            while breaker.try_begin().map(drop).is_err() {
                thread::yield_now();
            }
            // The breaker is half-open. Within `open_for`, no probe slot is granted twice.
            let patient = BreakerSettings { open_for: HOUR, ..settings };
            breaker.apply(&patient).unwrap();
            let (alive, most) = (AtomicU32::new(0), AtomicU32::new(0));
            at_once(|_| {
                for number in 0..200 {
                    if let Ok(probe) = breaker.try_begin() {
                        most.fetch_max(alive.fetch_add(1, Ordering::SeqCst) + 1, Ordering::SeqCst);
                        // Rarely, because each yield costs a time slice on a busy machine.
                        if number % 20 == 0 {
                            thread::yield_now();
                        }
                        alive.fetch_sub(1, Ordering::SeqCst);
                        drop(probe);
                    }
                }
            });
            assert!(most.load(Ordering::SeqCst) <= PROBES, "round {round}");
            assert_eq!(breaker.state(), BreakerState::HalfOpen);
            assert!(call(&breaker, true));
            assert_eq!(breaker.state(), BreakerState::Closed);
        }
    });
}

/// The breaker changes its state as often as it can while calls of all ages end. No stale call counts, so
/// the counts are exact after a reset.
#[test]
fn calls_of_all_ages() {
    on_a_runtime("ages", |rt| {
        for is_timed in [false, true] {
            let config = BreakerSettings {
                failure_rate: 0.3,
                min_calls: Some(4),
                probes: 2,
                open_for: NANO,
                ..DEFAULTS
            };
            let config = if is_timed {
                BreakerSettings { time_window: Some(HOUR), ..config }
            } else {
                BreakerSettings { window: 16, ..config }
            };
            let breaker = breaker(&rt, config);
            let is_up = AtomicBool::new(true);
            at_once(|thread| {
                let mut old = Vec::new();
                let mut rng = Rng::new(thread);
                for number in 0..20_000 {
                    let draw = rng.next_u64();
                    if number % 64 == 0 {
                        is_up.store(draw >> 60 & 1 == 0, Ordering::SeqCst);
                    }
                    if let Ok(call) = breaker.try_begin() {
                        old.push(call);
                    }
                    if old.len() > (draw >> 40) as usize % 16 {
                        let old = old.swap_remove((draw >> 33) as usize % old.len());
                        match draw >> 61 {
                            0 => drop(old),
                            _ if is_up.load(Ordering::SeqCst) => old.success(),
                            _ => old.failure(),
                        }
                    }
                    if thread == 0 && number % 1_000 == 0 {
                        breaker.reset();
                    }
                }
            });
            let stats = breaker.stats();
            assert!(stats.opened > 100, "{stats:?}");
            assert!(stats.failures <= stats.calls, "{stats:?}");
            breaker.reset();
            assert_eq!((breaker.stats().calls, breaker.stats().failures), (0, 0));
            for failure in 1..4 {
                assert!(call(&breaker, false));
                assert_eq!((breaker.stats().calls, breaker.stats().failures), (failure, failure));
            }
            assert_eq!(breaker.state(), BreakerState::Closed);
            assert!(call(&breaker, false));
            assert_eq!(breaker.stats().opened, stats.opened + 1);
        }
    });
}
