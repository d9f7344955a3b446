use mtaio::RuntimeExt;
use mtaio::policy::{BreakerSettings, BreakerState, CircuitBreaker};
use mtaio_threads::{MS, check, on_threads, race};

/// Records a failed call. Returns `false` if the breaker rejected it.
fn fail(breaker: &CircuitBreaker) -> bool {
    breaker.try_begin().map(|call| call.failure()).is_ok()
}

#[test]
fn a_concurrent_success_does_not_hide_failures() {
    check(async |rt| {
        let breaker = CircuitBreaker::builder(&rt).window(4).build()?;
        for _ in 0..4 {
            breaker.try_begin()?.success();
        }

        race!(
            breaker.try_begin().map(|call| call.success()).ok(),
            assert!(fail(&breaker)),
            assert!(fail(&breaker)),
        );
        assert_eq!(breaker.stats().opened, 1);
        assert!(breaker.try_begin().is_err());
        Ok(())
    });
}

#[test]
fn calls_in_flight_do_not_undo_force_open() {
    check(async |rt| {
        let breaker = CircuitBreaker::builder(&rt).window(2).build()?;

        race!(fail(&breaker), fail(&breaker), breaker.force_open());
        assert_eq!(breaker.state(), BreakerState::ForcedOpen);
        assert!(breaker.try_begin().is_err());
        Ok(())
    });
}

#[test]
fn only_one_caller_becomes_the_probe() {
    check(async |rt| {
        let breaker = CircuitBreaker::builder(&rt).window(2).probes(1).open_for(MS).build()?;
        fail(&breaker);
        fail(&breaker);
        rt.sleep(MS).await;

        let admitted = on_threads([(); 3], async |()| u32::from(fail(&breaker)));
        assert_eq!(admitted.iter().sum::<u32>(), 1);
        Ok(())
    });
}

#[test]
fn a_failure_counts_after_concurrent_changes_to_the_kind_of_window() {
    check(async |rt| {
        let breaker = CircuitBreaker::builder(&rt).build()?;
        // In a time window, a failure without its time would already have expired.
        rt.sleep(2_000 * MS).await;

        on_threads([Some(1_000 * MS), None], async |time_window| {
            breaker.apply(&BreakerSettings { time_window, ..BreakerSettings::default() }).unwrap();
        });
        fail(&breaker);
        assert_eq!(breaker.stats().failures, 1);
        Ok(())
    });
}

#[test]
fn a_success_ends_a_silence_that_began_in_a_race() {
    check(async |rt| {
        let breaker = CircuitBreaker::builder(&rt).window(1).max_silence(10 * MS).build()?;
        // Successes skip the lock from here on, except during a silence.
        breaker.try_begin()?.success();
        let early = breaker.try_begin()?;

        race!(drop(breaker.try_begin()), breaker.try_begin().unwrap().success());
        early.success();

        for state in [BreakerState::Closed, BreakerState::Open] {
            let call = breaker.try_begin()?;
            rt.sleep(10 * MS).await;
            drop(call);
            assert_eq!(breaker.state(), state);
        }
        Ok(())
    });
}

#[test]
fn calls_that_are_abandoned_concurrently_add_their_time_once() {
    check(async |rt| {
        let breaker = CircuitBreaker::builder(&rt).window(1).max_silence(10 * MS).build()?;
        drop(breaker.try_begin()?);
        let [a, b, c, last] = [(); 4].map(|()| breaker.try_begin().unwrap());
        rt.sleep(5 * MS).await;

        race!(drop(a), {
            rt.sleep(4 * MS).await;
            drop(b);
        });
        drop(c);
        assert_eq!(breaker.state(), BreakerState::Closed);

        rt.sleep(MS).await;
        drop(last);
        assert_eq!(breaker.state(), BreakerState::Open);
        Ok(())
    });
}
