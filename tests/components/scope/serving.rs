//! A service's tasks: the order in which they stop, their failures, and mistakes.

use std::future::{Pending, pending, poll_fn};
use std::pin::pin;
use std::sync::mpsc;
use std::task::Poll;
use std::time::Duration;

use futures::future::join;
use mtaio::error::FlattenErr;
use mtaio::scope::{CloseErrors, CloseFailure};
use mtaio::supervisor::Supervisor;
use mtaio::{Ambient, CancellationToken, ResourceScope, Runtime, RuntimeExt};
use mtaio_test::{Bomb, Gate, LONG, eventually, in_virtual_time, ms, on_every_runtime, poll_once};

use crate::scope::probe::Journal;

on_every_runtime!(
    seeds = 50;
    entries_stop_in_reverse_order_while_the_locals_live,
    any_early_exit_stops_the_service_and_is_reported_first,
    a_task_that_cancels_its_own_token_is_reported,
    a_task_that_fails_or_panics_in_its_turn_spares_the_others,
    a_task_that_never_started_is_an_error,
    a_startup_that_fails_returns_its_own_error,
    a_panic_of_a_task_factory_closes_the_earlier_entries,
    the_longest_budget_is_valid,
    a_panic_of_the_body_stops_the_tasks_in_order,
    closing_waits_at_a_guard_that_the_body_holds,
    a_task_that_is_added_while_serving_starts,
    a_task_that_is_added_after_the_shutdown_is_an_error,
    a_scope_can_serve_again,
    concurrent_calls_end_together,
    a_dropped_call_leaves_the_tasks_running,
    a_scope_that_is_dropped_at_any_await_stops_in_order,
    a_dropped_scope_reports_what_it_has_lost,
    a_task_does_not_inherit_the_deadline,
);
in_virtual_time!(a_task_that_watches_the_signal_itself_is_reported);

/// Adds a task that notes its name shortly after its token is cancelled.
fn add_worker(rt: &impl Runtime, scope: &ResourceScope, journal: &Journal, name: &'static str) {
    let rt = rt.clone();
    let journal = journal.clone();
    scope.add_task(name, async move |stop| {
        stop.cancelled().await;
        rt.sleep(ms(1)).await;
        journal.note(name);
    });
}

fn texts(closed: Result<(), CloseErrors>) -> Vec<String> {
    closed.err().into_iter().flatten().map(|error| error.to_string()).collect()
}

async fn entries_stop_in_reverse_order_while_the_locals_live<R: Runtime>(rt: R) {
    let journal = Journal::default();
    let service = ResourceScope::new(&rt).run(async |scope| {
        let _local = journal.thing("local");
        scope.add("pool", journal.thing("pool"));
        add_worker(&rt, scope, &journal, "workers");
        scope.add("writer", journal.thing("writer"));
        add_worker(&rt, scope, &journal, "server");
        scope.serve_until(rt.sleep(ms(2)), LONG).await;
        assert!(scope.is_empty());
    });
    service.await.into_value().expect("nothing should be lost");
    assert_eq!(journal.lines(), ["server", "close writer", "workers", "close pool", "drop local"]);
}

async fn any_early_exit_stops_the_service_and_is_reported_first<R: Runtime>(rt: R) {
    for cause in ["it returned without an error", "wrong password", "it panicked: a bad order"] {
        let journal = Journal::default();
        let scope = ResourceScope::new(&rt);
        add_worker(&rt, &scope, &journal, "workers");
        scope.add_task("feed", async move |_| match cause {
            "it returned without an error" => Ok(()),
            "wrong password" => Err(cause),
            _ => panic!("a bad order"),
        });
        scope.add("writer", journal.thing("writer").fails());

        scope.serve_until(pending(), LONG).await;
        let first = format!("`feed` ended before it was told to stop: {cause}");
        let second = "`writer` did not close: writer refuses";
        assert_eq!(texts(scope.close().await), [first.as_str(), second]);
        assert_eq!(journal.lines(), ["fail writer", "workers"]);
    }
}

async fn a_task_that_watches_the_signal_itself_is_reported<R: Runtime>(rt: R) {
    let journal = Journal::default();
    let signal = CancellationToken::new();
    let scope = ResourceScope::new(&rt);
    scope.add_task("workers", |_| signal.cancelled());
    add_worker(&rt, &scope, &journal, "server");

    signal.cancel_on(&rt, rt.sleep(ms(1)));
    scope.serve_until(signal.cancelled(), LONG).await;
    let expected = "`workers` ended before it was told to stop: it returned without an error";
    assert_eq!(texts(scope.close().await), [expected]);
    assert_eq!(journal.lines(), ["server"]);
}

async fn a_task_that_cancels_its_own_token_is_reported<R: Runtime>(rt: R) {
    let scope = ResourceScope::new(&rt);
    scope.add_task("feed", async |stop| stop.cancel());
    scope.serve_until(pending(), LONG).await;
    let errors = scope.close().await.expect_err("the service should fail").into_vec();
    std::assert_matches!(errors[0].failure(), CloseFailure::Returned);
}

