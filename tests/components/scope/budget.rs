//! How a service's shutdown divides its budget, in virtual time.

use std::convert::Infallible;
use std::future::pending;
use std::sync::Arc;
use std::time::Duration;

use mtaio::__private::delay_shutdown;
use mtaio::scope::AsyncClose;
use mtaio::time::timeout;
use mtaio::{CancellationToken, Instant, ResourceScope, Runtime, RuntimeExt};
use mtaio_sim::{Explore, Sim};
use mtaio_test::{first_seeds, ms};

use crate::scope::probe::Journal;

/// A resource that notes the limit that it is told.
struct Told(Journal);

impl AsyncClose for Told {
    type Error = Infallible;

    async fn close(self) -> Result<(), Infallible> {
        self.0.note("no limit");
        Ok(())
    }

    async fn close_in(self, limit: Duration) -> Result<(), Infallible> {
        self.0.note(format!("{limit:?}"));
        Ok(())
    }
}

/// Adds a task that notes its limit, and uses all of it.
fn add_slow_task(rt: &Sim, scope: &ResourceScope, journal: &Journal) {
    let rt = rt.clone();
    let journal = journal.clone();
    scope.add_task("slow", async move |stop| {
        stop.cancelled().await;
        let deadline = stop.deadline().expect("the token should have a deadline");
        journal.note(format!("{:?}", deadline - rt.now()));
        rt.sleep_until(deadline).await;
    });
}

fn elapsed(rt: &Sim) -> Duration {
    rt.now() - Instant::ZERO
}

#[test]
fn each_entry_is_told_nine_tenths_of_its_share_from_the_signal_on() {
    Sim::explore(Explore::new().seeds(first_seeds(50)), |rt| async move {
        let journal = Journal::default();
        let scope = ResourceScope::new(&rt);
        scope.add("last", Told(journal.clone()));
        scope.add("shared", Arc::new(Told(journal.clone())));
        add_slow_task(&rt, &scope, &journal);

        scope.serve_until(rt.sleep(ms(60_000)), ms(20_000)).await;
        scope.close().await.unwrap();
        assert_eq!(journal.lines(), ["9s", "4.95s", "9.9s"]);
    });
}

#[test]
fn the_shorter_limit_wins() {
    for (own, budget) in [(ms(1_000), ms(20_000)), (ms(20_000), ms(1_000))] {
        Sim::run(0, |rt| async move {
            let journal = Journal::default();
            let scope = ResourceScope::new(&rt).close_within(own).unwrap();
            scope.add("writer", Told(journal.clone()));
            scope.add("cache", Told(journal.clone())).close_within(ms(10)).unwrap();
            scope.serve_until(async {}, budget).await;
            assert_eq!(journal.lines(), ["9ms", "900ms"]);
        });
    }
}

#[test]
fn a_scope_without_a_limit_calls_close() {
    Sim::run(0, |rt| async move {
        let journal = Journal::default();
        let inner = ResourceScope::new(&rt);
        inner.add("shared", Arc::new(Told(journal.clone())));
        let scope = ResourceScope::new(&rt);
        scope.add("inner", inner);
        scope.close().await.unwrap();
        assert_eq!(journal.lines(), ["no limit"]);
    });
}

#[test]
fn a_replacement_and_an_early_close_are_told_their_limits() {
    Sim::run(0, |rt| async move {
        let journal = Journal::default();
        let scope = ResourceScope::new(&rt).close_within(ms(1_000)).unwrap();
        let mut writer = scope.add("writer", Told(journal.clone()));
        writer.replace(Told(journal.clone())).await.unwrap();
        writer.close().await.unwrap();
        assert_eq!(journal.lines(), ["900ms", "900ms"]);
    });
}

#[test]
fn a_nested_scope_divides_its_share_and_names_what_hangs() {
    Sim::run(0, |rt| async move {
        let journal = Journal::default();
        let inner = ResourceScope::new(&rt);
        inner.add("writer", Told(journal.clone()));
        inner.add("socket", journal.thing("socket").hangs());
        let scope = ResourceScope::new(&rt);
        scope.add("pool", Told(journal.clone()));
        scope.add("storage", inner);

        scope.serve_until(async {}, ms(20_000)).await;
        let expected = "`storage` did not close: `socket` did not close: not done within 4.5s";
        assert_eq!(scope.close().await.unwrap_err().to_string(), expected);
        assert_eq!(journal.lines(), ["drop socket", "4.05s", "13.95s"]);
    });
}

#[test]
fn an_outer_scope_waits_for_a_dropped_service_in_an_inner_one() {
    Sim::explore(Explore::new().seeds(first_seeds(50)), |rt| async move {
        let journal = Journal::default();
        let outer = ResourceScope::new(&rt);
        outer.add("pool", journal.thing("pool"));
        let service = ResourceScope::new(&rt).run_in(&outer, async |inner| {
            add_slow_task(&rt, inner, &journal);
            inner.serve_until(pending(), ms(10_000)).await;
        });
        timeout(&rt, ms(60_000), service).await.unwrap_err();

        outer.close().await.unwrap();
        assert_eq!(journal.lines(), ["9s", "close pool"]);
        assert_eq!(elapsed(&rt), ms(69_000));
    });
}

