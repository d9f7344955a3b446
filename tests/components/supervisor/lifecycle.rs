//! Supervised tasks: restarting, giving up and stopping.

#![allow(clippy::expect_used, clippy::unwrap_used, missing_docs, reason = "a test may fail")]

use std::assert_matches;
use std::pin::pin;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::task::Poll;
use std::time::Duration;

use mtaio::supervisor::{EndReason, NextStep, Restart, Supervisor, TaskEnd, TaskFailed};
use mtaio::time::{Backoff, Deadline};
use mtaio::{CancellationToken, ResourceScope, Runtime, RuntimeExt, TaskName};
use mtaio_sim::Sim;
use mtaio_test::{
    Bomb, Census, LONG, WORKER, done_or_dropped, eventually, ms, on_every_runtime, poll_once,
    survives,
};

on_every_runtime!(
    seeds = 50;
    a_task_that_ends_is_restarted,
    a_task_that_fails_too_often_stops_the_service,
    a_task_without_restarts_stops_the_service_immediately,
    no_task_is_restarted_after_a_stop,
    a_task_that_was_handed_over_before_the_stop_is_started,
    a_scope_stops_its_tasks_before_it_closes_what_they_use,
    a_scope_reports_a_task_that_ran_out_of_restarts,
    a_task_that_does_not_stop_is_cancelled,
    panics_of_destructors_and_hooks_are_contained,
    a_panic_during_a_restart_counts_as_another_failure,
    the_deadline_of_the_caller_ends_no_task,
    shutdown_can_be_dropped_at_any_await,
    a_service_can_be_dropped_at_any_poll,
);

mtaio_test::in_virtual_time!(
    seeds = 50;
    a_job_runs_again_after_errors_and_a_stop_ends_its_pause,
    the_report_names_the_tasks_that_were_cut_off,
);

const QUICK: Restart = Restart::new().backoff(Backoff::constant(Duration::from_millis(1)));

/// Counts starts, and never returns from the start with the number `last`.
async fn until(starts: Arc<AtomicUsize>, last: usize, reached: CancellationToken) {
    if starts.fetch_add(1, Ordering::Relaxed) + 1 == last {
        reached.cancel();
        std::future::pending::<()>().await;
    }
}

/// Shuts down a supervisor whose only task ignores the token.
async fn assert_is_cut_off(tasks: &Supervisor) {
    let error = tasks.shutdown(ms(1)).await.unwrap_err().to_string();
    assert!(error.contains("the shutdown timed out"), "{error}");
}

async fn a_task_that_ends_is_restarted<R: Runtime>(rt: R) {
    let (stop, reached) = (CancellationToken::new(), CancellationToken::new());
    let starts = Arc::new(AtomicUsize::new(0));
    let tasks = Supervisor::new(&rt, &stop).restart(QUICK).unwrap();
    tasks.try_spawn("worker", {
        let (starts, reached) = (Arc::clone(&starts), reached.clone());
        move || {
            let (starts, reached) = (Arc::clone(&starts), reached.clone());
            async move {
                match starts.load(Ordering::Relaxed) {
                    1 => {
                        starts.fetch_add(1, Ordering::Relaxed);
                        Err("no connection")
                    }
                    2 => {
                        starts.fetch_add(1, Ordering::Relaxed);
                        panic!("on purpose")
                    }
                    _ => {
                        until(starts, 4, reached).await;
                        Ok(())
                    }
                }
            }
        }
    });
    reached.cancelled().await;
    let stats = &tasks.stats().tasks[0];
    assert_eq!(stats.name.to_string(), "worker");
    assert!(stats.is_running);
    assert_eq!((stats.restarts, stats.errors, stats.panics), (3, 1, 1));
    let (registry, present) = (mtaio::monitor::Registry::new(), tasks.stats());
    registry.watch("background", move || present.clone()).unwrap();
    let text = registry.gather().to_prometheus();
    let series = "mtaio_supervisor_restarts_total{name=\"background\",task=\"worker\"} 3";
    assert!(text.contains(series), "{text}");
    assert!(!stop.is_cancelled());
    assert_is_cut_off(&tasks).await;
}

