//! Settings that `build` rejects, with field and value.

use std::time::Duration;

use mtaio::RuntimeExt;
use mtaio::policy::{BreakerSettings, BreakerState, CircuitBreaker};
use mtaio_sim::Sim;

use crate::policy::breaker::{DEFAULTS, SECOND, SMALL, breaker, builder, call, ms};

#[test]
fn the_builder_and_the_settings_have_the_same_defaults() {
    assert_eq!(BreakerSettings::default(), DEFAULTS);
    Sim::run(0, |rt| async move {
        let plain = CircuitBreaker::builder(&rt);
        assert_eq!(format!("{plain:?}"), format!("{:?}", builder(&rt, DEFAULTS)));
    });
}

#[test]
fn invalid_settings_are_named_with_their_value() {
    const CENTURY: Duration = Duration::from_hours(100 * 365 * 24);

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
                (BreakerSettings { failure_rate: rate, ..DEFAULTS }, "failure_rate", value),
                (
                    BreakerSettings { slow_after: Some(SECOND), slow_rate: rate, ..DEFAULTS },
                    "slow_calls",
                    value,
                ),
            ]
        });
        let times = bad_times.iter().flat_map(|&(time, value)| {
            [
                (BreakerSettings { time_window: Some(time), ..DEFAULTS }, "time_window", value),
                (
                    BreakerSettings { slow_after: Some(time), slow_rate: 0.5, ..DEFAULTS },
                    "slow_calls",
                    value,
                ),
                (BreakerSettings { open_for: time, ..DEFAULTS }, "open_for", value),
            ]
        });
        let others = [
            (BreakerSettings { window: 0, ..DEFAULTS }, "window", "0"),
            (BreakerSettings { window: 1_000_001, ..DEFAULTS }, "window", "1000001"),
            (
                BreakerSettings { time_window: Some(Duration::from_nanos(9)), ..DEFAULTS },
                "time_window",
                "9ns",
            ),
            (BreakerSettings { min_calls: Some(0), ..DEFAULTS }, "min_calls", "0"),
            (BreakerSettings { min_calls: Some(101), ..DEFAULTS }, "min_calls", "101"),
            (BreakerSettings { window: 9, min_calls: Some(10), ..DEFAULTS }, "min_calls", "10"),
            (
                BreakerSettings {
                    time_window: Some(SECOND),
                    min_calls: Some(u32::MAX),
                    ..DEFAULTS
                },
                "min_calls",
                "4294967295",
            ),
            (BreakerSettings { probes: 0, ..DEFAULTS }, "probes", "0"),
            (BreakerSettings { probes: u32::MAX, ..DEFAULTS }, "probes", "4294967295"),
        ];
        for (config, field, value) in rates.chain(times).chain(others) {
            let refused = builder(&rt, config).build().unwrap_err();
            assert_eq!((refused.field(), refused.value()), (field, value), "{config:?}");
        }
        for good in [
            DEFAULTS,
            BreakerSettings { window: 1, ..DEFAULTS },
            BreakerSettings {
                window: 1_000_000,
                min_calls: Some(1_000_000),
                probes: 1_000_000,
                ..DEFAULTS
            },
            BreakerSettings {
                failure_rate: 1.0,
                slow_after: Some(CENTURY),
                slow_rate: 1.0,
                ..DEFAULTS
            },
            BreakerSettings { failure_rate: f64::MIN_POSITIVE, ..DEFAULTS },
            BreakerSettings { time_window: Some(Duration::from_nanos(10)), ..DEFAULTS },
            BreakerSettings { time_window: Some(CENTURY), open_for: CENTURY, ..DEFAULTS },
        ] {
            let breaker = builder(&rt, good).build().unwrap();
            assert!(call(&breaker, true));
        }
    });
}

#[test]
fn new_settings_keep_the_counts() {
    Sim::run(0, |rt| async move {
        let breaker = breaker(&rt, BreakerSettings { window: 10, ..DEFAULTS });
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
        let breaker = breaker(&rt, BreakerSettings { probes: 4, ..SMALL });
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
        let breaker = breaker(
            &rt,
            BreakerSettings { window: 4, min_calls: Some(1), failure_rate: 0.5, ..DEFAULTS },
        );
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
