//! Rates and their arithmetic, at given instants.

use std::sync::atomic::{AtomicU32, Ordering};
use std::thread;
use std::time::Duration;

use mtaio::limit::{Rate, RateLimiter, RateSettings, TryAcquireError, WeightError};
use mtaio::{ConfigError, Instant, Retryable, Runtime, RuntimeExt};
use mtaio_sim::Sim;
use mtaio_test::{Wakes, poll_with};

use crate::limit::rate::{at, limiter, ms, per_second};

const DAY: Duration = Duration::from_hours(24);

/// When `count` calls after an empty bucket are admitted, by `retry_after`.
fn time_of(limiter: &RateLimiter, start: Instant, count: u32) -> Duration {
    let mut now = start;
    for _ in 0..count {
        while let Err(refused) = limiter.try_acquire_at(now) {
            now += refused.retry_after().expect("expected a retry delay");
        }
    }
    now - start
}

#[test]
fn rates_are_kept_to_a_millionth() {
    Sim::run(0, |rt| async move {
        let per_second =
            [1_u64, 3, 7, 1_000, 44_100, 1_000_003, 300_000_007, 700_000_000, 1_000_000_000];
        let others = [(1, DAY), (7, DAY), (1, DAY * 365), (1, DAY * 36_000)];
        let rates = per_second.map(|count| (count, Duration::from_secs(1)));
        for (count, period) in rates.into_iter().chain(others) {
            let rate = Rate::new(count, period).unwrap();
            let limiter = limiter(&rt, rate, 1);
            limiter.try_acquire_at(rt.now()).unwrap();
            // A clock lasts 584 years.
            let items = (300 * 365 * DAY.as_secs() * count / period.as_secs()).min(20_000) as u32;
            let took = time_of(&limiter, rt.now(), items).as_secs_f64();
            let needs = f64::from(items) * period.as_secs_f64() / count as f64;
            // `retry_after` is rounded to a nanosecond.
            let error = (took - needs).abs() - 1e-9;
            assert!(error <= needs * 1e-6, "{count} in {period:?}: {took} s instead of {needs} s");
        }
    });
}

#[test]
fn a_large_burst_is_as_exact() {
    Sim::run(0, |rt| async move {
        for (rate, burst) in
            [(1_000_000_000, 1_000_000_000), (1, u32::MAX / 2), (700_000_000, 1_000_000)]
        {
            let limiter = limiter(&rt, per_second(rate), burst);
            let start = rt.now();
            limiter.try_acquire_many_at(burst, start).unwrap();
            let refused = limiter.try_acquire_many_at(burst, start).unwrap_err();
            let took = refused.retry_after().unwrap().as_secs_f64();
            let needs = f64::from(burst) / f64::from(rate);
            assert!((took / needs - 1.0).abs() < 1e-6, "{took} instead of {needs}");
        }
    });
}

/// The arithmetic holds for centuries: an idle limiter is as full after one as after a second.
#[test]
fn the_arithmetic_holds_for_centuries() {
    Sim::run(0, |rt| async move {
        for rate in [per_second(1_000_000_000), per_second(1_000), Rate::per_day(1).unwrap()] {
            let limiter = limiter(&rt, rate, 3);
            let mut now = rt.now();
            for step in 0..200_u32 {
                for _ in 0..3 {
                    assert_eq!(limiter.try_acquire_at(now), Ok(()), "{rate} at {now:?}");
                }
                assert!(limiter.try_acquire_at(now).is_err(), "{rate} at {now:?}");
                // A slightly earlier instant is as good as this one.
                assert!(limiter.try_acquire_at(now - rate.period()).is_err());
                now += rate.period() * 3 + Duration::from_nanos(1 << (step % 56));
            }
        }
    });
}

