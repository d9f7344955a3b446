//! When tasks are restarted: until they succeed, up to a limit, or without one.

#![allow(clippy::unwrap_used, reason = "a test may fail")]

use std::future::ready;
use std::sync::{Arc, mpsc};
use std::time::Duration;

use mtaio::monitor::{Page, Registry};
use mtaio::supervisor::{NextStep, Restart, Supervisor};
use mtaio::time::Backoff;
use mtaio::{CancellationToken, ConfigError, GiveUp, Runtime, RuntimeExt};
use mtaio_sim::Sim;
use mtaio_test::{
    Bomb, Held, Host, LONG, TokioCurrentThread, TokioPaused, eventually, in_virtual_time, ms,
    on_every_runtime, watched,
};

on_every_runtime!(
    seeds = 20;
    a_transient_task_is_restarted_until_it_succeeds,
    a_transient_task_that_never_succeeds_stops_the_service,
);

in_virtual_time!(
    seeds = 5;
    unlimited_restarts_outlast_an_outage_and_keep_their_backoff,
    a_periodic_task_survives_any_number_of_panics_with_unlimited_restarts,
    a_task_is_restarted_even_if_dropping_its_error_panics,
    by_default_a_task_is_restarted_through_outages_of_under_an_hour,
    by_default_errors_stop_the_service_after_an_hour,
    a_short_healthy_after_does_not_excuse_errors_forever,
    exits_that_are_no_outage_always_count,
    with_an_explicit_limit_every_error_counts,
    a_task_without_a_backoff_does_not_spin_through_an_outage,
);

const QUICK: Restart = Restart::new().backoff(Backoff::constant(ms(1)));
const MINUTE: Duration = Duration::from_mins(1);
const HOUR: Duration = Duration::from_hours(1);

async fn a_transient_task_is_restarted_until_it_succeeds<R: Runtime>(rt: R) {
    let stop = CancellationToken::new();
    let (sender, ends) = mpsc::channel();
    let tasks = Supervisor::new(&rt, &stop).restart(QUICK).unwrap();
    let tasks = tasks.on_end(move |end| sender.send((end.reason.to_string(), end.next)).unwrap());
    let (held, is_dropped) = Held::new();
    let mut runs = 0;
    tasks.try_spawn_until_ok("backfill", move || {
        let _held = &held;
        runs += 1;
        assert!(runs != 2, "on purpose");
        ready(if runs == 1 { Err("no connection") } else { Ok(()) })
    });

    eventually(&rt, "the task is dropped", is_dropped).await;
    let stats = tasks.stats().tasks.remove(0);
    assert_eq!((stats.restarts, stats.errors, stats.panics), (2, 1, 1));
    assert!(stats.has_stopped && !stats.is_running && !stop.is_cancelled());
    let restart = |reason: &str| (reason.to_owned(), NextStep::Restart(ms(1)));
    let expected = [restart("it failed: no connection"), restart("it panicked: on purpose")];
    assert_eq!(Vec::from_iter(ends.try_iter()), expected);

    let report = tasks.shutdown(LONG).report().await;
    assert!(report.failed.is_empty() && report.cut_off.is_empty());
}

async fn a_transient_task_that_never_succeeds_stops_the_service<R: Runtime>(rt: R) {
    // The later of the two settings wins.
    let restart = QUICK.unlimited_restarts().give_up_after(2, HOUR);
    let tasks = Supervisor::new(&rt, &CancellationToken::new()).restart(restart).unwrap();
    tasks.try_spawn_until_ok("backfill", async || Err("no table"));

    let error = tasks.run_until(rt.sleep(LONG), LONG).await.unwrap_err();
    let expected = "task `backfill` was given up after 2 restarts: it failed: no table";
    assert_eq!(error.to_string(), expected);
    assert!(!tasks.stats().tasks[0].has_stopped);
}

async fn unlimited_restarts_outlast_an_outage_and_keep_their_backoff<R: Runtime>(rt: R) {
    let stop = CancellationToken::new();
    let tasks = Supervisor::new(&rt, &stop).restart(Restart::new().unlimited_restarts()).unwrap();
    let (clock, recovery) = (rt.clone(), rt.now() + HOUR);
    let connect = move || ready(if clock.now() < recovery { Err("down") } else { Ok(()) });
    tasks.try_spawn_until_ok("import", connect);

    rt.sleep(HOUR + Duration::from_secs(31)).await;
    let stats = tasks.stats().tasks.remove(0);
    assert!(stats.has_stopped && !stop.is_cancelled());
    // The backoff soon reaches 15 to 30 s.
    assert!((120..=250).contains(&stats.restarts), "{stats:?}");
    tasks.shutdown(LONG).await.unwrap();
}

