//! A busy key recovers from a hang although its callers leave.

#![allow(clippy::unwrap_used, reason = "a test may fail")]

use std::assert_matches;
use std::cell::Cell;
use std::future::pending;
use std::io;
use std::panic::{AssertUnwindSafe, resume_unwind};
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::{join, join_all};
use mtaio::policy::{Always, Policy};
use mtaio::time::{Deadline, timeout};
use mtaio::{Runtime, RuntimeExt, TtlCache};
use mtaio_test::callers::{Callers, Dependency};
use mtaio_test::{Census, Rng, in_virtual_time, ms};

in_virtual_time! {
    seeds = 2;
    a_key_behind_the_default_policy_recovers_when_the_hang_ends,
    a_key_recovers_if_its_callers_have_deadlines,
    a_batch_recovers_even_if_its_load_takes_most_of_the_callers_time,
    the_extra_load_waits_for_a_twentieth_of_load_patience_and_at_least_three_seconds,
    without_load_patience_loads_never_overlap_and_the_key_collapses,
    panics_cause_no_extra_load,
    an_extra_load_that_hangs_in_a_patient_caller_is_superseded,
    the_waiters_get_the_error_of_an_extra_load,
    an_extra_load_is_not_cached_after_a_removal,
    random_callers_run_at_most_two_loads_and_never_starve_a_patient_one,
}

type Cache = TtlCache<u32, ()>;

const CALLERS: Callers = Callers { every: ms(50), leave_after: ms(2_000), during: ms(15_000) };
const HANG: Duration = ms(5_500);

fn origin(rt: &impl Runtime, latency: Duration) -> Dependency {
    Dependency::new(rt, latency, Duration::ZERO..HANG)
}

async fn a_key_behind_the_default_policy_recovers_when_the_hang_ends<R: Runtime>(rt: R) {
    let cache = Cache::new(&rt, 10).unwrap();
    let policy = Policy::standard(&rt, Always);
    let origin = Dependency::new(&rt, ms(50), Duration::ZERO..ms(5_000));

    let read = async |_| cache.get_or_load(&1, || policy.run(|_| origin.call())).await;
    let visits = Callers { every: ms(10), ..CALLERS }.run(&rt, read).await;
    visits.assert_served(ms(5_000)..);
}

async fn a_key_recovers_if_its_callers_have_deadlines<R: Runtime>(rt: R) {
    let cache = Cache::new(&rt, 10).unwrap();
    let origin = origin(&rt, ms(200));

    let read = async |_| {
        Deadline::after(&rt, ms(1_900)).attach(cache.get_or_load(&1, || origin.call())).await
    };
    CALLERS.run(&rt, read).await.assert_served(HANG..);
}

async fn a_batch_recovers_even_if_its_load_takes_most_of_the_callers_time<R: Runtime>(rt: R) {
    // The callers want the same ten keys, or overlapping ones.
    for shifts in [1, 7] {
        let cache = Cache::new(&rt, 100).unwrap();
        let origin = origin(&rt, ms(1_800));
        let load = async |keys: Vec<u32>| {
            origin.call().await.map(|()| keys.into_iter().map(|key| (key, ())))
        };

        let read = async |number| {
            let keys = Vec::from_iter(((number % shifts) as u32..).take(10));
            cache.get_or_load_many(&keys, load).await
        };
        CALLERS.run(&rt, read).await.assert_served(HANG + ms(3_000)..);
    }
}

async fn the_extra_load_waits_for_a_twentieth_of_load_patience_and_at_least_three_seconds<
    R: Runtime,
>(
    rt: R,
) {
    for (patience, delay) in [(10_000, 3_000), (60_000, 3_000), (200_000, 10_000)] {
        let cache = Cache::builder(10).load_patience(ms(patience)).build(&rt).unwrap();
        let first_drop = rt.now() + CALLERS.leave_after;
        let loads = Census::default();
        let first_overlap = Cell::new(None);
        let load = async || {
            let _running = loads.enter();
            if loads.now() == 2 && first_overlap.get().is_none() {
                first_overlap.set(Some(rt.now() - first_drop));
            }
            pending::<io::Result<()>>().await
        };

        CALLERS.run(&rt, async |_| cache.get_or_load(&1, load).await).await;
        let waited = first_overlap.get().unwrap();
        assert!((ms(delay)..ms(delay + 250)).contains(&waited), "{patience}: {waited:?}");
        assert_eq!(loads.most(), 2);
    }
}