async fn a_task_that_fails_too_often_stops_the_service<R: Runtime>(rt: R) {
    let stop = CancellationToken::new();
    let ends = Arc::new(Mutex::new(Vec::new()));
    let told = Arc::clone(&ends);
    let tasks = Supervisor::new(&rt, &stop)
        .restart(QUICK.give_up_after(2, LONG))
        .unwrap()
        .on_end(move |end: &TaskEnd| told.lock().unwrap().push((end.reason.to_string(), end.next)));
    tasks.try_spawn("importer", async || Err::<(), _>(std::io::Error::other("disk full")));
    let failed = tasks.run_until(std::future::pending::<()>(), LONG).await.unwrap_err();
    let message = "task `importer` was given up after 2 restarts: it failed: disk full";
    assert_eq!(failed.to_string(), message);
    assert_matches!(failed.reason(), EndReason::Failed(_));
    assert!(std::error::Error::source(&failed).is_some());
    let ends = std::mem::take(&mut *ends.lock().unwrap());
    let reason = || String::from("it failed: disk full");
    let again = || (reason(), NextStep::Restart(ms(1)));
    assert_eq!(ends, [again(), again(), (reason(), NextStep::GiveUp)]);
    tasks.shutdown(LONG).await.expect("the error should be returned only once");
}

async fn a_task_without_restarts_stops_the_service_immediately<R: Runtime>(rt: R) {
    for fails in [true, false] {
        let stop = CancellationToken::new();
        let tasks = Supervisor::new(&rt, &stop).restart(QUICK).unwrap();
        let listener = Arc::new(());
        let owned = Arc::clone(&listener);
        tasks.try_spawn_once("server", async move {
            drop(owned);
            if fails { Err("too many open files") } else { Ok(()) }
        });
        stop.cancelled().await;
        assert_eq!(Arc::strong_count(&listener), 1);
        let failed = tasks.shutdown(LONG).await.unwrap_err();
        let reason = if fails { "it failed: too many open files" } else { "it returned" };
        assert_eq!(failed.to_string(), format!("task `server` ended: {reason}"));
    }
}

async fn a_job_runs_again_after_errors_and_a_stop_ends_its_pause<R: Runtime>(rt: R) {
    let (stop, reached) = (CancellationToken::new(), CancellationToken::new());
    let restart = QUICK.give_up_after(1, LONG);
    let (runs, ends) = (Arc::new(AtomicUsize::new(0)), Arc::new(Mutex::new(Vec::new())));
    let told = Arc::clone(&ends);
    let tasks = Supervisor::new(&rt, &stop)
        .restart(restart)
        .unwrap()
        .on_end(move |end| told.lock().unwrap().push((end.reason.to_string(), end.next)));
    let last = reached.clone();
    let job = async move || match runs.fetch_add(1, Ordering::Relaxed) {
        1 => panic!("a bug"),
        5 => {
            last.cancel();
            Ok(())
        }
        run if run % 2 == 0 => Err("no connection"),
        _ => Ok(()),
    };
    tasks.try_spawn_every("refresh", ms(1), job).unwrap();
    reached.cancelled().await;
    let ends = std::mem::take(&mut *ends.lock().unwrap());
    let error = || ("it failed: no connection".to_owned(), NextStep::Restart(ms(1)));
    let panic = ("it panicked: a bug".to_owned(), NextStep::Restart(ms(1)));
    assert_eq!(ends, [error(), panic, error(), error()]);

    tasks.try_spawn_every("rare", 1_000 * LONG, async || Ok::<_, TaskFailed>(())).unwrap();
    let signal = eventually(&rt, "it runs", || tasks.stats().tasks[1].is_running);
    let ended = tasks.run_until(signal, 1_000 * LONG);
    mtaio::time::timeout(&rt, LONG, ended).await.unwrap().unwrap();
    let refused = tasks.try_spawn_every("busy", ms(0), async || Ok::<_, TaskFailed>(()));
    assert!(refused.unwrap_err().to_string().starts_with("invalid `pause`: 0ns, expected"));
}