async fn a_periodic_task_survives_any_number_of_panics_with_unlimited_restarts<R: Runtime>(rt: R) {
    async fn breaks() -> Result<(), String> {
        panic!("on purpose")
    }

    let restart = QUICK.give_up_after(1, HOUR).unlimited_restarts();
    let tasks = Supervisor::new(&rt, &CancellationToken::new()).restart(restart).unwrap();
    tasks.try_spawn_every("refresh", HOUR, breaks).unwrap();
    eventually(&rt, "it has panicked 12 times", || tasks.stats().tasks[0].panics >= 12).await;

    tasks.try_spawn_once("server", async { Err("no port") });
    let error = tasks.run_until(rt.sleep(LONG), LONG).await.unwrap_err();
    assert_eq!(error.to_string(), "task `server` ended: it failed: no port");
}

async fn a_task_is_restarted_even_if_dropping_its_error_panics<R: Runtime>(rt: R) {
    #[derive(Debug, thiserror::Error)]
    #[error("no connection")]
    struct Explosive(Bomb);

    let stop = CancellationToken::new();
    let tasks = Supervisor::new(&rt, &stop).restart(QUICK).unwrap();
    let mut results = [Err(Explosive(Bomb("a destructor, on purpose"))), Ok(())].into_iter();
    tasks.try_spawn_until_ok("backfill", move || ready(results.next().unwrap()));

    rt.sleep(LONG).await;
    let stats = tasks.stats().tasks.remove(0);
    assert_eq!((stats.restarts, stats.errors, stats.panics), (1, 1, 0));
    assert!(stats.has_stopped && !stop.is_cancelled());
    tasks.shutdown(LONG).await.unwrap();
}

/// Runs `task` until the supervisor gives up. Returns the error's text, and how long that took.
async fn until_given_up<R: Runtime>(
    rt: &R,
    restart: Restart,
    task: fn() -> anyhow::Result<()>,
) -> (String, Duration) {
    let start = rt.now();
    let tasks = Supervisor::new(rt, &CancellationToken::new()).restart(restart).unwrap();
    tasks.try_spawn("feed", move || ready(task()));

    let error = tasks.run_until(rt.sleep(2 * HOUR), LONG).await.unwrap_err().to_string();
    let restarts = tasks.stats().tasks[0].restarts;
    assert!(error.contains(&format!("given up after {restarts} restarts")), "{error}");
    (error, rt.now() - start)
}

async fn by_default_a_task_is_restarted_through_outages_of_under_an_hour<R: Runtime>(rt: R) {
    let stop = CancellationToken::new();
    let tasks = Supervisor::new(&rt, &stop);
    let clock = rt.clone();
    let start = rt.now();
    // The feed is down for the first 55 minutes of each hour.
    tasks.try_spawn("feed", move || {
        let clock = clock.clone();
        async move {
            while (clock.now() - start).as_secs() % HOUR.as_secs() >= 55 * 60 {
                clock.sleep(MINUTE).await;
            }
            Err::<(), _>("connection refused")
        }
    });

    rt.sleep(3 * HOUR - MINUTE).await;
    assert!(!stop.is_cancelled());
    assert!(tasks.stats().tasks[0].is_running);
}

async fn by_default_errors_stop_the_service_after_an_hour<R: Runtime>(rt: R) {
    let (error, took) = until_given_up(&rt, Restart::new(), || anyhow::bail!("down")).await;
    assert!(error.ends_with("it failed: down"), "{error}");
    assert!((HOUR..HOUR + 6 * MINUTE).contains(&took), "{took:?}");
}

async fn a_short_healthy_after_does_not_excuse_errors_forever<R: Runtime>(rt: R) {
    let restart = Restart::new().healthy_after(ms(5_000));
    let tasks = Supervisor::new(&rt, &CancellationToken::new()).restart(restart).unwrap();
    let clock = rt.clone();
    tasks.try_spawn("orders", move || {
        let clock = clock.clone();
        async move {
            clock.sleep(ms(10_000)).await;
            Err::<(), _>("the connect timed out")
        }
    });

    let start = rt.now();
    tasks.run_until(rt.sleep(2 * HOUR), LONG).await.unwrap_err();
    let elapsed = rt.now() - start;
    assert!((HOUR..HOUR + 5 * MINUTE).contains(&elapsed), "{elapsed:?}");
}

async fn exits_that_are_no_outage_always_count<R: Runtime>(rt: R) {
    fn mistake() -> ConfigError {
        ConfigError::new("port", "0", "1 or more")
    }

    let tasks: [fn() -> anyhow::Result<()>; 7] = [
        || panic!("on purpose"),
        || Ok(()),
        || Err(GiveUp::new("wrong password").into()),
        || Err(anyhow::Error::from(GiveUp::new("wrong password")).context("failed to log in")),
        || Err(mistake().into()),
        || Err(anyhow::Error::from(mistake()).context("failed to start")),
        || Err(mtaio::Error::from(mistake()).into()),
    ];
    for task in tasks {
        let (error, took) = until_given_up(&rt, Restart::new(), task).await;
        assert!(error.contains("after 10 restarts") && took < 2 * MINUTE, "{error} in {took:?}");
    }
}