async fn without_load_patience_loads_never_overlap_and_the_key_collapses<R: Runtime>(rt: R) {
    let cache = Cache::builder(10).load_patience(None).build(&rt).unwrap();
    let origin = origin(&rt, ms(200));
    let loads = Census::default();
    let load = async || {
        let _running = loads.enter();
        origin.call().await
    };

    let visits = CALLERS.run(&rt, async |_| cache.get_or_load(&1, load).await).await;
    assert_eq!(loads.most(), 1);
    assert_eq!(visits.arrived(..).served, 0);
}

async fn panics_cause_no_extra_load<R: Runtime>(rt: R) {
    let cache = Cache::new(&rt, 10).unwrap();
    let loads = Census::default();
    let load = async || -> io::Result<()> {
        let _running = loads.enter();
        rt.sleep(ms(500)).await;
        resume_unwind(Box::new("a bug"))
    };

    let read = async |_| AssertUnwindSafe(cache.get_or_load(&1, load)).catch_unwind().await;
    let callers = Callers { every: ms(400), leave_after: ms(50_000), ..CALLERS };
    assert_eq!(callers.run(&rt, read).await.arrived(..).left, 0);
    assert_eq!(loads.most(), 1);
}

/// Drops loads of key 1 until the next caller gets an extra load. Returns a caller that is running
/// the regular load, which hangs.
async fn collapse(rt: &impl Runtime, cache: &Cache) -> impl Sized {
    let call = || Box::pin(cache.get_or_load(&1, pending::<io::Result<()>>));
    let mut loading = call();
    for _ in 0..5 {
        let mut waiting = call();
        timeout(rt, ms(2_000), join(&mut loading, &mut waiting)).await.unwrap_err();
        loading = waiting;
    }

    timeout(rt, ms(1), &mut loading).await.unwrap_err();
    loading
}

async fn an_extra_load_that_hangs_in_a_patient_caller_is_superseded<R: Runtime>(rt: R) {
    let cache = Cache::builder(10).load_patience(ms(10_000)).build(&rt).unwrap();
    let regular = collapse(&rt, &cache).await;
    let origin = origin(&rt, ms(200));
    let read = async |_| cache.get_or_load(&1, || origin.call()).await;

    let mut patient = Box::pin(read(0));
    timeout(&rt, ms(1), &mut patient).await.unwrap_err();
    assert_eq!(origin.calls(), 1, "the patient caller should run the extra load");
    drop(regular);

    CALLERS.run(&rt, read).await.assert_served(ms(10_000)..);
}

async fn the_waiters_get_the_error_of_an_extra_load<R: Runtime>(rt: R) {
    let cache = Cache::new(&rt, 10).unwrap();
    let _regular = collapse(&rt, &cache).await;
    let fail = || rt.sleep(ms(100)).map(|()| Err(io::Error::other("down")));
    let succeed = async || io::Result::Ok(());

    let (extra, waiter) = join(cache.get_or_load(&1, fail), cache.get_or_load(&1, succeed)).await;
    assert!(extra.is_err() && waiter.is_err());
    timeout(&rt, ms(1), cache.get_or_load(&1, succeed)).await.unwrap().unwrap();
}

async fn an_extra_load_is_not_cached_after_a_removal<R: Runtime>(rt: R) {
    let cache = Cache::new(&rt, 10).unwrap();
    let _regular = collapse(&rt, &cache).await;
    let load = async || {
        cache.remove(&1);
        io::Result::Ok(())
    };

    timeout(&rt, ms(1), cache.get_or_load(&1, load)).await.unwrap().unwrap();
    assert_eq!(cache.get(&1), None);
}

async fn random_callers_run_at_most_two_loads_and_never_starve_a_patient_one<R: Runtime>(rt: R) {
    const PATIENT: u64 = 70;
    const MAX_PATIENCE_MS: u64 = 3_000;

    let mut overlaps = 0;
    for seed in 0..30 {
        let mut rng = Rng::new(seed);
        let cache = Cache::new(&rt, 10).unwrap();
        let loads = Census::default();
        // Only the patient caller can finish it.
        let load = async || {
            let _running = loads.enter();
            rt.sleep(ms(MAX_PATIENCE_MS + 100)).await;
            io::Result::Ok(())
        };

        let call = async |number, jitter, patience| {
            rt.sleep(ms(100 * number + jitter)).await;
            let patience = if number == PATIENT { 3 * MAX_PATIENCE_MS } else { patience };
            timeout(&rt, ms(patience), cache.get_or_load(&1, load)).await
        };
        let calls = (0..170).map(|number| call(number, rng.below(300), rng.below(MAX_PATIENCE_MS)));
        let results = join_all(calls).await;

        assert_matches!(results[PATIENT as usize], Ok(Ok(())), "seed {seed}");
        assert!(loads.most() <= 2, "seed {seed}");
        overlaps += loads.most() - 1;
    }
    assert!(overlaps > 15, "most seeds should have an extra load, not {overlaps}");
}
