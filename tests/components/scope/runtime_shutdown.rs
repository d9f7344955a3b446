//! Scopes whose runtime ends first.

use std::future::pending;
use std::sync::mpsc;

use mtaio::scope::{Abandoned, CloseError};
use mtaio::{ResourceScope, RuntimeExt};
use mtaio_test::{Bomb, Gate, Host, LONG, block_on, poll_once};

use crate::scope::probe::Journal;

/// Defines a `#[test]` of each scenario for each runtime that can end.
macro_rules! when_gone {
    ($($scenario:ident),+ $(,)?) => {
        when_gone! { @ [$($scenario)+]
            tokio_current_thread: TokioCurrentThread,
            tokio_multi_thread: TokioMultiThread,
            smol_own: SmolOwn,
            sim: Sim,
            dyn_tokio_current_thread: Dyn<TokioCurrentThread>,
            dyn_sim: Dyn<Sim>,
        }
    };
    (@ $scenarios:tt $($runtime:ident: $host:ty,)+) => {
        $(when_gone! { @@ $scenarios $runtime: $host })+
    };
    (@@ [$($scenario:ident)+] $runtime:ident: $host:ty) => {
        mod $runtime {
            #[allow(unused_imports, reason = "one of them is used")]
            use mtaio_test::{
                Dyn, Sim, SmolOwn, TokioCurrentThread, TokioMultiThread, watched,
            };

            $(
                #[test]
                fn $scenario() {
                    let name = concat!(stringify!($runtime), "::", stringify!($scenario));
                    watched(name, super::$scenario::<$host>);
                }
            )+
        }
    };
}

when_gone!(
    a_scope_in_a_task_that_goes_with_its_runtime,
    a_scope_that_outlives_its_runtime,
    a_closing_that_goes_with_its_runtime,
    a_task_that_goes_with_its_runtime_ends_the_service,
);

fn texts(errors: &[CloseError]) -> Vec<String> {
    errors.iter().map(|error| format!("{}: {}", error.resource(), error.failure())).collect()
}

fn a_scope_in_a_task_that_goes_with_its_runtime<H: Host>() {
    let journal = Journal::default();
    let (tell, told) = mpsc::channel::<Abandoned>();
    let theirs = journal.clone();
    H::run(|rt| async move {
        let started = Gate::default();
        let (own, start) = (rt.clone(), started.clone());
        rt.spawn(async move {
            let scope = ResourceScope::new(&own).on_abandoned(move |report| {
                tell.send(report).expect("the receiver should be alive");
            });
            let run = scope.run(async |scope| {
                let _a = scope.add("a", theirs.thing("a"));
                scope.add_with("b", Bomb("in its destructor"), async |_| ());
                std::mem::forget(scope.defer("c", async || ()));
                start.open();
                pending::<()>().await;
            });
            drop(run.await);
        })
        .detach();
        started.passed().await;
    });
    let report = told.recv().expect("expected a report");
    assert!(report.closed.is_empty(), "{:?}", report.closed);
    let expected =
        ["c: its guard was forgotten", "b: the runtime is gone", "a: the runtime is gone"];
    assert_eq!(texts(&report.close_errors), expected);
    assert_eq!(journal.lines(), ["drop a"]);
}

fn a_scope_that_outlives_its_runtime<H: Host>() {
    let journal = Journal::default();
    let (tell, told) = mpsc::channel::<Abandoned>();
    let scope = H::run(|rt| async move {
        ResourceScope::new(&rt).on_abandoned(move |report| {
            tell.send(report).expect("the receiver should be alive");
        })
    });
    scope.add("a", journal.thing("a"));
    drop(scope);
    let report = told.try_recv().expect("expected a report");
    assert_eq!(texts(&report.close_errors), ["a: the runtime is gone"]);
    assert_eq!(journal.lines(), ["drop a"]);
}

fn a_closing_that_goes_with_its_runtime<H: Host>() {
    let journal = Journal::default();
    let (tell, told) = mpsc::channel::<Abandoned>();
    let theirs = journal.clone();
    H::run(|rt| async move {
        let scope = ResourceScope::new(&rt).on_abandoned(move |report| {
            tell.send(report).expect("the receiver should be alive");
        });
        let begun = Gate::default();
        let begin = begun.clone();
        scope.add("a", theirs.thing("a"));
        scope.add_with("b", theirs.thing("b"), async move |b| {
            begin.open();
            pending::<()>().await;
            drop(b);
        });
        scope.add("c", theirs.thing("c"));
        drop(scope);
        begun.passed().await;
    });
    let report = told.recv().expect("expected a report");
    assert_eq!(report.closed, ["c"]);
    assert_eq!(texts(&report.close_errors), ["b: the runtime is gone", "a: the runtime is gone"]);
    assert_eq!(journal.lines(), ["close c", "drop b", "drop a"]);
}

fn a_task_that_goes_with_its_runtime_ends_the_service<H: Host>() {
    let scope = H::run(|rt| async move {
        let scope = ResourceScope::new(&rt);
        scope.add_task("server", |stop| stop.cancelled());
        assert!(poll_once(&mut Box::pin(scope.serve_until(pending(), LONG))).await.is_pending());
        scope
    });
    block_on(scope.serve_until(pending(), LONG));
    let errors = block_on(scope.close()).expect_err("the service should fail");
    assert_eq!(texts(errors.as_slice()), ["server: the runtime is gone"]);
}