async fn no_task_is_restarted_after_a_stop<R: Runtime>(rt: R) {
    let (stop, ends) = (CancellationToken::new(), Arc::new(Mutex::new(Vec::new())));
    let told = Arc::clone(&ends);
    let tasks = Supervisor::new(&rt, &stop).restart(Restart::never()).unwrap();
    let tasks =
        tasks.on_end(move |end| told.lock().unwrap().push((end.next, end.reason.to_string())));
    let watched = stop.clone();
    tasks.spawn("server", move || watched.cancelled());
    let watched = stop.clone();
    tasks.try_spawn("client", move || {
        let stopped = watched.cancelled();
        async move {
            stopped.await;
            Err("the connection was closed")
        }
    });
    eventually(&rt, "both run", || tasks.stats().tasks.iter().all(|task| task.is_running)).await;
    stop.cancel();
    assert_eq!(tasks.shutdown(LONG).await.unwrap_err().name().to_string(), "client");
    assert!(tasks.stats().tasks.iter().all(|task| task.restarts == 0 && !task.is_running));
    let mut ends = std::mem::take(&mut *ends.lock().unwrap());
    ends.sort_by(|(_, one), (_, other)| one.cmp(other));
    let ended = |reason: &str| (NextStep::Stop, reason.to_owned());
    assert_eq!(ends, [ended("it failed: the connection was closed"), ended("it returned")]);

    tasks.spawn("too late", || async { unreachable!("no task should start after the stop") });
    tasks.shutdown(LONG).await.unwrap();
}

/// No task is polled between its start and the stop. A server then still has to answer the clients that have
/// connected to its listener.
async fn a_task_that_was_handed_over_before_the_stop_is_started<R: Runtime>(rt: R) {
    let (stop, ended) = (CancellationToken::new(), Arc::new(Mutex::new(Vec::new())));
    let tasks = Supervisor::new(&rt, &stop).restart(QUICK).unwrap();
    let (clock, seen, log) = (rt.clone(), stop.clone(), Arc::clone(&ended));
    let serve = move |name| {
        let (rt, stop, ended) = (clock.clone(), seen.clone(), Arc::clone(&log));
        async move {
            stop.cancelled().await;
            rt.sleep(ms(1)).await;
            ended.lock().unwrap().push(name);
            Ok::<_, TaskFailed>(())
        }
    };
    tasks.try_spawn_once("server", serve("server"));
    let (consumer, job) = (serve.clone(), serve);
    tasks.try_spawn("consumer", move || consumer("consumer"));
    tasks.try_spawn_every("job", LONG, move || job("job")).unwrap();
    stop.cancel();
    tasks.shutdown(LONG).await.unwrap();
    let mut ended = std::mem::take(&mut *ended.lock().unwrap());
    ended.sort_unstable();
    assert_eq!(ended, ["consumer", "job", "server"]);
    assert!(tasks.stats().tasks.iter().all(|task| task.restarts == 0 && !task.is_running));
}

async fn a_scope_stops_its_tasks_before_it_closes_what_they_use<R: Runtime>(rt: R) {
    let (stop, log) = (CancellationToken::new(), Arc::new(Mutex::new(Vec::new())));
    let scope = ResourceScope::new(&rt).close_within(LONG).unwrap();
    let outcome = scope.run(async |scope| {
        let closed = Arc::clone(&log);
        scope.defer("database", async move || closed.lock().unwrap().push("database closed"));
        let tasks = Supervisor::new(&rt, &stop);
        let tasks = scope.add_with("tasks", tasks, async |tasks| tasks.shutdown(LONG).await);
        let (watched, ended) = (stop.clone(), Arc::clone(&log));
        tasks.spawn("worker", move || {
            let (stopped, ended) = (watched.cancelled(), Arc::clone(&ended));
            async move {
                stopped.await;
                ended.lock().unwrap().push("worker stopped");
            }
        });
        eventually(&rt, "the worker runs", || tasks.stats().tasks[0].is_running).await;
    });
    outcome.await.into_value().unwrap();
    assert_eq!(*log.lock().unwrap(), ["worker stopped", "database closed"]);
}

