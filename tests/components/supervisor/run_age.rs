//! The gauge that shows a periodic task that hangs.

#![allow(clippy::unwrap_used, reason = "a test may fail")]

use std::future::pending;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use mtaio::monitor::{Page, Registry};
use mtaio::supervisor::Supervisor;
use mtaio::{CancellationToken, Runtime, RuntimeExt};
use mtaio_sim::Sim;

const SECOND: Duration = Duration::from_secs(1);

#[test]
fn the_age_grows_during_each_run_and_is_zero_between_runs() {
    Sim::run(0, async |rt| {
        let (tasks, registry) = watched(&rt);
        let clock = rt.clone();
        let job = async move || {
            clock.sleep(4 * SECOND).await;
            Err::<(), _>("offline")
        };
        tasks.try_spawn_every("refresh", 2 * SECOND, job.clone()).unwrap();
        tasks.try_spawn_at_fixed_rate("sync", rt.now() + 2 * SECOND, 6 * SECOND, job).unwrap();

        rt.sleep(SECOND).await;
        for expected in [[1.0, 0.0], [3.0, 1.0], [0.0, 3.0]].repeat(3) {
            assert_eq!(["refresh", "sync"].map(|task| age(&registry, task).unwrap()), expected);
            rt.sleep(2 * SECOND).await;
        }
    });
}

#[test]
fn the_oldest_hung_run_of_a_name_shows_until_it_is_cancelled_but_is_no_problem() {
    Sim::run(0, async |rt| {
        let (tasks, registry) = watched(&rt);
        let page = Page::new(&rt, "shop", &registry);
        let hang = pending::<io::Result<()>>;
        tasks.try_spawn_at_fixed_rate("sync", rt.now() + 60 * SECOND, SECOND, hang).unwrap();
        tasks.try_spawn_every("sync", SECOND, hang).unwrap();

        rt.sleep(3_600 * SECOND).await;
        assert_eq!(age(&registry, "sync"), Some(3_600.0));
        assert!(page.problems().is_empty());

        tasks.shutdown(SECOND).await.unwrap_err();
        assert_eq!(age(&registry, "sync"), Some(0.0));
    });
}

#[test]
fn a_panic_ends_the_run() {
    async fn crash() -> io::Result<()> {
        panic!("bad row")
    }

    Sim::run(0, async |rt| {
        let (tasks, registry) = watched(&rt);
        tasks.try_spawn_every("refresh", SECOND, crash).unwrap();
        tasks.try_spawn_at_fixed_rate("sync", rt.now(), SECOND, crash).unwrap();

        rt.sleep(SECOND / 100).await;
        assert_eq!(["refresh", "sync"].map(|task| age(&registry, task)), [Some(0.0); 2]);
    });
}

#[test]
fn a_task_that_is_not_periodic_has_no_age() {
    Sim::run(0, async |rt| {
        let (tasks, registry) = watched(&rt);
        tasks.spawn("server", pending);
        tasks.try_spawn_until_ok("backfill", pending::<io::Result<()>>);

        rt.sleep(SECOND).await;
        assert_eq!(["server", "backfill"].map(|task| age(&registry, task)), [None; 2]);
    });
}

fn watched(rt: &Sim) -> (Arc<Supervisor>, Registry) {
    let tasks = Arc::new(Supervisor::new(rt, &CancellationToken::new()));
    let registry = Registry::new();
    let watched = Arc::clone(&tasks);
    registry.watch("tasks", move || watched.stats()).unwrap();
    (tasks, registry)
}

fn age(registry: &Registry, task: &str) -> Option<f64> {
    let series = format!("mtaio_supervisor_oldest_call_seconds{{name=\"tasks\",task=\"{task}\"}} ");
    registry.render().lines().find_map(|line| line.strip_prefix(&series)?.parse().ok())
}
