//! Deadlines that a future inherits without being cut off.

#![allow(clippy::unwrap_used, reason = "a test may fail")]

use std::future::pending;
use std::io;
use std::sync::Arc;

use mtaio::error::{FlattenErr, find_cause};
use mtaio::policy::{Policy, Retry};
use mtaio::time::{Deadline, Elapsed, TimeLimit, sleep, until_deadline};
use mtaio::{Error, Runtime, RuntimeExt, TtlCache};
use mtaio_test::{in_virtual_time, on_every_runtime, poll_once};

use super::{HOUR, ms};

on_every_runtime!(seeds = 3; a_stale_value_always_reaches_the_caller);

in_virtual_time!(
    seeds = 10;
    waits_and_tasks_end_at_the_deadline_but_the_future_goes_on,
    the_earliest_deadline_wins,
    a_future_that_moves_leaves_the_enclosing_deadline_behind,
    the_inner_stages_of_a_policy_inherit_its_deadline,
);

async fn a_stale_value_always_reaches_the_caller<R: Runtime>(rt: R) {
    let cache = TtlCache::builder(1_000).default_ttl(ms(1)).stale_on_error(HOUR);
    let cache = Arc::new(cache.build(&rt).unwrap());
    for key in 0..100_u32 {
        cache.insert(key, key);
    }
    rt.sleep(ms(5)).await;

    let lookups = Vec::from_iter((0..100).map(|key| {
        let cache = Arc::clone(&cache);
        let lookup = async move { cache.get_maybe_stale(&key, pending::<io::Result<u32>>).await };
        rt.spawn(Deadline::after(&rt, ms(2)).attach(lookup))
    }));
    for (key, lookup) in (0..).zip(lookups) {
        let found = lookup.await.unwrap().unwrap();
        assert!(found.is_stale());
        assert_eq!(found.value, key);
    }
}

async fn waits_and_tasks_end_at_the_deadline_but_the_future_goes_on<R: Runtime>(rt: R) {
    let began = rt.now();
    let work = Deadline::after(&rt, ms(10)).named("request").attach(async {
        let inner = rt.clone();
        let child = rt.spawn(async move { sleep(&inner, HOUR).await });
        let own = until_deadline(&rt, pending::<()>()).await;
        assert_eq!(rt.now() - began, ms(10));

        rt.sleep(ms(5)).await;
        [own, child.await.unwrap()].map(|wait| wait.unwrap_err().by())
    });

    assert_eq!(work.await, [TimeLimit::Inherited(Some("request")); 2]);
    assert_eq!(rt.now() - began, ms(15));
    assert_eq!(Deadline::current(), None);
}

async fn the_earliest_deadline_wins<R: Runtime>(rt: R) {
    let early = Deadline::after(&rt, ms(10)).named("early");
    let late = Deadline::after(&rt, HOUR).named("late");
    for (outer, inner) in [(early, late), (late, early)] {
        let seen = outer.attach(inner.attach(async { Deadline::current() })).await;
        assert_eq!(seen.unwrap().name(), Some("early"));
    }
    assert!(early.run(&rt, late.attach(pending::<()>())).await.is_err());
}

async fn a_future_that_moves_leaves_the_enclosing_deadline_behind<R: Runtime>(rt: R) {
    let began = rt.now();
    let inner = rt.clone();
    let wait = async move { until_deadline(&inner, pending::<()>()).await };
    let mut work = Box::pin(Deadline::after(&rt, ms(30)).attach(wait));
    assert!(Deadline::after(&rt, ms(10)).attach(poll_once(&mut work)).await.is_pending());

    assert!(rt.spawn_isolated(work).await.unwrap().is_err());
    assert_eq!(rt.now() - began, ms(30));
}

async fn the_inner_stages_of_a_policy_inherit_its_deadline<R: Runtime>(rt: R) {
    // The second attempt's timeout would end after the deadline.
    let policy = Policy::builder(&rt)
        .deadline(3 * HOUR)
        .retry(Retry::builder().any_error().build().unwrap())
        .timeout(2 * HOUR);
    let policy = policy.build().unwrap();
    let result = policy.run(|_| pending::<Result<(), Error>>()).await.flatten_err();
    let error = result.unwrap_err();
    assert!(find_cause(&error).is_some_and(Elapsed::is_inherited), "{error:?}");
}
