//! Supervised tasks that are done don't use up a registry's series.

use std::io;
use std::sync::Arc;

use mtaio::monitor::{Registry, Value};
use mtaio::supervisor::Supervisor;
use mtaio::{CancellationToken, Runtime, RuntimeExt};

use crate::monitor::SECOND;

fn watched(rt: &impl Runtime) -> (Arc<Supervisor>, Registry) {
    let tasks = Arc::new(Supervisor::new(rt, &CancellationToken::new()));
    let registry = Registry::new();
    let watched = Arc::clone(&tasks);
    registry.watch("imports", move || watched.stats()).unwrap();
    (tasks, registry)
}

fn spawn_failing_once(tasks: &Supervisor, name: &'static str) {
    let mut results = [Err(io::Error::other("down"))].into_iter();
    tasks.try_spawn_until_ok(name, move || std::future::ready(results.next().unwrap_or(Ok(()))));
}

fn errors(registry: &Registry, task: &str) -> Option<f64> {
    let labels = [("name", "imports"), ("task", task)];
    registry.gather().get("mtaio_supervisor_errors_total", &labels).map(Value::as_f64)
}

async fn a_failure_gets_a_series_after_many_tasks_are_done<R: Runtime>(rt: R) {
    let (tasks, registry) = watched(&rt);
    for number in 0..1_500 {
        tasks.try_spawn_until_ok(format!("import {number}"), async || io::Result::Ok(()));
    }
    rt.sleep(SECOND).await;

    spawn_failing_once(&tasks, "late import");
    rt.sleep(SECOND * 60).await;
    assert_eq!(errors(&registry, "late import"), Some(1.0));
    assert_eq!((tasks.stats().tasks.len(), registry.stats().refused), (100, 0));
    tasks.shutdown(SECOND).await.unwrap();
}

async fn the_counters_of_a_shared_name_never_go_down<R: Runtime>(rt: R) {
    let (tasks, registry) = watched(&rt);
    for round in 1..=3 {
        (0..80).for_each(|_| spawn_failing_once(&tasks, "import"));
        rt.sleep(SECOND * 60).await;
        assert_eq!(errors(&registry, "import"), Some(f64::from(80 * round)));
    }
}

mtaio_test::in_virtual_time!(
    seeds = 3;
    a_failure_gets_a_series_after_many_tasks_are_done,
    the_counters_of_a_shared_name_never_go_down,
);