async fn a_scope_reports_a_task_that_ran_out_of_restarts<R: Runtime>(rt: R) {
    let stop = CancellationToken::new();
    let outcome = ResourceScope::new(&rt).run(async |scope| {
        let tasks = Supervisor::new(&rt, &stop);
        let tasks = scope.add_with("tasks", tasks, async |tasks| tasks.shutdown(LONG).await);
        tasks.try_spawn_once("server", async { Err("the port is in use") });
        stop.cancelled().await;
    });
    let message = "`tasks` did not close: task `server` ended: it failed: the port is in use";
    assert_eq!(outcome.await.into_value().unwrap_err().to_string(), message);
}

/// Starts a task that never ends. The returned `Arc` has one owner again once the task is dropped.
fn spawn_endless(tasks: &Supervisor) -> Arc<()> {
    let alive = Arc::new(());
    let held = Arc::clone(&alive);
    tasks.spawn("endless", move || {
        let held = Arc::clone(&held);
        async move {
            std::future::pending::<()>().await;
            drop(held);
        }
    });
    alive
}

async fn a_task_that_does_not_stop_is_cancelled<R: Runtime>(rt: R) {
    let tasks = Supervisor::new(&rt, &CancellationToken::new());
    let alive = spawn_endless(&tasks);
    eventually(&rt, "the task runs", || tasks.stats().tasks[0].is_running).await;
    assert_is_cut_off(&tasks).await;
    eventually(&rt, "the task is dropped", || Arc::strong_count(&alive) == 1).await;
}

async fn the_report_names_the_tasks_that_were_cut_off<R: Runtime>(rt: R) {
    let stop = CancellationToken::new();
    let tasks = Supervisor::new(&rt, &stop);
    let _alive = spawn_endless(&tasks);
    let watched = stop.clone();
    tasks.spawn("quick", move || watched.cancelled());
    tasks.try_spawn_once("server", async { Err("the port is in use") });
    let report = tasks.run_until(std::future::pending::<()>(), ms(5)).report().await;
    assert_eq!(report.cut_off, [TaskName::from("endless")]);
    assert!(report.stuck.is_empty());
    let failed = report.into_result().unwrap_err();
    assert_eq!(failed.to_string(), "task `server` ended: it failed: the port is in use");
    assert!(
        tasks.shutdown(ms(5)).report().await.cut_off.is_empty(),
        "each task should be reported once"
    );
}

async fn panics_of_destructors_and_hooks_are_contained<R: Runtime>(rt: R) {
    let (stop, reached) = (CancellationToken::new(), CancellationToken::new());
    let starts = Arc::new(AtomicUsize::new(0));
    let tasks = Supervisor::new(&rt, &stop).restart(QUICK).unwrap();
    let tasks = tasks.on_end(|_| panic!("in the hook"));
    let (counted, last) = (Arc::clone(&starts), reached.clone());
    tasks.spawn("worker", move || {
        let (counted, last) = (Arc::clone(&counted), last.clone());
        let bomb = (counted.load(Ordering::Relaxed) < 2).then(|| Bomb("when dropped"));
        async move {
            until(counted, 3, last).await;
            drop(bomb);
        }
    });
    reached.cancelled().await;
    assert_eq!(tasks.stats().tasks[0].panics, 2);
    assert_is_cut_off(&tasks).await;
}

