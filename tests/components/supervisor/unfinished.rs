//! A shutdown fails unless every task has finished its work.

#![allow(clippy::expect_used, clippy::unwrap_used, reason = "a test may fail")]

use std::error::Error;
use std::future::pending;
use std::io;
use std::time::Duration;

use mtaio::supervisor::{Restart, Supervisor};
use mtaio::time::{Backoff, timeout};
use mtaio::{CancellationToken, Runtime, RuntimeExt};
use mtaio_sim::Sim;
use mtaio_test::{Bomb, LONG, in_virtual_time, ms, on_every_runtime};

on_every_runtime!(
    seeds = 20;
    a_failed_last_flush_is_an_error,
    a_crash_that_races_with_the_shutdown_is_an_error,
);

in_virtual_time!(
    seeds = 10;
    all_tasks_that_were_cut_off_are_named_however_an_earlier_shutdown_ended,
    a_task_that_was_given_up_comes_first_and_keeps_its_error,
    a_task_that_has_recovered_is_no_error,
    idle_periodic_tasks_and_late_spawns_need_no_time,
    a_destructor_that_panics_is_an_error,
);

#[derive(Clone, Copy, Debug)]
enum Kind {
    Forever,
    UntilOk,
    Once,
    Every,
    FixedRate,
}

#[derive(Clone, Copy, Debug)]
enum Exit {
    Return,
    Fail,
    Panic,
}

/// When a task's run ends, relative to a shutdown from 20 to 40 ms.
#[derive(Clone, Copy, Debug)]
enum When {
    Before = 10,
    During = 30,
    After = 50,
}

#[test]
fn every_exit_of_every_kind_of_task_has_its_documented_result() {
    for kind in [Kind::Forever, Kind::UntilOk, Kind::Once, Kind::Every, Kind::FixedRate] {
        for exit in [Exit::Return, Exit::Fail, Exit::Panic] {
            for when in [When::Before, When::During, When::After] {
                for seed in 0..5 {
                    Sim::run(seed, move |rt| check(rt, kind, exit, when));
                }
            }
        }
    }
}

fn model(kind: Kind, exit: Exit, when: When) -> Option<&'static str> {
    match (kind, exit, when) {
        (_, _, When::After) => Some("it failed: the shutdown timed out while waiting for `a`"),
        (Kind::Forever | Kind::Once, Exit::Return, When::Before) => Some("it returned"),
        (_, Exit::Return, _) => None,
        (Kind::Every | Kind::FixedRate, Exit::Fail, _) => None,
        (_, Exit::Fail, _) => Some("it failed: offline"),
        (Kind::FixedRate, Exit::Panic, When::Before) => None,
        (_, Exit::Panic, _) => Some("it panicked: bug"),
    }
}

async fn check(rt: Sim, kind: Kind, exit: Exit, when: When) {
    let clock = rt.clone();
    let task = move || {
        let work = clock.sleep(ms(when as u64));
        async move {
            work.await;
            match exit {
                Exit::Return => Ok(()),
                Exit::Fail => Err("offline"),
                Exit::Panic => panic!("bug"),
            }
        }
    };

    let restart = Restart::new().backoff(Backoff::constant(LONG));
    let tasks = Supervisor::new(&rt, &CancellationToken::new()).restart(restart).unwrap();
    match kind {
        Kind::Forever => tasks.try_spawn("a", task),
        Kind::UntilOk => tasks.try_spawn_until_ok("a", task),
        Kind::Once => tasks.try_spawn_once("a", task()),
        Kind::Every => tasks.try_spawn_every("a", LONG, task).unwrap(),
        Kind::FixedRate => drop(tasks.try_spawn_at_fixed_rate("a", rt.now(), LONG, task).unwrap()),
    }

    let case = (kind, exit, when);
    let first = tasks.run_until(rt.sleep(ms(20)), ms(20)).await;
    let again = tasks.run_until(async {}, LONG).await;
    for result in [first, again] {
        let reason = result.err().map(|failed| failed.reason().to_string());
        assert_eq!(reason.as_deref(), model(kind, exit, when), "{case:?}");
    }

    tasks.shutdown(LONG).await.expect("a cleanup should not repeat the error");
}

