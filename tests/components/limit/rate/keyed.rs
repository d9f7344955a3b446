//! Rates per key: each key has its own tokens, and memory follows the number of active keys.

use std::assert_matches;
use std::collections::{HashMap, HashSet};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use allocation_counter::measure;
use mtaio::limit::{
    AcquireError, KeyedRateLimiter, Rate, RateSettings, TryAcquireError, WeightError,
};
use mtaio::{Retryable, Runtime, RuntimeExt};
use mtaio_runtime::Ambient;
use mtaio_sim::Sim;
use mtaio_test::{WORKER, Wakes, done_or_dropped, on_every_runtime, poll_with, survives};

use crate::limit::rate::{at, limiter, ms, per_second};

fn keyed(rt: &Sim, rate: Rate, burst: u32) -> KeyedRateLimiter<u64> {
    KeyedRateLimiter::new(rt, rate, burst).expect("valid burst")
}

/// Each key behaves as an independent limiter.
#[test]
fn each_key_behaves_like_a_separate_limiter() {
    Sim::run(0, |rt| async move {
        for rate in [per_second(1_000_000_000), per_second(250), Rate::per_day(1).unwrap()] {
            let keyed = keyed(&rt, rate, 3);
            let mut single = HashMap::new();
            let mut now = rt.now();
            for step in 0..20_000_u64 {
                let bits = rt.entropy();
                let (key, weight) = (bits % 50, 1 + (bits >> 8) as u32 % 3);
                let own = single.entry(key).or_insert_with(|| limiter(&rt, rate, 3));
                let expected = own.try_acquire_many_at(weight, now);
                assert_eq!(
                    keyed.try_acquire_many_at(&key, weight, now),
                    expected,
                    "{rate}, {step}"
                );
                if expected.is_ok() && bits >> 60 == 0 {
                    keyed.refund(&key, weight);
                    own.refund(weight);
                }
                // Mostly a short time, and sometimes a long one.
                let most = if bits >> 54 == 1 { 1_000_000 } else { 1 };
                now += rate.period() * ((bits >> 16) as u32 % 4) * most / 8;
            }
            assert!(keyed.stats().keys <= 50);
        }
    });
}

/// A key takes one machine word, which can't hold a time at full precision.
#[test]
fn rates_per_key_are_kept_to_a_millionth() {
    Sim::run(0, |rt| async move {
        for count in [3, 44_100, 1_000_003, 700_000_000] {
            let (keyed, start) = (keyed(&rt, per_second(count), 1), rt.now());
            let mut now = start;
            for _ in 0..=20_000 {
                while let Err(refused) = keyed.try_acquire_at(&7, now) {
                    now += refused.retry_after().unwrap();
                }
            }
            let (took, needs) = ((now - start).as_secs_f64(), 20_000.0 / f64::from(count));
            // Instants are whole nanoseconds.
            let error = (took - needs).abs() - 1e-9;
            assert!(error <= needs * 1e-6, "{count}/s: {took} s instead of {needs} s");
        }
    });
}

/// The tables have just doubled, as with a million keys.
#[test]
#[ignore = "slow"]
fn keys_take_forty_bytes_each_at_most() {
    const COUNT: u64 = 125_000;
    Sim::run(0, |rt| async move {
        let keyed = keyed(&rt, Rate::per_day(1).unwrap(), 1);
        let now = rt.now();
        let taken = measure(|| {
            for key in 0..COUNT {
                assert!(keyed.try_acquire_at(&key, now).is_ok());
            }
        });
        let beyond = taken.bytes_current as f64 / COUNT as f64 - size_of::<u64>() as f64;
        assert!(beyond <= 40.0, "{beyond} bytes a key");
        let stats = keyed.stats();
        assert_eq!(stats.keys as u64, COUNT);
        assert!(stats.bytes as i64 >= taken.bytes_current);

        // All but a hundredth of the keys are idle. Look-ups of the active ones free their memory.
        let later = now + Duration::from_hours(24);
        let live = COUNT / 100;
        let fresh = KeyedRateLimiter::<u64>::new(&rt, keyed.rate(), 1).unwrap();
        let needs = measure(|| {
            for key in 0..live {
                assert!(fresh.try_acquire_at(&key, later).is_ok());
            }
        });
        let given_back = measure(|| {
            for _ in 0..500 {
                for key in 0..live {
                    let _admitted_or_not = keyed.try_acquire_at(&key, later);
                }
            }
        });
        let left = taken.bytes_current + given_back.bytes_current;
        assert!(
            left <= 2 * needs.bytes_current,
            "{left} bytes left, {} needed",
            needs.bytes_current
        );
        assert_eq!(keyed.stats().keys as u64, live);
    });
}