#[test]
fn a_new_rate_keeps_the_debt() {
    Sim::run(0, |rt| async move {
        let limiter = limiter(&rt, per_second(10), 10);
        limiter.try_acquire_many(8).unwrap();
        for (rate, owed_for) in [(100, 80), (1, 8_000), (1_000, 8), (10, 800)] {
            limiter.set_rate(per_second(rate)).unwrap();
            assert_eq!(limiter.rate(), per_second(rate));
            assert_eq!(limiter.stats().available, 2);
            let refused = limiter.try_acquire_many(10).unwrap_err();
            assert_eq!(refused.retry_after(), Some(ms(owed_for)));
        }
        // A full bucket stays full.
        rt.sleep(ms(800)).await;
        limiter.set_rate(per_second(1)).unwrap();
        assert_eq!(limiter.stats().available, 10);
    });
}

/// Half of a token at one rate and half of one at another are a whole token.
#[test]
fn fractional_tokens_are_kept() {
    Sim::run(0, |rt| async move {
        let limiter = limiter(&rt, per_second(1), 1);
        limiter.try_acquire().unwrap();
        rt.sleep(ms(500)).await;
        limiter.set_rate(per_second(10)).unwrap();
        limiter.acquire().await.unwrap();
        assert_eq!(rt.now(), at(550));
    });
}

#[test]
fn waiters_get_the_new_rate() {
    Sim::run(0, |rt| async move {
        let limiter = limiter(&rt, Rate::per_day(1).unwrap(), 1);
        limiter.try_acquire().unwrap();
        let waits = rt.spawn({
            let limiter = limiter.clone();
            async move { limiter.acquire().await }
        });
        rt.sleep(ms(10)).await;
        limiter.set_rate(per_second(100)).unwrap();
        waits.await.unwrap().unwrap();
        assert!(at(19) <= rt.now() && rt.now() <= at(21), "{:?}", rt.now());
    });
}

#[test]
fn refunds_go_up_to_the_burst() {
    Sim::run(0, |rt| async move {
        let limiter = limiter(&rt, per_second(1), 5);
        limiter.try_acquire_many(3).unwrap();
        limiter.refund(1);
        assert_eq!(limiter.stats().available, 3);
        limiter.refund(u32::MAX);
        assert_eq!(limiter.stats().available, 5);
        limiter.try_acquire_many(5).unwrap();
        assert!(limiter.try_acquire().is_err());
    });
}

#[test]
fn weights_that_never_fit_are_rejected_immediately() {
    Sim::run(0, |rt| async move {
        let limiter = limiter(&rt, per_second(1), 5);
        for weight in [0, 6, u32::MAX] {
            let error = WeightError::new(weight, 5);
            assert_eq!(limiter.try_acquire_many(weight), Err(TryAcquireError::Weight(error)));
            assert_eq!(limiter.acquire_many(weight).await, Err(error.into()));
        }
        assert_eq!(limiter.stats().available, 5);
        assert!(limiter.try_acquire_many(5).is_ok());
    });
}

#[test]
fn invalid_settings_are_rejected() {
    Sim::run(0, |rt| async move {
        let refused = |rate: Rate, burst| RateLimiter::new(&rt, rate, burst).map(drop).unwrap_err();
        let named = |error: ConfigError| (error.field(), error.value().to_owned());
        assert_eq!(named(refused(per_second(1), 0)), ("burst", "0".into()));
        let yearly = Rate::new(1, DAY * 365).unwrap();
        assert_eq!(named(refused(yearly, 101)), ("burst", "101".into()));

        let limiter = limiter(&rt, per_second(1), 101);
        limiter.try_acquire_many(100).unwrap();
        assert_eq!(named(limiter.set_rate(yearly).unwrap_err()), ("burst", "101".into()));
        assert_eq!((limiter.rate(), limiter.stats().available), (per_second(1), 1));
    });
}

