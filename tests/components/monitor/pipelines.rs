//! The metrics of a pipeline while it runs.

use std::future::pending;

use futures::{StreamExt, stream};
use mtaio::monitor::{Page, Registry, RunTotals};
use mtaio::pipeline::{BoxPipeline, Outcome, Source, Stage, pipeline};
use mtaio::queue::Queue;
use mtaio::supervisor::Supervisor;
use mtaio::{CancellationToken, Runtime, RuntimeExt};
use mtaio_sim::Sim;
use mtaio_test::{WORKER, done_or_dropped, eventually, ms, on_every_runtime, survives};

use crate::monitor::{SECOND, sim};

const FAILS: u32 = 13;
const HANGS: u32 = 99;

fn orders<R: Runtime>(rt: &R) -> BoxPipeline<u32, u32, String> {
    let rt = rt.clone();
    let stage = move |order: u32| {
        let sleep = rt.sleep(ms(1));
        async move {
            sleep.await;
            match order {
                FAILS => Err("out of stock".to_owned()),
                HANGS => pending().await,
                _ => Ok(order),
            }
        }
    };
    pipeline::<String>().then(stage).build().unwrap().boxed()
}

fn watched<R: Runtime>(rt: &R) -> (Registry, BoxPipeline<u32, u32, String>) {
    let registry = Registry::new();
    let orders = orders(rt);
    registry.watch_pipeline("orders", &orders).unwrap();
    (registry, orders)
}

/// Adds up the series of `mtaio_pipeline_<metric>` whose labels contain `label`.
fn sum(registry: &Registry, metric: &str, label: &str) -> u64 {
    let metrics = registry.gather();
    let samples = metrics.family(&format!("mtaio_pipeline_{metric}")).unwrap().samples.iter();
    let matching = samples.filter(|it| it.labels.to_string().contains(label));
    matching.map(|it| it.value.as_f64() as u64).sum()
}

async fn concurrent_runs_are_counted_before_they_end<R: Runtime>(rt: R) {
    let (registry, orders) = watched(&rt);
    let sum = |metric, label| sum(&registry, metric, label);
    let runs = [orders.clone(), orders].map(|orders| {
        let clock = rt.clone();
        rt.spawn(async move { orders.run(&clock, stream::iter([1, 2, HANGS])).await })
    });
    let is_stuck = || sum("items_total", "delivered") == 4 && sum("stage_taken_total", "") == 6;
    eventually(&rt, "both runs reach the last item", is_stuck).await;
    assert_eq!((sum("in_flight", ""), sum("runs_total", "")), (2, 0));

    drop(runs);
    eventually(&rt, "both runs are dropped", || sum("runs_total", "cancelled") == 2).await;
    assert_eq!((sum("in_flight", ""), sum("items_total", "unprocessed")), (0, 2));
}

on_every_runtime!(seeds = 10; concurrent_runs_are_counted_before_they_end);

#[test]
fn the_metrics_of_ended_runs_match_their_reports() {
    sim(|rt| async move {
        let (registry, orders) = watched(&rt);
        let totals = RunTotals::new();
        for items in [0..5, 10..20, 20..90] {
            totals.add(&orders.run(&rt, stream::iter(items)).await);
        }

        let expected = Registry::new();
        expected.watch("orders", move || totals.clone()).unwrap();
        let mut metrics = registry.gather();
        metrics.families.retain(|family| &*family.name != "mtaio_pipeline_in_flight");
        assert_eq!(metrics.to_prometheus(), expected.render());
    });
}

#[test]
fn every_item_gets_an_outcome_wherever_its_caller_is_cancelled() {
    survives(|rt| async move {
        let (registry, orders) = watched(&rt);
        let clock = rt.clone();
        let worker = rt.spawn_named(WORKER, async move {
            assert_eq!(orders.run(&clock, stream::iter(0..3)).await.delivered, 3);
            let opened = orders.open(&clock).await.unwrap();
            opened.process(1).await.unwrap();
            opened.process(FAILS).await.unwrap_err();
        });
        let is_done = done_or_dropped(worker.await).is_some();
        rt.sleep(SECOND).await;

        let sum = |metric, label| sum(&registry, metric, label);
        assert_eq!((sum("in_flight", ""), sum("items_total", "")), (0, sum("taken_total", "")));
        if is_done {
            assert_eq!((sum("items_total", "delivered"), sum("items_total", "failed")), (4, 1));
            assert_eq!((sum("outputs_total", ""), sum("runs_total", "")), (4, 1));
        }
    });
}

#[test]
fn watching_a_running_pipeline_counts_only_later_items() {
    sim(|rt| async move {
        let orders = orders(&rt);
        let late = stream::once(rt.sleep(SECOND * 2)).map(|()| 1);
        let registry = Registry::new();
        let watch = async {
            rt.sleep(SECOND).await;
            registry.watch_pipeline("orders", &orders).unwrap();
        };
        let run = orders.run(&rt, stream::iter(0..10).chain(late)).into_future();
        let (report, ()) = futures::join!(run, watch);
        assert_eq!((report.delivered, sum(&registry, "items_total", "")), (11, 1));
    });
}

struct Broker(Queue<u32>);