/// A steady stream of new keys, each of which soon goes idle.
#[test]
#[ignore = "slow"]
fn transient_keys_leave_nothing_behind() {
    Sim::run(0, |rt| async move {
        let keyed = keyed(&rt, per_second(1_000), 1);
        let mut now = rt.now();
        let mut most = 0;
        let grown = measure(|| {
            for key in 0..200_000_u64 {
                assert!(keyed.try_acquire_at(&key, now).is_ok());
                now += Duration::from_micros(10);
                most = most.max(keyed.stats().keys);
            }
        });
        // A hundred keys are active at any time, in sixteen tables. On ARM, hashbrown leaves more
        // tombstones, so a table more often has the next size until it is swept.
        let per_table = if cfg!(target_feature = "sse2") { 32 } else { 56 };
        assert!(most <= 16 * per_table, "{most} keys");
        assert!(grown.bytes_max <= 16 * 64 * 20, "{} bytes", grown.bytes_max);
    });
}

/// A client may make up keys: beyond `max_keys` they take no memory, and share one rate.
async fn keys_beyond_the_limit_share_a_rate<R: Runtime>(rt: R) {
    let rate = Rate::per_minute(1).expect("valid rate");
    let limiter = KeyedRateLimiter::new(&rt, rate, 2).expect("valid burst").max_keys(3);
    for key in 0..3_u64 {
        assert!(limiter.try_acquire(&key).is_ok());
    }
    assert!(limiter.try_acquire(&10).is_ok() && limiter.try_acquire(&11).is_ok());
    for key in 12..1_000 {
        assert!(limiter.try_acquire(&key).is_err());
    }
    assert_eq!(limiter.stats().keys, 3);
    assert!(limiter.try_acquire(&0).is_ok(), "existing keys should keep their own rate");
    // A waiter for a new key gets the shared tokens.
    limiter.refund(&12, 1);
    assert_eq!(limiter.acquire(&13).await, Ok(()));
    assert!(limiter.try_acquire(&14).is_err());
    assert!(
        limiter.remove(&0) && limiter.try_acquire(&14).is_ok(),
        "a removal should make room for a new key"
    );
    limiter.clear();
    for key in 20..25 {
        assert!(limiter.try_acquire(&key).is_ok(), "{key}");
    }
    assert!(limiter.try_acquire(&25).is_err());
}

/// Owned keys, looked up by reference.
#[test]
fn keys_are_cloned_once_and_dropped() {
    Sim::run(0, |rt| async move {
        let keyed = KeyedRateLimiter::<String>::new(&rt, per_second(10), 1).unwrap();
        keyed.clear(); // On macOS, a mutex allocates when it is first locked.
        let owned = measure(|| {
            assert!(keyed.try_acquire("ada").is_ok());
            assert!(keyed.try_acquire("ada").is_err());
            assert!(keyed.remove("ada") && !keyed.remove("ada"));
            assert!(keyed.try_acquire("ada").is_ok());
            keyed.clear();
            assert!(keyed.try_acquire("ada").is_ok());
            keyed.clear();
        });
        assert_eq!(owned.bytes_current, 0);
        for name in ["ada", "bob"] {
            assert!(keyed.try_acquire(name).is_ok());
        }
        for _ in 0..100 {
            rt.sleep(ms(100)).await;
            for number in 0..100 {
                assert!(keyed.try_acquire(&format!("passes by {number}")).is_ok());
            }
        }
        assert!(keyed.stats().keys < 1_000);
    });
}

#[test]
fn invalid_weights_and_settings_are_rejected() {
    Sim::run(0, |rt| async move {
        assert!(KeyedRateLimiter::<u8>::new(&rt, per_second(1), 0).is_err());
        let keyed = keyed(&rt, per_second(1), 3);
        for weight in [0, 4, u32::MAX] {
            let error = WeightError::new(weight, 3);
            assert_eq!(keyed.try_acquire_many(&1, weight), Err(TryAcquireError::Weight(error)));
        }
        assert_eq!(keyed.stats().keys, 0);
    });
}

