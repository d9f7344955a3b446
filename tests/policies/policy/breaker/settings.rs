//! Settings that `new` rejects, with field and value.

use std::time::Duration;

use mtaio::RuntimeExt;
use mtaio::policy::{BreakerConfig, BreakerSettings, BreakerState, CircuitBreaker};
use mtaio_sim::Sim;

use crate::policy::breaker::{SECOND, SMALL, breaker, call, ms};

#[test]
fn invalid_settings_are_named_with_their_value() {
    const GOOD: BreakerConfig = BreakerConfig::new();
    const CENTURY: Duration = Duration::from_secs(100 * 365 * 24 * 3_600);

    Sim::run(0, |rt| async move {
        let bad_rates = [
            (f64::NAN, "NaN"),
            (0.0, "0"),
            (-0.5, "-0.5"),
            (1.000_001, "1.000001"),
            (f64::INFINITY, "inf"),
            (f64::NEG_INFINITY, "-inf"),
        ];
        let bad_times = [(Duration::ZERO, "0ns"), (CENTURY + ms(1), "3153600000.001s")];
        let rates = bad_rates.iter().flat_map(|&(rate, value)| {
            [
                (GOOD.failure_rate(rate), "failure_rate", value),
                (GOOD.slow_calls(SECOND, rate), "slow_calls", value),
            ]
        });
        let times = bad_times.iter().flat_map(|&(time, value)| {
            [
                (GOOD.time_window(time), "time_window", value),
                (GOOD.slow_calls(time, 0.5), "slow_calls", value),
                (GOOD.open_for(time), "open_for", value),
            ]
        });
        let others = [
            (GOOD.window(0), "window", "0"),
            (GOOD.window(1_000_001), "window", "1000001"),
            (GOOD.time_window(Duration::from_nanos(9)), "time_window", "9ns"),
            (GOOD.min_calls(0), "min_calls", "0"),
            (GOOD.min_calls(101), "min_calls", "101"),
            (GOOD.window(9).min_calls(10), "min_calls", "10"),
            (GOOD.time_window(SECOND).min_calls(u32::MAX), "min_calls", "4294967295"),
            (GOOD.probes(0), "probes", "0"),
            (GOOD.probes(u32::MAX), "probes", "4294967295"),
        ];
        for (config, field, value) in rates.chain(times).chain(others) {
            let refused =
                CircuitBreaker::with_runtime(&mtaio::DynRuntime::new(&rt), config).unwrap_err();
            assert_eq!((refused.field(), refused.value()), (field, value), "{config:?}");
        }
        for good in [
            GOOD,
            GOOD.window(1),
            GOOD.window(1_000_000).min_calls(1_000_000).probes(1_000_000),
            GOOD.failure_rate(1.0).slow_calls(CENTURY, 1.0),
            GOOD.failure_rate(f64::MIN_POSITIVE),
            GOOD.time_window(Duration::from_nanos(10)),
            GOOD.time_window(CENTURY).open_for(CENTURY),
        ] {
            let breaker = CircuitBreaker::with_runtime(&mtaio::DynRuntime::new(&rt), good).unwrap();
            assert!(call(&breaker, true));
        }
    });
}

#[test]
fn new_settings_keep_the_counts() {
    Sim::run(0, |rt| async move {
        let breaker = breaker(&rt, BreakerConfig::new().window(10));
        let apply = |settings: BreakerSettings| breaker.apply(&settings).unwrap();
        let counts = || (breaker.stats().calls, breaker.stats().failures);
        for succeeds in [false, true, true, false, true, true] {
            assert!(call(&breaker, succeeds));
        }
        let new = || BreakerSettings { failure_rate: 1.0, ..BreakerSettings::default() };
        apply(BreakerSettings { window: 4, ..new() });
        assert_eq!(counts(), (4, 1));
        apply(BreakerSettings { window: 100, ..new() });
        assert!(call(&breaker, false));
        assert_eq!(counts(), (5, 2));

        // Another kind of window keeps them, too, and so does another length.
        apply(BreakerSettings { time_window: Some(10 * SECOND), ..new() });
        assert_eq!(counts(), (5, 2));
        for _ in 0..5 {
            assert!(call(&breaker, true) && call(&breaker, false));
            rt.sleep(SECOND).await;
        }
        apply(BreakerSettings { time_window: Some(100 * SECOND), ..new() });
        assert_eq!(counts(), (15, 7));
        apply(BreakerSettings { window: 100, ..new() });
        assert_eq!(counts(), (15, 7));
        apply(BreakerSettings { time_window: Some(10 * SECOND), ..new() });
        // If there are too many calls, a subset with the same failure rate is kept.
        (0..85).for_each(|_| assert!(call(&breaker, true)));
        assert_eq!(counts(), (100, 7));
        (0..43).for_each(|_| assert!(call(&breaker, false)));
        apply(BreakerSettings { window: 100, ..new() });
        assert_eq!(counts(), (100, 34));
        // They are also evicted evenly.
        (0..50).for_each(|_| assert!(call(&breaker, true)));
        assert_eq!(counts(), (100, 17));
        apply(BreakerSettings { time_window: Some(10 * SECOND), ..new() });
        rt.sleep(20 * SECOND).await;
        assert_eq!(counts(), (0, 0));

        // The new rate applies to the next call that ends.
        apply(BreakerSettings { window: 4, min_calls: Some(2), failure_rate: 0.5, ..new() });
        assert!(call(&breaker, true) && call(&breaker, false));
        assert_eq!((breaker.state(), breaker.stats().opened), (BreakerState::Open, 1));
    });
}

/// Otherwise it would reject all calls for `open_for`.
#[test]
fn a_half_open_breaker_may_get_fewer_probes_than_have_ended() {
    Sim::run(0, |rt| async move {
        let breaker = breaker(&rt, SMALL.probes(4));
        crate::policy::breaker::open(&breaker);
        rt.sleep(SECOND).await;
        assert!(call(&breaker, true) && call(&breaker, true));
        let fewer = BreakerSettings { probes: 2, ..BreakerSettings::default() };
        breaker.apply(&fewer).unwrap();
        assert_eq!(breaker.state(), BreakerState::HalfOpen);
        assert!(call(&breaker, true));
        assert_eq!(breaker.state(), BreakerState::Closed);
    });
}

/// A breaker whose window is full of successes takes a fast path, which a failure must end.
#[test]
fn a_failure_counts_after_many_successes() {
    Sim::run(0, |rt| async move {
        let breaker = breaker(&rt, BreakerConfig::new().window(4).min_calls(1).failure_rate(0.5));
        for _ in 0..3 {
            for _ in 0..20 {
                assert!(call(&breaker, true));
            }
            assert_eq!((breaker.stats().calls, breaker.stats().failures), (4, 0));
            assert!(call(&breaker, false));
            assert_eq!((breaker.stats().calls, breaker.stats().failures), (4, 1));
            assert!(call(&breaker, false));
            assert_eq!(breaker.state(), BreakerState::Open);
            breaker.reset();
        }
    });
}
