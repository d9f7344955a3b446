//! Panics and errors of tasks: in the hook, the counts, and the report of a shutdown.

use std::assert_matches;
use std::future::pending;
use std::num::NonZeroU64;
use std::panic::panic_any;
use std::pin::Pin;
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll};
use std::time::Duration;

use mtaio::executor::{Drain, RunError, TaskFailures};
use mtaio::supervisor::EndReason;
use mtaio::time::{Deadline, timeout};
use mtaio::{Ambient, JoinError, Runtime, RuntimeExt, TaskExecutor, TaskName};
use mtaio_sim::Sim;
use mtaio_test::{Bomb, Gate, eventually, ms, on_every_runtime, poll_once};

on_every_runtime!(
    each_failure_is_counted_and_reported_by_name,
    panics_of_destructors_are_reported,
    a_shutdown_names_the_tasks_that_failed_meanwhile
);

type Log = Arc<Mutex<Vec<String>>>;

/// An executor whose hook writes to the log, and then panics.
fn logging<R: Runtime>(rt: &R) -> (TaskExecutor, Log) {
    let log = Log::default();
    let written = Arc::clone(&log);
    let hook = move |task: &TaskName, reason: &EndReason| {
        written.lock().expect("the lock should not be poisoned").push(format!("{task}: {reason}"));
        panic_any("in the hook");
    };
    (TaskExecutor::new(rt).on_failure(hook).limit(2).expect("valid limit"), log)
}

fn sorted(log: &Log) -> Vec<String> {
    let mut lines = std::mem::take(&mut *log.lock().expect("the lock should not be poisoned"));
    lines.sort();
    lines
}

async fn panics() {
    panic!("on purpose");
}

async fn each_failure_is_counted_and_reported_by_name<R: Runtime>(rt: R) {
    let (executor, log) = logging(&rt);
    executor.spawn_background("import", async { Err("disk full") });
    executor.spawn_background("refresh", async { Ok::<_, String>(()) });
    let task = executor.spawn_named("worker", panics()).await;
    assert_matches!(task, Err(JoinError::Panicked(panic)) if panic.message() == "on purpose");
    eventually(&rt, "the tasks have ended", || executor.stats().live == 0).await;
    assert_eq!(sorted(&log), ["import: it failed: disk full", "worker: it panicked: on purpose"]);

    let job = executor.run_blocking(|| panic!("in a thread")).await;
    let job: Result<(), RunError> = job;
    assert_matches!(job, Err(RunError::Panicked(_)));
    assert!(sorted(&log)[0].ends_with("it panicked: in a thread"));
    let stats = executor.stats();
    assert_eq!((stats.started, stats.errors, stats.panics), (4, 1, 2));
    let [import, blocking, worker] = &by_name(&executor.failures())[..] else {
        panic!("expected three failures")
    };
    assert_eq!((&import[..], &worker[..]), ("import: 1, 0", "worker: 0, 1"));
    assert!(blocking.starts_with(file!()) && blocking.ends_with(": 0, 1"), "{blocking}");
}

/// The errors and the panics of each name, in the order of the names.
fn by_name(failures: &[TaskFailures]) -> Vec<String> {
    let line = |task: &TaskFailures| format!("{}: {}, {}", task.name, task.errors, task.panics);
    let mut lines: Vec<_> = failures.iter().map(line).collect();
    lines.sort();
    lines
}

#[test]
fn after_a_hundred_names_failures_are_counted_together() {
    Sim::run(0, |rt| async move {
        let executor = TaskExecutor::new(&rt);
        for n in 0..150 {
            executor.spawn_background(format!("worker {n}"), async { Err("on purpose") });
        }
        let report = executor.shutdown(Drain::complete()).await;
        assert_eq!(report.failures.len(), 101);
        let others = &report.failures[100];
        assert_eq!((&others.name, others.errors, others.panics), (&TaskFailures::OTHERS, 50, 0));
        assert_eq!(report.failures, executor.failures());
    });
}

/// Ready immediately. Its destructor panics.
struct Clingy(#[expect(dead_code, reason = "it is dropped")] Bomb);

impl Future for Clingy {
    type Output = ();

    fn poll(self: Pin<&mut Self>, _cx: &mut Context<'_>) -> Poll<()> {
        Poll::Ready(())
    }
}

async fn panics_of_destructors_are_reported<R: Runtime>(rt: R) {
    let (executor, log) = logging(&rt);
    let ended = executor.spawn_named("ended", Clingy(Bomb("at the end"))).await;
    assert_matches!(ended, Err(JoinError::Panicked(_)));
    let bomb = Bomb("when cancelled");
    let cancelled = executor.spawn_named("cancelled", async move {
        let _bomb = bomb;
        pending::<()>().await;
    });
    cancelled.abort();
    assert_matches!(cancelled.await, Err(JoinError::Panicked(_)));
    let lines = ["cancelled: it panicked: when cancelled", "ended: it panicked: at the end"];
    assert_eq!(sorted(&log), lines);
    executor.run(async {}).await.expect("the permit should be released");
    assert_eq!(executor.stats().panics, 2);
}

async fn a_shutdown_names_the_tasks_that_failed_meanwhile<R: Runtime>(rt: R) {
    let (executor, _) = logging(&rt);
    let gate = Gate::default();
    executor.spawn_background("before", async { Err("too early for the report") });
    eventually(&rt, "it has failed", || executor.stats().live == 0).await;
    let (importing, refreshing) = (gate.clone(), gate.clone());
    executor.spawn_background("import", async move {
        importing.passed().await;
        Err("disk full")
    });
    let refresh = async move {
        refreshing.passed().await;
        panics().await;
    };
    executor.spawn_named("refresh", refresh).detach();
    let mut shutdown = Box::pin(executor.shutdown(Drain::complete()));
    assert!(poll_once(&mut shutdown).await.is_pending());
    gate.open();
    let report = shutdown.await;
    assert_eq!((report.finished, report.cancelled), (2, 0));
    assert_eq!(report.failed, [TaskName::from("import")]);
    assert_eq!(report.panicked, [TaskName::from("refresh")]);
    assert_eq!(by_name(&report.failures), ["before: 1, 0", "import: 1, 0", "refresh: 0, 1"]);
    assert_eq!((executor.stats().errors, executor.stats().panics), (2, 1));
}

#[test]
fn a_background_task_keeps_the_trace_of_its_caller_but_not_the_deadline() {
    Sim::run(0, |rt| async move {
        let executor = TaskExecutor::new(&rt).limit(4).unwrap();
        let mark = NonZeroU64::new(7);
        let write = |takes| {
            let rt = rt.clone();
            async move {
                assert_eq!(Ambient::current().mark(), mark);
                timeout(&rt, ms(30_000), rt.sleep(takes)).await
            }
        };

        let request = async {
            executor.try_spawn_when_ready("waited", write(ms(2_000))).await.unwrap();
            (0..20).for_each(|_| executor.spawn_background("slow", write(ms(2_000))));
            executor.spawn_background("hung", write(Duration::MAX));
            assert!(Deadline::current().is_some(), "the caller should keep its deadline");
        };
        let request = Deadline::after(&rt, ms(1_000)).run(&rt, request);
        Ambient::current().with_mark(mark).attach(request).await.unwrap();

        let report = executor.shutdown(Drain::complete()).await;
        assert_eq!(report.finished, 22);
        let mut failed = Vec::from_iter(report.failed.iter().map(ToString::to_string));
        failed.sort();
        assert_eq!((failed.join(" ").as_str(), report.panicked.len()), ("hung", 0));
    });
}