#[test]
fn what_the_body_holds_closes_within_the_same_budget() {
    Sim::run(0, |rt| async move {
        let journal = Journal::default();
        let service = ResourceScope::new(&rt).run(async |scope| {
            let _pool = scope.add("pool", Told(journal.clone()));
            let writer = scope.add("writer", Told(journal.clone()));
            add_slow_task(&rt, scope, &journal);
            scope.serve_until(async {}, ms(20_000)).await;
            rt.sleep(ms(1_000)).await;
            writer.close().await
        });
        service.await.into_result().unwrap();
        assert_eq!(journal.lines(), ["9s", "4.5s", "9s"]);
    });
}

#[test]
fn a_task_that_ignores_its_token_is_gone_before_the_next_entry_closes() {
    Sim::explore(Explore::new().seeds(first_seeds(100)), |rt| async move {
        let journal = Journal::default();
        let scope = ResourceScope::new(&rt);
        let pool = Arc::clone(&scope.add("pool", Arc::new(journal.thing("pool"))));
        scope.add_task("deaf", async move |_| {
            let _pool = pool;
            pending::<()>().await;
        });

        scope.serve_until(async {}, ms(10_000)).await;
        let error = scope.close().await.unwrap_err().to_string();
        assert_eq!(error, "`deaf` did not close: not done within 5s");
        assert_eq!(journal.lines(), ["close pool"]);
        assert_eq!(elapsed(&rt), ms(5_000));
    });
}

#[test]
fn a_task_that_has_failed_takes_no_share() {
    Sim::run(0, |rt| async move {
        let journal = Journal::default();
        let scope = ResourceScope::new(&rt);
        scope.add_task("feed", async |_| Err("wrong password"));
        add_slow_task(&rt, &scope, &journal);
        scope.serve_until(pending(), ms(10_000)).await;
        assert_eq!(scope.close().await.unwrap_err().as_slice().len(), 1);
        assert_eq!(journal.lines(), ["9s"]);
    });
}

#[test]
fn the_shutdown_waits_briefly_for_the_release_of_a_lease() {
    for (release, expected) in [(ms(300), ms(300)), (ms(60_000), ms(1_000))] {
        Sim::run(0, |rt| async move {
            let scope = ResourceScope::new(&rt);
            let clock = rt.clone();
            scope.add_task("leader", async move |stop| {
                let released = CancellationToken::new();
                delay_shutdown(&released);
                stop.cancelled().await;
                released.cancel_on(&clock, clock.sleep(release));
            });
            scope.serve_until(async {}, ms(10_000)).await;
            scope.close().await.unwrap();
            assert_eq!(elapsed(&rt), expected);
        });
    }
}

#[test]
fn any_budget_is_valid() {
    for (budget, is_enough) in [(Duration::ZERO, false), (Duration::MAX, true)] {
        Sim::run(0, |rt| async move {
            let scope = ResourceScope::new(&rt);
            let clock = rt.clone();
            scope.add_task("server", async move |stop| {
                stop.cancelled().await;
                clock.sleep(ms(1)).await;
            });
            scope.serve_until(async {}, budget).await;
            assert_eq!(scope.close().await.is_ok(), is_enough);
        });
    }
}

/// Tasks with random needs and faults: those that don't finish are exactly those in the error.
#[test]
fn every_loss_is_reported_and_the_budget_is_kept() {
    Sim::explore(Explore::new().seeds(first_seeds(1_000)), |rt| async move {
        let journal = Journal::default();
        let scope = ResourceScope::new(&rt);
        let names = Vec::from_iter((0..=rt.entropy() % 6).map(|number| number.to_string()));
        for name in &names {
            let need = ms(rt.entropy() % 400) + Duration::from_nanos(1);
            let lifetime = ms(rt.entropy() % 6_000) + Duration::from_nanos(3);
            let rt = rt.clone();
            let journal = journal.clone();
            let name = name.clone();
            scope.add_task(name.clone(), async move |stop| {
                if stop.run_until_cancelled(rt.sleep(lifetime)).await.is_none() {
                    rt.sleep(need).await;
                    journal.note(name);
                }
            });
        }

        scope.serve_until(rt.sleep(ms(500)), ms(1_000)).await;
        let errors = scope.close().await.map_or_else(|errors| errors.into_vec(), |()| Vec::new());
        assert!(elapsed(&rt) <= ms(1_500));
        assert!(errors.is_sorted_by_key(|error| error.is_timed_out()), "{errors:?}");

        rt.sleep(ms(10_000)).await;
        let mut ended = journal.lines();
        assert!(ended.iter().rev().is_sorted(), "{ended:?}");
        ended.extend(errors.iter().map(|error| error.resource().to_owned()));
        ended.sort();
        assert_eq!(ended, names, "each task should have either finished or been reported");
    });
}
