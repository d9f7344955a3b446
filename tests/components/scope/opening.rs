//! Resources whose caller is dropped while they are being created.

#![allow(clippy::unwrap_used, reason = "a test may fail")]

use std::assert_matches;
use std::future::{pending, ready};
use std::io;
use std::sync::mpsc;

use mtaio::limit::ConcurrencyLimiter;
use mtaio::scope::{AsyncClose, CloseFailure};
use mtaio::time::{Deadline, sleep, timeout};
use mtaio::{ResourceScope, Runtime, RuntimeExt};
use mtaio_sim::Sim;
use mtaio_test::log::{Recorder, set_subscriber};
use mtaio_test::{
    Gate, Held, Host, LONG, TokioCurrentThread, WORKER, done_or_dropped, eventually,
    in_virtual_time, ms, on_every_runtime, poll_once, survives,
};

use crate::scope::probe::{Journal, Thing};

on_every_runtime!(
    seeds = 20;
    an_opened_resource_is_closed_in_order_and_a_failed_one_is_not_added,
    a_dropped_scope_waits_for_the_opening_and_closes_it_first,
    a_retry_gets_the_permit_of_an_abandoned_opening,
    abandoned_openings_that_fail_leave_nothing_behind,
    a_panic_in_the_opening_is_reported_once,
);

in_virtual_time!(
    seeds = 20;
    the_deadline_of_the_caller_does_not_apply,
    an_opening_that_hangs_is_cancelled_at_its_share_of_the_limit,
    a_shared_scope_reports_an_opening_in_use_and_waits_for_an_abandoned_one,
    a_scope_per_attempt_releases_an_abandoned_lock_for_the_retry,
);

/// Creates its resource immediately, like a server, but responds only after 20 ms.
fn create<R: Runtime>(
    rt: &R,
    journal: &Journal,
    name: &'static str,
) -> impl Future<Output = io::Result<Thing>> + use<R> {
    let (rt, journal) = (rt.clone(), journal.clone());
    async move {
        journal.note(format!("open {name}"));
        sleep(&rt, ms(20)).await.map_err(io::Error::other)?;
        Ok(journal.thing(name))
    }
}

/// Polls `opening` once, and drops it.
async fn abandon(opening: impl Future) {
    assert!(poll_once(&mut Box::pin(opening)).await.is_pending());
}

async fn an_opened_resource_is_closed_in_order_and_a_failed_one_is_not_added<R: Runtime>(rt: R) {
    let journal = Journal::default();
    let outcome = ResourceScope::new(&rt).run(async |scope| {
        scope.add("a", journal.thing("a"));
        let b = scope.add_opening("b", create(&rt, &journal, "b"), Thing::close).await.unwrap();
        let failed = scope.add_opening("x", ready(Err("no quota")), Thing::close).await;
        drop(scope.add_opening("y", create(&rt, &journal, "never polled"), Thing::close));
        scope.add("c", journal.thing("c"));
        (b.name, failed.unwrap_err(), scope.len())
    });

    assert_eq!(outcome.await.into_value().unwrap(), ("b", "no quota", 3));
    assert_eq!(journal.lines(), ["open b", "close c", "close b", "close a"]);
}

async fn a_dropped_scope_waits_for_the_opening_and_closes_it_first<R: Runtime>(rt: R) {
    let journal = Journal::default();
    let gate = Gate::default();
    let open = {
        let (gate, journal) = (gate.clone(), journal.clone());
        async move {
            gate.passed().await;
            io::Result::Ok(journal.thing("machine"))
        }
    };
    abandon(ResourceScope::new(&rt).run(async |scope| {
        scope.add("volume", journal.thing("volume"));
        scope.add_opening("machine", open, Thing::close).await.map(drop)
    }))
    .await;

    rt.sleep(ms(2)).await;
    assert_eq!(journal.lines(), [""; 0]);
    gate.open();
    eventually(&rt, "the volume is closed", || journal.has("close volume")).await;
    assert_eq!(journal.lines(), ["close machine", "close volume"]);
}