async fn a_panic_during_a_restart_counts_as_another_failure<R: Runtime>(rt: R) {
    let (stop, reached) = (CancellationToken::new(), CancellationToken::new());
    let tasks = Supervisor::new(&rt, &stop).restart(QUICK).unwrap();
    let (mut starts, last) = (0, reached.clone());
    tasks.spawn("worker", move || {
        starts += 1;
        assert!(starts != 2, "on purpose");
        let last = (starts == 3).then(|| last.clone());
        async move {
            if let Some(last) = last {
                last.cancel();
                std::future::pending::<()>().await;
            }
        }
    });
    reached.cancelled().await;
    let stats = &tasks.stats().tasks[0];
    assert_eq!((stats.restarts, stats.errors, stats.panics), (2, 0, 1));
    assert!(!stop.is_cancelled());
    assert_is_cut_off(&tasks).await;
}

async fn the_deadline_of_the_caller_ends_no_task<R: Runtime>(rt: R) {
    let tasks = Supervisor::new(&rt, &CancellationToken::new());
    let deadline = Deadline::after(&rt, ms(1));
    let spawned = deadline.run(&rt, async {
        let later = rt.clone();
        tasks.spawn("worker", move || {
            let rt = later.clone();
            async move {
                let outcome = mtaio::time::timeout(&rt, LONG, rt.sleep(ms(5))).await;
                assert!(outcome.is_ok());
                std::future::pending::<()>().await;
            }
        });
    });
    spawned.await.unwrap();
    rt.sleep(ms(10)).await;
    assert_eq!(tasks.stats().tasks[0].panics, 0);
}

async fn shutdown_can_be_dropped_at_any_await<R: Runtime>(rt: R) {
    let tasks = Supervisor::new(&rt, &CancellationToken::new());
    let alive = spawn_endless(&tasks);
    eventually(&rt, "the task runs", || tasks.stats().tasks[0].is_running).await;
    {
        let mut shutdown = pin!(tasks.shutdown(LONG));
        assert!(poll_once(&mut shutdown).await.is_pending());
    }
    eventually(&rt, "the task is dropped", || Arc::strong_count(&alive) == 1).await;
}

/// Runs a service until it gives up on its task, which ends in every possible way: with an error, a panic
/// during a restart, a panic in a destructor, and by returning.
async fn service<R: Runtime>(rt: R, alive: Census) -> Result<(), TaskFailed> {
    let stop = CancellationToken::new();
    let tasks = Supervisor::new(&rt, &stop).restart(QUICK.give_up_after(3, LONG)).unwrap();
    let tasks = tasks.on_end(|_| panic!("in the hook"));
    let mut starts = 0;
    tasks.try_spawn("flaky", move || {
        starts += 1;
        assert!(starts != 2, "on purpose");
        let (alive, rt, start) = (alive.enter(), rt.clone(), starts);
        let bomb = (start == 3).then(|| Bomb("when dropped"));
        async move {
            let _owned = (bomb, alive);
            rt.yield_now().await;
            rt.sleep(ms(1)).await;
            if start == 1 { Err("no connection") } else { Ok(()) }
        }
    });
    stop.cancelled().await;
    tasks.shutdown(ms(5)).await
}

const GIVEN_UP: &str = "task `flaky` was given up after 3 restarts: it returned";

async fn a_service_can_be_dropped_at_any_poll<R: Runtime>(rt: R) {
    for polls in 0..10 {
        let alive = Census::default();
        let mut service = Box::pin(service(rt.clone(), alive.clone()));
        for _ in 0..polls {
            if let Poll::Ready(ended) = poll_once(&mut service).await {
                assert_eq!(ended.unwrap_err().to_string(), GIVEN_UP);
                break;
            }
            rt.sleep(ms(1)).await;
        }
        drop(service);
        eventually(&rt, "no task is left", || alive.now() == 0).await;
    }
}

#[test]
fn a_service_that_is_dropped_at_any_await_leaves_no_task() {
    survives(|rt| async move {
        let alive = Census::default();
        let worker = rt.spawn_named(WORKER, service(rt.clone(), alive.clone()));
        if let Some(ended) = done_or_dropped(worker.await) {
            assert_eq!(ended.unwrap_err().to_string(), GIVEN_UP);
        }
        eventually(&rt, "no task is left", || alive.now() == 0).await;
    });
}