/// Tasks on several threads share keys, and get no more tokens than there are.
async fn no_token_is_created<R: Runtime>(rt: R) {
    let rate = Rate::per_day(1).expect("valid rate");
    let keyed = KeyedRateLimiter::<u32>::new(&rt, rate, 5).expect("valid burst");
    let tasks: Vec<_> = (0..4)
        .map(|_| {
            let (rt, keyed) = (rt.clone(), keyed.clone());
            rt.clone().spawn(async move {
                let mut admitted = 0;
                for _ in 0..20 {
                    admitted += (0..30).filter(|key| keyed.try_acquire(key).is_ok()).count();
                    rt.yield_now().await;
                }
                admitted
            })
        })
        .collect();
    let mut admitted = 0;
    for task in tasks {
        admitted += task.await.expect("the task should finish");
    }
    assert_eq!(admitted, 5 * 30);
    let refused = keyed.try_acquire(&0).expect_err("the limit should be reached");
    assert!(refused.retry_after().is_some_and(|after| after > ms(86_000_000)));
}

on_every_runtime!(
    seeds = 5;
    no_token_is_created,
    waiters_never_exceed_the_rate,
    cancelled_waiters_leave_the_key_free,
    keys_beyond_the_limit_share_a_rate,
);

async fn waiters_never_exceed_the_rate<R: Runtime>(rt: R) {
    let keyed = KeyedRateLimiter::<String>::new(&rt, per_second(500), 2).expect("valid burst");
    let start = rt.now();
    let tasks: Vec<_> = (0..20)
        .map(|number| {
            let keyed = keyed.clone();
            let key = if number % 2 == 0 { "ada" } else { "bob" };
            rt.spawn(async move { keyed.acquire(key).await })
        })
        .collect();
    for task in tasks {
        assert_eq!(task.await.expect("the task should finish"), Ok(()));
    }
    // Ten calls for each key, two of which are admitted immediately.
    assert!(rt.now() - start >= ms(2) * 8, "{:?}", rt.now() - start);
    let refused = keyed.acquire_many("ada", 3).await;
    assert_eq!(refused, Err(WeightError::new(3, 2).into()));
}

/// Waiters that cancel in arrival order.
fn fifty_give_up(keyed: &KeyedRateLimiter<u64>) {
    let wakes = Wakes::new();
    let mut waiters: Vec<_> = (0..50).map(|_| Box::pin(keyed.acquire(&7))).collect();
    for waiter in &mut waiters {
        assert!(poll_with(waiter.as_mut(), &wakes).is_pending());
    }
    waiters.into_iter().for_each(drop);
}

async fn cancelled_waiters_leave_the_key_free<R: Runtime>(rt: R) {
    let rate = Rate::per_minute(1).expect("valid rate");
    let keyed = KeyedRateLimiter::new(&rt, rate, 1).expect("valid burst");
    keyed.try_acquire(&7).expect("`try_acquire` should succeed");
    fifty_give_up(&keyed);
    let next = keyed.try_acquire(&7).expect_err("the limit should be reached").retry_after();
    assert!(next.is_some_and(|next| next <= ms(60_000)), "{next:?}");
}

#[test]
fn waiters_for_a_key_are_admitted_in_order() {
    Sim::run(0, |rt| async move {
        let keyed = keyed(&rt, per_second(10), 2);
        let waits = (0..6).map(|_| async {
            keyed.acquire(&7).await.unwrap();
            rt.now() - at(0)
        });
        let waited = futures_util::future::join_all(waits).await;
        assert_eq!(waited, [0, 0, 100, 200, 300, 400].map(ms));
        // No token is left, and none is owed.
        assert_eq!(
            keyed.try_acquire(&7).map_err(|refused| refused.retry_after()),
            Err(Some(ms(100)))
        );
    });
}