async fn with_an_explicit_limit_every_error_counts<R: Runtime>(rt: R) {
    let restart = Restart::new().give_up_after(10, 10 * MINUTE);
    let (error, took) = until_given_up(&rt, restart, || anyhow::bail!("down")).await;
    assert!(error.contains("after 10 restarts") && took < 2 * MINUTE, "{error} in {took:?}");
}

async fn a_task_without_a_backoff_does_not_spin_through_an_outage<R: Runtime>(rt: R) {
    let restart = Restart::new().backoff(Backoff::constant(Duration::ZERO));
    let tasks = Supervisor::new(&rt, &CancellationToken::new()).restart(restart).unwrap();
    tasks.try_spawn("feed", async || Err("down"));

    rt.sleep(MINUTE).await;
    let restarts = tasks.stats().tasks[0].restarts;
    assert!((60..=72).contains(&restarts), "{restarts} restarts");
}

#[test]
fn a_restart_counts_toward_the_limit_up_to_the_end_of_its_window() {
    let gives_up = |delay| {
        Sim::run(0, async |rt| {
            let restart = Restart::new().backoff(Backoff::constant(delay)).give_up_after(1, ms(50));
            let tasks = Supervisor::new(&rt, &CancellationToken::new()).restart(restart).unwrap();
            tasks.try_spawn("consumer", async || Err("no connection"));
            !tasks.run_until(rt.sleep(ms(500)), LONG).report().await.failed.is_empty()
        })
    };

    assert!(gives_up(ms(50)));
    assert!(!gives_up(ms(51)));
}

#[test]
fn the_failures_of_forgotten_tasks_stay_counted_under_their_name() {
    Sim::run(0, |rt| async move {
        let tasks = Supervisor::new(&rt, &CancellationToken::new()).restart(QUICK).unwrap();
        tasks.spawn("import", std::future::pending);
        for number in 0..600 {
            // The metrics don't distinguish a literal from a `String`.
            let name = ["import", "export"].get(number % 3).map(ToString::to_string);
            let name = name.unwrap_or_else(|| format!("export {number}"));
            let mut results = [Err("no connection"), Ok(())].into_iter();
            tasks.try_spawn_until_ok(name, move || ready(results.next().unwrap()));
            rt.sleep(ms(5)).await;
        }

        let stats = tasks.stats().tasks;
        let errors = |name: &str| -> u64 {
            stats.iter().filter(|task| task.name.to_string() == name).map(|task| task.errors).sum()
        };
        assert_eq!(stats.len(), 101);
        assert_eq!([errors("import"), errors("export"), errors("export 599")], [200, 200, 1]);
        assert_eq!(stats[0].errors, 167, "the oldest task of a name should inherit its counts");
    });
}

#[test]
fn a_task_that_is_done_after_a_failure_is_not_down() {
    Sim::run(0, async |rt| {
        let registry = Registry::new();
        let page = Page::new(&rt, "shop", &registry);
        let tasks = Arc::new(Supervisor::new(&rt, &CancellationToken::new()));
        let source = Arc::clone(&tasks);
        registry.watch("jobs", move || source.stats()).unwrap();
        let mut results = [Err("no connection"), Ok(())].into_iter();
        tasks.try_spawn_until_ok("backfill", move || ready(results.next().unwrap()));
        let is_down = || page.problems().iter().any(|it| it.to_string().contains("is down"));

        rt.sleep(ms(1)).await;
        assert!(is_down());
        rt.sleep(LONG).await;
        assert!(!is_down());
    });
}

#[test]
fn unlimited_restarts_keep_no_history() {
    let peak_bytes = |restarts: u32| {
        let run = || {
            TokioPaused::run(async |rt| {
                let tasks = Supervisor::new(&rt, &CancellationToken::new());
                let tasks = tasks.restart(QUICK.unlimited_restarts()).unwrap();
                tasks.spawn("worker", async || ());
                rt.sleep(ms(1) * restarts).await;
                assert!(tasks.stats().tasks[0].restarts >= u64::from(restarts) / 2);
            });
        };
        allocation_counter::measure(run).bytes_max
    };

    let few = peak_bytes(10);
    let many = peak_bytes(4_000);
    assert!(many < few + 4_000, "{few} bytes, and then {many}");
}

#[test]
fn unlimited_restarts_without_a_backoff_let_other_tasks_run() {
    watched("restarts without a backoff", || {
        TokioCurrentThread::run(async |rt| {
            let restart = Restart::new().backoff(Backoff::constant(Duration::ZERO));
            let tasks = Supervisor::new(&rt, &CancellationToken::new());
            let tasks = tasks.restart(restart.unlimited_restarts()).unwrap();
            tasks.spawn("worker", async || ());

            eventually(&rt, "it restarts", || tasks.stats().tasks[0].restarts > 20).await;
            assert!(tasks.shutdown(LONG).report().await.cut_off.is_empty());
        });
    });
}