#[test]
fn the_backoff_grows_and_resets_after_a_healthy_period() {
    Sim::run(0, |rt| async move {
        let stop = CancellationToken::new();
        let backoff = Backoff::exponential(Duration::from_secs(1));
        let restart = Restart::new().backoff(backoff).healthy_after(Duration::from_secs(50));
        let pauses = Arc::new(Mutex::new(Vec::new()));
        let told = Arc::clone(&pauses);
        let tasks = Supervisor::new(&rt, &stop).restart(restart).unwrap().on_end(move |end| {
            if let NextStep::Restart(pause) = end.next {
                told.lock().unwrap().push(pause.as_secs());
            }
        });
        let (later, mut starts) = (rt.clone(), 0);
        tasks.spawn("worker", move || {
            starts += 1;
            later.sleep(Duration::from_secs(if starts == 4 { 50 } else { 1 }))
        });
        rt.sleep(Duration::from_secs(63)).await;
        assert_eq!(*pauses.lock().unwrap(), [1, 2, 4, 1, 2]);
    });
}

#[test]
fn a_successful_run_shortens_the_next_backoff() {
    Sim::run(0, |rt| async move {
        let restart = Restart::new().backoff(Backoff::exponential(Duration::from_secs(1)));
        let (pauses, runs) = (Arc::new(Mutex::new(Vec::new())), Arc::new(AtomicUsize::new(0)));
        let told = Arc::clone(&pauses);
        let tasks = Supervisor::new(&rt, &CancellationToken::new()).restart(restart).unwrap();
        let tasks = tasks.on_end(move |end| {
            if let NextStep::Restart(pause) = end.next {
                told.lock().unwrap().push(pause.as_secs());
            }
        });
        let job = async move || {
            assert!(runs.fetch_add(1, Ordering::Relaxed) % 3 == 2, "a bug");
            Ok::<_, TaskFailed>(())
        };
        tasks.try_spawn_every("refresh", Duration::from_secs(10), job).unwrap();
        rt.sleep(Duration::from_secs(20)).await;
        assert_eq!(*pauses.lock().unwrap(), [1, 2, 1, 2]);
    });
}

#[test]
fn old_restarts_do_not_count() {
    Sim::run(0, |rt| async move {
        let stop = CancellationToken::new();
        let every = Backoff::constant(Duration::from_secs(10));
        let restart = Restart::new().backoff(every).give_up_after(3, Duration::from_secs(25));
        let tasks = Supervisor::new(&rt, &stop).restart(restart).unwrap();
        tasks.spawn("worker", || async {});
        rt.sleep(Duration::from_hours(1)).await;
        assert!(!stop.is_cancelled());
        assert!(tasks.stats().tasks[0].restarts > 300);
    });
}

#[test]
fn bad_settings_are_refused() {
    Sim::run(0, |rt| async move {
        let refused = |restart| {
            let supervisor = Supervisor::new(&rt, &CancellationToken::new()).restart(restart);
            supervisor.map(drop).unwrap_err().to_string()
        };
        let period = "expected more than zero and at most 100 years";
        let none = Duration::ZERO;
        assert_eq!(
            refused(QUICK.healthy_after(none)),
            format!("invalid `healthy_after`: 0ns, {period}")
        );
        assert_eq!(
            refused(QUICK.give_up_after(1, none)),
            format!("invalid `within`: 0ns, {period}")
        );
        assert_eq!(
            refused(QUICK.give_up_after(10_001, LONG)),
            "invalid `restarts`: 10001, expected at most 10000"
        );
        let factor = Backoff::constant(LONG).with_factor(0);
        assert_eq!(refused(QUICK.backoff(factor)), "invalid `factor`: 0, expected 1 or more");
    });
}