async fn a_retry_gets_the_permit_of_an_abandoned_opening<R: Runtime>(rt: R) {
    let journal = Journal::default();
    let limiter = ConcurrencyLimiter::new(&rt, 1).unwrap();
    let gate = Gate::default();
    let open = |name| {
        let (limiter, gate, journal) = (limiter.clone(), gate.clone(), journal.clone());
        async move {
            let _permit = limiter.acquire().await?;
            gate.passed().await;
            anyhow::Ok(journal.thing(name))
        }
    };

    let scope = ResourceScope::new(&rt);
    abandon(scope.add_opening("first", open("first"), Thing::close)).await;
    gate.open();
    let retry = scope.add_opening("retry", open("retry"), Thing::close);
    timeout(&rt, LONG, retry).await.unwrap().unwrap();

    scope.close().await.unwrap();
    assert_eq!(journal.lines(), ["close retry", "close first"]);
}

async fn abandoned_openings_that_fail_leave_nothing_behind<R: Runtime>(rt: R) {
    let scope = ResourceScope::new(&rt);
    for _ in 0..20 {
        let inner = rt.clone();
        let open = async move {
            inner.yield_now().await;
            Err("no quota")
        };
        abandon(scope.add_opening("machine", open, Thing::close)).await;
    }

    eventually(&rt, "the scope is empty", || scope.is_empty()).await;
    scope.close().await.unwrap();
}

async fn a_panic_in_the_opening_is_reported_once<R: Runtime>(rt: R) {
    async fn breaks<R: Runtime>(rt: R) -> io::Result<Thing> {
        rt.yield_now().await;
        panic!("on purpose")
    }

    let outcome = ResourceScope::new(&rt).run(async |scope| {
        abandon(scope.add_opening("abandoned", breaks(rt.clone()), Thing::close)).await;
        scope.add_opening("awaited", breaks(rt.clone()), Thing::close).await.map(drop)
    });

    let outcome = outcome.await;
    assert_eq!(outcome.body.unwrap_err().message(), "on purpose");
    let errors = Vec::from_iter(outcome.close_errors.iter().map(ToString::to_string));
    assert_eq!(errors, ["`abandoned` did not close: it panicked: on purpose"]);
}

async fn the_deadline_of_the_caller_does_not_apply<R: Runtime>(rt: R) {
    let journal = Journal::default();
    let scope = ResourceScope::new(&rt);
    let deadline = Deadline::after(&rt, ms(5));
    let opening = |name| scope.add_opening(name, create(&rt, &journal, name), Thing::close);

    assert!(deadline.run(&rt, opening("a")).await.is_err());
    assert!(deadline.attach(opening("b")).await.is_ok());
    scope.close().await.unwrap();
    assert_eq!(journal.lines(), ["open a", "open b", "close b", "close a"]);
}

async fn an_opening_that_hangs_is_cancelled_at_its_share_of_the_limit<R: Runtime>(rt: R) {
    let journal = Journal::default();
    let (held, is_dropped) = Held::new();
    let open = async move {
        let _held = held;
        pending::<io::Result<Thing>>().await
    };
    let scope = ResourceScope::new(&rt).close_within(ms(100)).unwrap();
    scope.add("volume", journal.thing("volume"));
    abandon(scope.add_opening("machine", open, Thing::close)).await;

    let errors = scope.close().await.unwrap_err();
    assert_eq!(errors.to_string(), "`machine` did not close: not done within 50ms");
    assert_eq!(journal.lines(), ["close volume"]);
    eventually(&rt, "the opening is dropped", is_dropped).await;
}

async fn a_shared_scope_reports_an_opening_in_use_and_waits_for_an_abandoned_one<R: Runtime>(
    rt: R,
) {
    let journal = Journal::default();
    let scope = ResourceScope::new(&rt);
    let mut opening = Box::pin(scope.add_opening("a", create(&rt, &journal, "a"), Thing::close));
    assert!(poll_once(&mut opening).await.is_pending());
    let errors = scope.close_all().await.unwrap_err();
    assert_eq!(errors.to_string(), "`a` did not close: it is in use");

    drop(opening);
    abandon(scope.close_all()).await;
    scope.close_all().await.unwrap();
    assert_eq!(journal.lines(), ["open a", "close a"]);
}