async fn a_task_that_fails_or_panics_in_its_turn_spares_the_others<R: Runtime>(rt: R) {
    let journal = Journal::default();
    let scope = ResourceScope::new(&rt);
    add_worker(&rt, &scope, &journal, "workers");
    scope.add_task("cache", async |stop| {
        let _file = Bomb("no flush");
        stop.cancelled().await;
    });
    scope.add_task("server", async |stop| {
        stop.cancelled().await;
        Err("2 requests were cut off")
    });

    scope.serve_until(async {}, LONG).await;
    let errors = scope.close().await.expect_err("the service should fail").into_vec();
    assert_eq!(errors[0].to_string(), "`server` did not close: 2 requests were cut off");
    assert!(errors[1].is_panicked() && errors.len() == 2, "{errors:?}");
    assert_eq!(journal.lines(), ["workers"]);
}

async fn a_task_that_never_started_is_an_error<R: Runtime>(rt: R) {
    let journal = Journal::default();
    let mut token = None;
    let service = ResourceScope::new(&rt).run(async |scope| {
        scope.add("pool", journal.thing("pool"));
        let listener = journal.thing("listener");
        scope.add_task("server", |stop| {
            token = Some(stop);
            async move { Err::<(), _>(format!("{listener:?} should not be served")) }
        });
    });

    let error = service.await.into_value().expect_err("the service should fail").to_string();
    let expected = "`server` did not close: it never started, since `serve_until` was not reached";
    assert_eq!(error, expected);
    assert_eq!(journal.lines(), ["drop listener", "close pool"]);
    assert!(token.is_some_and(|token| token.is_cancelled()));
}

async fn a_startup_that_fails_returns_its_own_error<R: Runtime>(rt: R) {
    let journal = Journal::default();
    let service = ResourceScope::new(&rt).run(async |scope| -> anyhow::Result<()> {
        scope.add("pool", journal.thing("pool"));
        add_worker(&rt, scope, &journal, "workers");
        anyhow::bail!("the port is in use")
    });
    let error = service.await.into_result().flatten_err().expect_err("the service should fail");
    assert_eq!(error.to_string(), "the port is in use");
    assert_eq!(journal.lines(), ["close pool"]);
}

async fn a_panic_of_a_task_factory_closes_the_earlier_entries<R: Runtime>(rt: R) {
    let journal = Journal::default();
    let service = ResourceScope::new(&rt).run(async |scope| {
        add_worker(&rt, scope, &journal, "workers");
        let add = async { scope.add_task("plugin", |_| -> Pending<()> { panic!("a bad plugin") }) };
        scope.serve_until(add, LONG).await;
    });
    let outcome = service.await;
    assert!(outcome.body.is_err() && outcome.close_errors.is_empty(), "{outcome:?}");
    assert_eq!(journal.lines(), ["workers"]);
}

async fn the_longest_budget_is_valid<R: Runtime>(rt: R) {
    let journal = Journal::default();
    let scope = ResourceScope::new(&rt);
    add_worker(&rt, &scope, &journal, "workers");
    scope.add_task("feeds", |stop| Supervisor::new(&rt, &stop));
    scope.serve_until(async {}, Duration::MAX).await;
    scope.close().await.expect("nothing should be lost");
    assert_eq!(journal.lines(), ["workers"]);
}

async fn a_panic_of_the_body_stops_the_tasks_in_order<R: Runtime>(rt: R) {
    let journal = Journal::default();
    let service = ResourceScope::new(&rt).run(async |scope| {
        add_worker(&rt, scope, &journal, "workers");
        add_worker(&rt, scope, &journal, "server");
        scope.serve_until(async { panic!("no signal handler") }, LONG).await;
    });
    let outcome = service.await;
    assert!(outcome.body.is_err() && outcome.close_errors.is_empty(), "{outcome:?}");
    assert_eq!(journal.lines(), ["server", "workers"]);
}

async fn closing_waits_at_a_guard_that_the_body_holds<R: Runtime>(rt: R) {
    let journal = Journal::default();
    let service = ResourceScope::new(&rt).run(async |scope| {
        add_worker(&rt, scope, &journal, "tunnel");
        let pool = scope.add("pool", journal.thing("pool"));
        add_worker(&rt, scope, &journal, "server");
        scope.serve_until(async {}, LONG).await;
        rt.sleep(ms(3)).await;
        journal.note(format!("use {}", pool.name));
    });
    service.await.into_value().expect("nothing should be lost");
    assert_eq!(journal.lines(), ["server", "use pool", "close pool", "tunnel"]);
}