/// Threads take tokens while another changes the rate.
#[test]
fn concurrent_rate_changes_neither_create_nor_lose_tokens() {
    const BURST: u32 = 20_000;
    Sim::run(0, |rt| async move {
        let rates = [1, 2, 1_000].map(|count| Rate::per_day(count).unwrap());
        let limiter = limiter(&rt, rates[0], BURST);
        let (now, asking) = (rt.now(), AtomicU32::new(2));
        let admitted: u32 = thread::scope(|scope| {
            let ask = || {
                // Each thread goes on until no token is left.
                let admitted = (0..).take_while(|_| limiter.try_acquire_at(now).is_ok()).count();
                asking.fetch_sub(1, Ordering::SeqCst);
                u32::try_from(admitted).unwrap()
            };
            let asked = [scope.spawn(ask), scope.spawn(ask)];
            while asking.load(Ordering::SeqCst) > 0 {
                for rate in rates {
                    limiter.set_rate(rate).unwrap();
                }
            }
            asked.into_iter().map(|asked| asked.join().unwrap()).sum()
        });
        // The last token may be lost to rounding.
        assert!((BURST - 1..=BURST).contains(&admitted), "{admitted}");
    });
}

#[test]
fn a_waiter_for_more_than_a_new_burst_is_admitted_when_the_bucket_is_full() {
    Sim::run(0, |rt| async move {
        let limiter = limiter(&rt, per_second(10), 5);
        limiter.try_acquire_many(5).unwrap();
        let mut waiter = Box::pin(limiter.acquire_many(4));
        assert!(poll_with(waiter.as_mut(), &Wakes::new()).is_pending());
        let settings = RateSettings { rate: per_second(10), burst: 2 };
        limiter.apply(&settings).unwrap();
        waiter.await.unwrap();
        assert_eq!(rt.now(), at(200));
        // Its four tokens must be refilled before the next one, even if the same settings are applied
        // again.
        for _ in 0..2 {
            let refused = limiter.try_acquire().unwrap_err();
            assert_eq!(refused.retry_after(), Some(ms(300)));
            limiter.apply(&settings).unwrap();
        }
    });
}

#[test]
fn a_waiter_for_more_than_a_new_burst_refunds_all_that_it_was_granted() {
    Sim::run(0, |rt| async move {
        let limiter = limiter(&rt, per_second(10), 5);
        limiter.try_acquire_many(5).unwrap();
        let mut waiter = Box::pin(limiter.acquire_many(4));
        assert!(poll_with(waiter.as_mut(), &Wakes::new()).is_pending());
        limiter.apply(&RateSettings { rate: per_second(10), burst: 1 }).unwrap();
        rt.sleep(ms(101)).await;
        assert_eq!(limiter.stats().waiting, 0);
        drop(waiter);
        limiter.try_acquire().expect("the tokens should be unspent");
    });
}

#[test]
fn a_displayed_rate_can_be_parsed() {
    let hertz = |hertz| Rate::hertz(hertz).unwrap();
    for (rate, text) in [
        (Rate::per_second(100).unwrap(), "100/s"),
        (Rate::per_minute(7).unwrap(), "7/min"),
        (Rate::per_minute(3).unwrap(), "1/20s"),
        (Rate::per_day(7).unwrap(), "7/d"),
        (Rate::new(1, Duration::from_millis(1_500)).unwrap(), "1/1.5s"),
        (hertz(2.5), "2.5/s"),
        (hertz(0.001), "1/1000s"),
    ] {
        assert_eq!(rate.to_string(), text);
        assert_eq!(text.parse(), Ok(rate));
    }
    let mut number = 0.000_000_001_f64;
    while number < 999_999_999.0 {
        assert_eq!(hertz(number).to_string().parse(), Ok(hertz(number)), "{number}");
        number *= 1.271_828;
    }
    for count in (1..1_000_000_000).step_by(12_345_678) {
        let rate = Rate::per_second(count).unwrap();
        assert_eq!(rate.to_string(), format!("{count}/s"));
    }
    assert_eq!(" 1.5 / 1m 30s ".parse(), Ok(hertz(1.0 / 60.0)));
    for wrong in ["", "100", "/s", "100/", "100/parsec", "-1/s", "1e3/s", "ten/s", "0/s", "1/0s"] {
        let refused = wrong.parse::<Rate>().unwrap_err();
        assert!(["rate", "period"].contains(&refused.field()), "{wrong}: {refused}");
    }
}