impl Source for Broker {
    type Item = u32;
    type Receipt = ();
    type Error = mtaio::Error;

    async fn take(&self) -> Result<Option<(u32, ())>, Self::Error> {
        Ok(self.0.get().await.ok().map(|order| (order, ())))
    }

    async fn settle(&self, (): &(), _: &Outcome) -> Result<(), Self::Error> {
        Ok(())
    }
}

#[test]
fn a_restarted_service_shows_its_failed_items_but_not_the_previous_run() {
    sim(|rt| async move {
        let (registry, orders) = watched(&rt);
        let page = Page::new(&rt, "shop", &registry);
        let problems = || page.problems().iter().map(ToString::to_string).collect::<Vec<_>>();
        assert_eq!(orders.run(&rt, stream::iter([FAILS])).await.failed, 1);
        assert_eq!(problems()[0], "orders failed in its last run");

        let broker = Broker(Queue::bounded(10).unwrap());
        (11..16).for_each(|order| _ = broker.0.try_put(order));
        let clock = rt.clone();
        let service = rt.spawn(async move { orders.serve(&clock, &broker).await });
        rt.sleep(SECOND).await;
        assert_eq!(sum(&registry, "items_total", "delivered"), 4);
        assert_eq!(problems(), ["orders fails to process items: 2"]);

        drop(service);
        rt.sleep(SECOND).await;
        assert_eq!(sum(&registry, "runs_total", "cancelled"), 1);
    });
}

#[test]
fn a_new_pipeline_takes_over_the_name_of_a_dropped_one() {
    sim(|rt| async move {
        let registry = Registry::new();
        let mut ids = Vec::new();
        for runs in 1..=4 {
            let pipeline = orders(&rt);
            ids.push(registry.watch_pipeline("orders", &pipeline).unwrap());
            let clone = pipeline.clone();
            drop(pipeline);
            registry.watch_pipeline("orders", &orders(&rt)).unwrap_err();
            assert_eq!(clone.run(&rt, stream::iter([1, 2, FAILS])).await.failed, 1);

            let sum = |metric, label| sum(&registry, metric, label);
            assert_eq!((sum("runs_total", ""), sum("items_total", "delivered")), (runs, 2 * runs));
            assert_eq!((sum("taken_total", ""), sum("outputs_total", "")), (3 * runs, 2 * runs));
            assert_eq!((sum("stage_errors_total", ""), sum("in_flight", "")), (runs, 0));
        }
        assert_eq!((&ids[..], registry.stats().collectors), (&[ids[0]; 4][..], 1));

        assert!(registry.unregister(ids[0]));
        assert_ne!(registry.watch_pipeline("orders", &orders(&rt)).unwrap(), ids[0]);
        assert_eq!(sum(&registry, "taken_total", ""), 0);
    });
}

#[test]
fn a_takeover_keeps_other_names_and_the_counters_of_other_stages_apart() {
    sim(|rt| async move {
        let (registry, old) = watched(&rt);
        assert_eq!(old.run(&rt, stream::iter([1, 2])).await.delivered, 2);
        drop(old);

        let start = || pipeline::<String>().filter(|_: &u32| true).named("check").build().unwrap();
        registry.watch_pipeline("returns", &start()).unwrap();
        registry.watch_pipeline("orders", &start()).unwrap();
        let taken = |metric| ["orders", "returns"].map(|name| sum(&registry, metric, name));
        assert_eq!((taken("taken_total"), taken("stage_taken_total")), ([2, 0], [0, 0]));
    });
}

/// Takes a minute to close, and then fails.
struct SlowToClose(Sim);

impl Stage<u32> for SlowToClose {
    type Out = u32;
    type Err = String;

    async fn process(&self, item: u32) -> Result<u32, String> {
        Ok(item)
    }

    async fn close(&self) -> Result<(), String> {
        self.0.sleep(SECOND * 60).await;
        Err("disk full".to_owned())
    }
}

#[test]
fn a_supervised_task_restarts_while_its_old_pipeline_is_still_closing() {
    sim(|rt| async move {
        let registry = Registry::new();
        let tasks = Supervisor::new(&rt, &CancellationToken::new());
        let mut starts = 0;
        let shared = (rt.clone(), registry.clone());
        tasks.try_spawn("orders", move || {
            let (rt, registry) = shared.clone();
            starts += 1;
            let fails = starts == 1;
            async move {
                let orders = pipeline::<String>().then(SlowToClose(rt.clone())).build()?;
                registry.watch_pipeline("orders", &orders)?;
                let orders = orders.open(&rt).await.unwrap();
                orders.process(1).await.unwrap();
                anyhow::ensure!(!fails, "lost the connection");
                pending().await
            }
        });

        let sum = |metric| sum(&registry, metric, "");
        rt.sleep(SECOND).await;
        assert_eq!((sum("items_total"), sum("close_errors_total")), (2, 0));
        rt.sleep(SECOND * 60).await;
        assert_eq!((tasks.stats().tasks[0].restarts, sum("close_errors_total")), (1, 1));

        drop(tasks);
        rt.sleep(SECOND * 61).await;
        assert_eq!(sum("close_errors_total"), 2);
    });
}