async fn a_task_that_is_added_while_serving_starts<R: Runtime>(rt: R) {
    let scope = ResourceScope::new(&rt);
    let started = Gate::default();
    let signal = async {
        let start = started.clone();
        scope.add_task("plugin", async move |stop| {
            start.open();
            stop.cancelled().await;
        });
        started.passed().await;
    };
    scope.serve_until(signal, LONG).await;
    scope.close().await.expect("nothing should be lost");
}

async fn a_task_that_is_added_after_the_shutdown_is_an_error<R: Runtime>(rt: R) {
    let scope = ResourceScope::new(&rt);
    scope.serve_until(async {}, LONG).await;
    scope.add_task("late", |stop| stop.cancelled());
    let errors = scope.close().await.expect_err("the service should fail").into_vec();
    std::assert_matches!(errors[0].failure(), CloseFailure::NotStarted);
}

async fn a_scope_can_serve_again<R: Runtime>(rt: R) {
    let journal = Journal::default();
    let scope = ResourceScope::new(&rt);
    for name in ["old server", "new server"] {
        add_worker(&rt, &scope, &journal, name);
        scope.serve_until(async { journal.note("signal") }, LONG).await;
    }
    assert_eq!(journal.lines(), ["signal", "old server", "signal", "new server"]);

    // A failure ends the later calls too, until it has been returned.
    scope.add_task("feed", async |_| ());
    scope.serve_until(pending(), LONG).await;
    scope.serve_until(pending(), LONG).await;
    assert_eq!(texts(scope.close().await).len(), 1);
}

async fn concurrent_calls_end_together<R: Runtime>(rt: R) {
    let journal = Journal::default();
    let scope = ResourceScope::new(&rt);
    add_worker(&rt, &scope, &journal, "workers");
    add_worker(&rt, &scope, &journal, "server");
    let patient = async {
        scope.serve_until(pending(), LONG).await;
        assert_eq!(journal.lines(), ["server", "workers"]);
    };
    join(patient, scope.serve_until(rt.sleep(ms(1)), LONG)).await;
    scope.close().await.expect("nothing should be lost");
}

async fn a_dropped_call_leaves_the_tasks_running<R: Runtime>(rt: R) {
    let journal = Journal::default();
    let scope = ResourceScope::new(&rt);
    add_worker(&rt, &scope, &journal, "server");
    assert!(poll_once(&mut Box::pin(scope.serve_until(pending(), LONG))).await.is_pending());
    rt.sleep(ms(5)).await;
    assert!(journal.lines().is_empty());

    scope.close().await.expect("nothing should be lost");
    assert_eq!(journal.lines(), ["server"]);
}

async fn a_scope_that_is_dropped_at_any_await_stops_in_order<R: Runtime>(rt: R) {
    for polls in 1.. {
        let journal = Journal::default();
        let service = ResourceScope::new(&rt).run(async |scope| {
            scope.add("pool", journal.thing("pool"));
            add_worker(&rt, scope, &journal, "workers");
            add_worker(&rt, scope, &journal, "server");
            scope.serve_until(rt.sleep(ms(1)), LONG).await;
        });
        let outcome = poll_at_most(polls, service).await;

        eventually(&rt, "everything has stopped", || journal.lines().len() == 3).await;
        assert_eq!(journal.lines(), ["server", "workers", "close pool"], "after {polls} polls");
        if let Some(outcome) = outcome {
            return outcome.into_value().expect("nothing should be lost");
        }
    }
}

async fn poll_at_most<F: Future>(mut polls: usize, future: F) -> Option<F::Output> {
    let mut future = pin!(future);
    poll_fn(|cx| {
        polls -= 1;
        match future.as_mut().poll(cx) {
            Poll::Pending if polls == 0 => Poll::Ready(None),
            polled => polled.map(Some),
        }
    })
    .await
}

async fn a_dropped_scope_reports_what_it_has_lost<R: Runtime>(rt: R) {
    let (sender, reports) = mpsc::channel();
    let scope = ResourceScope::new(&rt).on_abandoned(move |report| drop(sender.send(report)));
    scope.add_task("feed", async |_| Err("wrong password"));
    scope.serve_until(pending(), LONG).await;
    drop(scope);

    let mut errors = Vec::new();
    eventually(&rt, "the report has come", {
        let errors = &mut errors;
        move || reports.try_recv().map(|report| *errors = report.close_errors).is_ok()
    })
    .await;
    assert_eq!(Vec::from_iter(errors.iter().map(|error| error.resource())), ["feed"]);
}

async fn a_task_does_not_inherit_the_deadline<R: Runtime>(rt: R) {
    let scope = ResourceScope::new(&rt);
    scope.add_task("server", async |stop| {
        assert_eq!(Ambient::current().deadline(), None);
        stop.cancelled().await;
    });
    let hurried = Ambient::empty().with_deadline(rt.now());
    hurried.attach(scope.serve_until(rt.sleep(ms(1)), LONG)).await;
    scope.close().await.expect("nothing should be lost");
}
