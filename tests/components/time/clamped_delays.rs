//! Delays for hand-written loops: `clamped_delays`, `next_delay` and `reset`.

use std::pin::pin;
use std::time::Duration;

use futures::poll;
use mtaio::time::{Backoff, Jitter, sleep};
use mtaio::{Runtime, RuntimeExt};
use mtaio_sim::Sim;
use mtaio_test::{Probe, on_every_runtime};

use crate::time::{CENTURY, HOUR, ms};

on_every_runtime!(seeds = 3; the_longest_delay_can_be_slept, a_loop_with_zero_delays_yields);

const JITTERS: [Jitter; 4] = [Jitter::None, Jitter::Full, Jitter::Equal, Jitter::Decorrelated];
const ZERO: Duration = Duration::ZERO;
const NANO: Duration = Duration::from_nanos(1);

/// Every combination of usual and odd settings, each with its maximum.
fn backoffs() -> Vec<(Backoff, Duration)> {
    let times = [ZERO, NANO, ms(1), ms(100), HOUR, CENTURY, CENTURY + NANO, Duration::MAX];
    let mut backoffs = Vec::new();
    for first in times {
        for max in times {
            for factor in [0, 1, 2, u32::MAX] {
                let backoff = Backoff::constant(first).with_factor(factor).with_max(max);
                backoffs.extend(JITTERS.map(|jitter| (backoff.with_jitter(jitter), max)));
            }
        }
    }
    backoffs
}

/// Runs `check` with the smallest, a middling and the largest random number.
fn with_fixed_entropy(check: impl Fn(&Probe<Sim>)) {
    Sim::run(0, async |rt| {
        let probe = Probe::new(&rt);
        for bits in [0, u64::MAX / 3, u64::MAX] {
            probe.fix_entropy(bits);
            check(&probe);
        }
    });
}

#[test]
fn no_delay_exceeds_the_maximum_or_a_century() {
    with_fixed_entropy(|rt| {
        for (backoff, max) in backoffs() {
            let longest = backoff.clamped_delays(rt).take(100).max().expect("endless");
            assert!(longest <= max.min(CENTURY), "{backoff:?}: {longest:?}");
        }
    });
}

#[test]
fn valid_settings_have_the_same_delays_as_without_clamping() {
    let valid = Vec::from_iter(backoffs().into_iter().filter(|(it, _)| it.validate().is_ok()));
    assert!(valid.len() > 100, "only {}", valid.len());

    for seed in 0..10 {
        let clamped = Sim::run(seed, async |rt| {
            Vec::from_iter(valid.iter().flat_map(|(it, _)| it.clamped_delays(&rt).take(50)))
        });
        let checked = Sim::run(seed, async |rt| {
            let delays = valid.iter().map(|(it, _)| it.delays(&rt).expect("valid settings"));
            Vec::from_iter(delays.flat_map(|delays| delays.take(50)))
        });
        assert!(clamped == checked, "seed {seed}");
    }
}

#[test]
fn invalid_settings_are_adjusted_as_documented() {
    Sim::run(0, async |rt| {
        for (backoff, expected) in [
            (Backoff::exponential(ZERO), [1, 2, 4].map(ms)),
            (Backoff::exponential(ZERO).with_max(NANO), [NANO; 3]),
            (Backoff::exponential(ms(5)).with_max(ZERO), [ZERO; 3]),
            (Backoff::exponential(ms(5)).with_max(ms(2)), [ms(2); 3]),
            (Backoff::exponential(ms(5)).with_factor(0), [ms(5); 3]),
            (Backoff::exponential(ZERO).with_factor(0), [ZERO; 3]),
            (Backoff::exponential(ms(5)).with_max(Duration::MAX), [5, 10, 20].map(ms)),
            (Backoff::exponential(Duration::MAX), [CENTURY; 3]),
            (Backoff::constant(Duration::MAX), [CENTURY; 3]),
        ] {
            assert!(backoff.validate().is_err(), "{backoff:?}");
            let delays = Vec::from_iter(backoff.clamped_delays(&rt).take(3));
            assert_eq!(delays, expected, "{backoff:?}");
        }
    });
}

#[test]
fn a_backoff_from_zero_grows_with_every_jitter() {
    Sim::run(0, async |rt| {
        for jitter in JITTERS {
            let delays = Backoff::exponential(ZERO).with_jitter(jitter).clamped_delays(&rt);
            assert!(delays.take(200).any(|delay| delay > ms(10_000)), "{jitter:?}");
        }
    });
}

#[test]
fn after_a_reset_next_delay_repeats_the_iterator() {
    with_fixed_entropy(|rt| {
        for (backoff, _) in backoffs() {
            let mut delays = backoff.clamped_delays(rt);
            let expected = Vec::from_iter(delays.by_ref().take(20));

            for _ in 0..2 {
                delays.reset();
                let again = Vec::from_iter((0..20).map(|_| delays.next_delay()));
                assert_eq!(again, expected, "{backoff:?}");
            }
        }
    });
}

async fn the_longest_delay_can_be_slept<R: Runtime>(rt: R) {
    let delay = Backoff::constant(Duration::MAX).clamped_delays(&rt).next_delay();
    assert!(mtaio::time::timeout(&rt, ms(1), rt.sleep(delay)).await.is_err());
}

async fn a_loop_with_zero_delays_yields<R: Runtime>(rt: R) {
    let mut delays = Backoff::constant(ZERO).clamped_delays(&rt);
    let polling = async {
        for _ in 0..10_000 {
            sleep(&rt, delays.next_delay()).await.expect("no deadline");
        }
    };
    assert!(poll!(pin!(polling)).is_pending(), "the loop should let other tasks run");
}