async fn a_scope_per_attempt_releases_an_abandoned_lock_for_the_retry<R: Runtime>(rt: R) {
    let lock = ConcurrencyLimiter::new(&rt, 1).unwrap();
    let outer = ResourceScope::new(&rt);
    for (limit, succeeds) in [(ms(5), false), (LONG, true)] {
        let (lock, inner) = (lock.clone(), rt.clone());
        let open = async move {
            let permit = lock.acquire_owned().await?;
            inner.sleep(ms(20)).await;
            anyhow::Ok(permit)
        };
        let attempt = ResourceScope::new(&rt).run_in(&outer, async |scope| {
            scope.add_opening("lock", open, async |permit| drop(permit)).await.unwrap();
        });
        assert_eq!(timeout(&rt, limit, attempt).await.is_ok(), succeeds);
    }
    assert!(outer.is_empty());
}

#[test]
fn the_error_of_an_abandoned_opening_is_logged_and_nothing_counts_as_closed() {
    let recorder = Recorder::warnings();
    let _guard = set_subscriber(recorder.clone());
    let (sender, reports) = mpsc::channel();
    Sim::run(0, async |rt| {
        let inner = rt.clone();
        let open = async move {
            inner.sleep(ms(20)).await;
            Err(anyhow::anyhow!("no quota").context("no machine"))
        };
        let scope = ResourceScope::new(&rt).on_abandoned(move |report| drop(sender.send(report)));
        scope.defer("volume", async || ());
        abandon(scope.add_opening("machine", open, Thing::close)).await;
        drop(scope);
        rt.sleep(ms(50)).await;
    });

    let report = reports.try_recv().unwrap();
    assert_eq!(report.closed, ["volume"]);
    assert!(report.close_errors.is_empty());
    let events = recorder.events();
    assert_eq!(events.len(), 1);
    assert_eq!(events[0].field("resource"), Some(r#""machine""#));
    assert_eq!(events[0].field("error"), Some(r#""no machine: no quota""#));
}

#[test]
fn an_opening_whose_runtime_is_gone_is_reported() {
    let (sender, reports) = mpsc::channel();
    TokioCurrentThread::run(async |rt| {
        let scope = ResourceScope::new(&rt).on_abandoned(move |report| drop(sender.send(report)));
        let began = Gate::default();
        let open = {
            let began = began.clone();
            async move {
                began.open();
                pending::<io::Result<Thing>>().await
            }
        };
        let request =
            scope.run(async |scope| scope.add_opening("machine", open, Thing::close).await.is_ok());
        rt.spawn(request).detach();
        began.passed().await;
    });

    let errors = reports.try_recv().unwrap().close_errors;
    assert_eq!(errors.len(), 1);
    assert_matches!(errors[0].failure(), CloseFailure::RuntimeGone);
}

#[test]
fn whatever_was_opened_is_closed_in_reverse_wherever_the_request_is_dropped() {
    survives(async |rt| {
        let journal = Journal::default();
        let request = rt.spawn_named(WORKER, {
            let (rt, journal) = (rt.clone(), journal.clone());
            async move {
                let scope = ResourceScope::new(&rt).close_within(LONG).unwrap();
                let outcome = scope.run(async |scope| {
                    for name in ["lock", "volume", "machine"] {
                        scope.add_opening(name, create(&rt, &journal, name), Thing::close).await?;
                    }
                    rt.sleep(ms(5)).await;
                    io::Result::Ok(())
                });
                outcome.await.into_result().unwrap();
            }
        });
        done_or_dropped(request.await);
        rt.sleep(ms(200)).await;

        let lines = journal.lines();
        let opened = lines.iter().filter(|line| line.starts_with("open"));
        let closed = opened.clone().rev().map(|line| line.replace("open", "close"));
        assert_eq!(lines, Vec::from_iter(opened.cloned().chain(closed)));
    });
}