async fn a_failed_last_flush_is_an_error<R: Runtime>(rt: R) {
    let stop = CancellationToken::new();
    let tasks = Supervisor::new(&rt, &stop);
    for (name, result) in [("metrics", Ok(())), ("audit log", Err("disk full"))] {
        let stop = stop.clone();
        tasks.try_spawn_once(name, async move {
            stop.cancelled().await;
            result
        });
    }

    let main = rt.spawn(async move { tasks.run_until(async {}, LONG).await });
    let failed = main.await.unwrap().unwrap_err();
    assert_eq!(failed.to_string(), "task `audit log` ended: it failed: disk full");
}

async fn a_crash_that_races_with_the_shutdown_is_an_error<R: Runtime>(rt: R) {
    let restart = Restart::new().backoff(Backoff::constant(ms(1))).unlimited_restarts();
    let tasks = Supervisor::new(&rt, &CancellationToken::new()).restart(restart).unwrap();
    tasks.try_spawn("worker", async || Err("offline"));

    let failed = tasks.run_until(rt.sleep(ms(2)), LONG).await.unwrap_err();
    assert_eq!(failed.to_string(), "task `worker` ended: it failed: offline");
}

async fn all_tasks_that_were_cut_off_are_named_however_an_earlier_shutdown_ended<R: Runtime>(
    rt: R,
) {
    // With the long limit, the earlier shutdown is dropped.
    for limit in [Duration::ZERO, ms(10), LONG] {
        let stop = CancellationToken::new();
        let tasks = Supervisor::new(&rt, &stop);
        tasks.spawn("statistics", move || stop.cancelled());
        tasks.spawn("worker", pending);
        tasks.spawn("server", pending);
        let earlier = timeout(&rt, ms(20), tasks.shutdown(limit)).await;
        assert_eq!(earlier.is_err(), limit == LONG);

        let error = tasks.run_until(async {}, LONG).await.unwrap_err().to_string();
        assert!(error.ends_with(" `worker`, `server`"), "{error}");
        assert!(limit.is_zero() || !error.contains("statistics"), "{error}");
    }
}

async fn a_task_that_was_given_up_comes_first_and_keeps_its_error<R: Runtime>(rt: R) {
    let tasks = Supervisor::new(&rt, &CancellationToken::new());
    tasks.spawn("slow", pending);
    tasks.try_spawn("worker", async || Err("offline"));
    tasks.try_spawn_once("server", async { Err(io::Error::other("port in use")) });

    let failed = tasks.run_until(pending::<()>(), ms(10)).await.unwrap_err();
    assert!(failed.source().is_some_and(<dyn Error>::is::<io::Error>), "{failed}");

    let again = tasks.run_until(async {}, LONG).await.unwrap_err();
    assert_eq!(again.to_string(), failed.to_string());
}

async fn a_task_that_has_recovered_is_no_error<R: Runtime>(rt: R) {
    let stop = CancellationToken::new();
    let tasks = Supervisor::new(&rt, &stop);
    let mut runs = 0;
    tasks.try_spawn("worker", move || {
        runs += 1;
        let stopped = stop.cancelled();
        async move {
            if runs == 1 {
                return Err("offline");
            }
            stopped.await;
            Ok(())
        }
    });

    tasks.run_until(rt.sleep(ms(1_000)), LONG).await.unwrap();
    assert_eq!(tasks.stats().tasks[0].restarts, 1);
}

async fn idle_periodic_tasks_and_late_spawns_need_no_time<R: Runtime>(rt: R) {
    let stop = CancellationToken::new();
    let tasks = Supervisor::new(&rt, &stop);
    let job = async || io::Result::Ok(());
    tasks.try_spawn_every("refresh", LONG, job).unwrap();
    tasks.try_spawn_at_fixed_rate("sync", rt.now() + LONG, LONG, job).unwrap();
    rt.sleep(ms(10)).await;

    stop.cancel();
    tasks.spawn("late", pending);
    tasks.shutdown(Duration::ZERO).await.unwrap();
}

async fn a_destructor_that_panics_is_an_error<R: Runtime>(rt: R) {
    let stop = CancellationToken::new();
    let tasks = Supervisor::new(&rt, &stop);
    let file = Bomb("flush failed");
    tasks.spawn("writer", move || {
        let _file = &file;
        stop.cancelled()
    });

    let failed = tasks.shutdown(LONG).await.unwrap_err();
    assert_eq!(failed.to_string(), "task `writer` ended: it panicked: flush failed");
}