#[test]
fn waiters_move_up_when_an_earlier_one_is_cancelled() {
    Sim::run(0, |rt| async move {
        let keyed = keyed(&rt, per_second(10), 1);
        let next = || keyed.try_acquire(&7).unwrap_err().retry_after();
        keyed.try_acquire(&7).unwrap();
        let wakes = Wakes::new();
        let mut first = Box::pin(keyed.acquire(&7));
        assert!(poll_with(first.as_mut(), &wakes).is_pending());
        let mut second = Box::pin(keyed.acquire(&7));
        assert!(poll_with(second.as_mut(), &wakes).is_pending());
        assert_eq!(next(), Some(ms(300)));

        drop(second);
        assert_eq!(next(), Some(ms(200)));
        let mut second = Box::pin(keyed.acquire(&7));
        assert!(poll_with(second.as_mut(), &wakes).is_pending());
        drop(first);
        assert_eq!(next(), Some(ms(200)));
        second.await.unwrap();
        assert_eq!(rt.now(), at(100));

        // A token that was used is not refunded.
        assert_eq!(next(), Some(ms(100)));
    });
}

#[test]
fn waiters_that_are_cancelled_in_order_leave_the_key_free() {
    Sim::run(0, |rt| async move {
        let keyed = keyed(&rt, per_second(20), 1);
        keyed.try_acquire(&7).unwrap();
        fifty_give_up(&keyed);
        keyed.acquire(&7).await.unwrap();
        assert_eq!(rt.now(), at(50));
        rt.sleep(ms(50)).await;
        assert!(keyed.try_acquire(&7).is_ok());
    });
}

#[test]
fn a_key_that_is_waited_for_may_be_refunded_and_removed() {
    Sim::run(0, |rt| async move {
        let keyed = keyed(&rt, per_second(10), 1);
        keyed.try_acquire(&7).unwrap();
        let wakes = Wakes::new();
        let mut waits = [(); 2].map(|()| Box::pin(keyed.acquire(&7)));
        for waiter in &mut waits {
            assert!(poll_with(waiter.as_mut(), &wakes).is_pending());
        }
        let [mut first, second] = waits;
        keyed.refund(&7, 1);
        assert_eq!(wakes.count(), 1, "the waiter should be woken immediately");
        assert!(poll_with(first.as_mut(), &wakes).is_ready());

        assert!(keyed.remove(&7) && !keyed.remove(&7));
        assert!(keyed.try_acquire(&7).is_ok(), "the key should have its full burst again");
        second.await.unwrap();
        assert_eq!(rt.now(), at(100), "the waiter should be admitted on schedule");
        assert_eq!(keyed.stats().keys, 1);
    });
}

/// Most keys are in tables that are no longer accessed.
#[test]
fn idle_keys_are_evicted_while_a_single_one_is_used() {
    Sim::run(0, |rt| async move {
        let keyed = keyed(&rt, per_second(1), 1);
        let empty = keyed.stats().bytes;
        for key in 0..200_000 {
            keyed.try_acquire(&key).unwrap();
        }
        assert!(keyed.stats().bytes > 3_000_000);
        for _ in 0..60 {
            rt.sleep(ms(1_000)).await;
            keyed.acquire(&7).await.unwrap();
        }
        let stats = keyed.stats();
        assert_eq!(stats.keys, 1);
        assert!(stats.bytes - empty < 1_000, "{} bytes", stats.bytes - empty);
    });
}

#[test]
fn a_wait_under_a_key_that_is_too_long_costs_nothing() {
    Sim::run(0, |rt| async move {
        let keyed = keyed(&rt, per_second(10), 1);
        keyed.try_acquire(&7).unwrap();
        let inherits = |millis| Ambient::empty().with_deadline(at(millis));
        let late = inherits(99).attach(keyed.acquire(&7)).await;
        assert_matches!(late, Err(AcquireError::Elapsed(_)));
        assert_eq!(rt.now(), at(0));
        assert_eq!(inherits(100).attach(keyed.acquire(&7)).await, Ok(()));
        assert_eq!(rt.now(), at(100));
    });
}

/// Waiters hold more than a burst while the table moves its epoch, at some power of two of nanoseconds.
#[test]
fn reservations_survive_a_move_of_the_epoch() {
    for (rate, bits) in [per_second(1_000_000_000), per_second(1)]
        .into_iter()
        .flat_map(|rate| (30..56_u32).map(move |bits| (rate, bits)))
    {
        Sim::run(0, |rt| async move {
            let (keyed, period) = (keyed(&rt, rate, 1), rate.period());
            let Some(before) = Duration::from_nanos(1 << bits).checked_sub(period * 20) else {
                return;
            };
            rt.sleep(before).await;
            let start = rt.now();
            keyed.try_acquire(&7).unwrap();
            let waits = futures_util::future::join_all((1..=40).map(|_| keyed.acquire(&7)));
            let looks = async {
                for _ in 0..40 {
                    let refused = keyed.try_acquire(&7).unwrap_err();
                    let due = rt.now() + refused.retry_after().unwrap();
                    assert_eq!(due, start + period * 41, "wrong due time with {bits} bits");
                    rt.sleep(period).await;
                }
            };
            futures_util::future::join(waits, looks).await;
            assert_eq!(rt.now(), start + period * 40);
        });
    }
}

/// Whenever waiters are dropped, no window of time admits too much.
#[test]
fn cancelled_waits_create_no_token() {
    survives(|rt| async move {
        let keyed = keyed(&rt, per_second(100), 2);
        let admitted = Arc::new(Mutex::new(Vec::new()));
        let workers: Vec<_> = (0..4_u64)
            .map(|number| {
                let (rt, keyed) = (rt.clone(), keyed.clone());
                let admitted = Arc::clone(&admitted);
                rt.clone().spawn_named(WORKER, async move {
                    for turn in 0..4 {
                        if (turn + number) % 3 == 0 {
                            let wait = keyed.acquire(&7);
                            if mtaio::time::timeout(&rt, ms(15), wait).await.is_err() {
                                continue;
                            }
                        } else {
                            keyed.acquire_many(&7, 1).await.unwrap();
                        }
                        admitted.lock().unwrap().push(rt.now());
                    }
                })
            })
            .collect();
        for worker in workers {
            done_or_dropped(worker.await);
        }
        let admitted = admitted.lock().unwrap();
        for (place, begin) in admitted.iter().enumerate() {
            for (more, end) in admitted[place..].iter().enumerate() {
                // A late timer moves an admission closer to the next one.
                let most = 2 + (*end - *begin + ms(25)).as_millis() / 10;
                assert!(more as u128 <= most, "admitted {more} in {:?}", *end - *begin);
            }
        }
    });
}

#[test]
fn new_settings_keep_the_missing_tokens() {
    Sim::run(0, |rt| async move {
        let (keyed, single) = (keyed(&rt, per_second(10), 10), limiter(&rt, per_second(10), 10));
        assert!(keyed.try_acquire_many(&1, 4).is_ok() && single.try_acquire_many(4).is_ok());
        assert!(keyed.try_acquire_many(&2, 10).is_ok());
        let mut waiter = Box::pin(keyed.acquire(&2));
        assert!(poll_with(waiter.as_mut(), &Wakes::new()).is_pending());

        let settings = RateSettings { rate: per_second(1_000), burst: 6 };
        keyed.apply(&settings).unwrap();
        single.apply(&settings).unwrap();
        assert_eq!((keyed.rate(), keyed.burst()), (settings.rate, 6));
        for _ in 0..2 {
            assert!(keyed.try_acquire(&1).is_ok() && single.try_acquire().is_ok());
        }
        assert!(keyed.try_acquire(&1).is_err() && single.try_acquire().is_err());
        let start = rt.now();
        waiter.await.unwrap();
        assert!(rt.now() - start <= ms(1), "the waiter should get the new rate");
    });
}

#[test]
fn settings_of_two_threads_leave_all_keys_at_one_rate() {
    Sim::run(0, |rt| async move {
        let keyed = keyed(&rt, per_second(1), 1);
        let both = [10, 1_000].map(|rate| RateSettings { rate: per_second(rate), burst: 1 });
        for round in 1..=50 {
            std::thread::scope(|scope| {
                for settings in &both {
                    scope.spawn(|| keyed.apply(settings).unwrap());
                }
            });
            let now = at(1_000 * round);
            let pauses = (0..100).map(|key| {
                keyed.try_acquire_at(&key, now).unwrap();
                keyed.try_acquire_at(&key, now).unwrap_err().retry_after()
            });
            assert_eq!(HashSet::<_>::from_iter(pauses).len(), 1, "round {round}");
        }
    });
}
