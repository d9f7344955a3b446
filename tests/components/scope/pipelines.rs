//! A pipeline's run as a task of a scope: it drains until the deadline, and its report counts.

use std::convert::Infallible;
use std::future::pending;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use anyhow::{Result, ensure};
use futures::{StreamExt, stream};
use mtaio::pipeline::{Batch, BoxPipeline, Outcome, Parallel, Source, pipeline};
use mtaio::queue::Latch;
use mtaio::supervisor::Supervisor;
use mtaio::{CancellationToken, ResourceScope, Runtime, RuntimeExt};
use mtaio_test::{in_virtual_time, on_every_runtime};

on_every_runtime! {
    a_run_finishes_its_items_in_flight,
    a_run_whose_items_hang_fails_the_scope,
    a_run_that_fails_stops_the_service,
}

in_virtual_time! {
    the_earlier_of_the_deadline_and_drain_within_ends_the_drain,
    a_shutdown_limits_a_drain_that_a_failure_has_started,
    an_open_batch_is_sent_before_the_deadline_although_an_item_hangs,
    a_served_source_gets_its_unfinished_items_back_at_the_deadline,
    a_supervisor_does_not_shorten_a_drain,
}

const SECOND: Duration = Duration::from_secs(1);
const HOUR: Duration = Duration::from_hours(1);
const FAILS: Duration = Duration::MAX;

/// Each item is the time that its call takes. `started` counts the calls down.
fn sleeper(rt: &impl Runtime, started: &Arc<Latch>) -> BoxPipeline<Duration, (), anyhow::Error> {
    let rt = rt.clone();
    let started = Arc::clone(started);
    let sleep = async move |time: Duration| -> Result<()> {
        started.count_down();
        ensure!(time != FAILS, "a bad item");
        rt.sleep(time).await;
        Ok(())
    };
    let stages = pipeline::<anyhow::Error>().map_async(Parallel::ordered(4), sleep);
    stages.build().expect("the stages should be valid").boxed()
}

/// Signals once all items have started. Returns the scope's error, and how long it all took.
async fn shut_down<R: Runtime>(
    rt: &R,
    items: &[Duration],
    drain: Option<Duration>,
    budget: Duration,
) -> (Option<String>, Duration) {
    let started = Arc::new(Latch::new(items.len()));
    let import = sleeper(rt, &started);
    let items = stream::iter(items.to_vec()).chain(stream::pending());
    let start = rt.now();
    let scope = ResourceScope::new(rt);
    let clock = rt.clone();
    scope.add_task("import", async move |stop| {
        let run = import.run(&clock, items).until(&stop);
        match drain {
            Some(drain) => run.drain_within(drain).await,
            None => run.await,
        }
    });

    let signal = async {
        started.wait().await;
        rt.sleep(SECOND / 100).await;
    };
    scope.serve_until(signal, budget).await;
    (scope.close().await.err().map(|error| format!("{error:#}")), rt.now() - start)
}

async fn a_run_finishes_its_items_in_flight<R: Runtime>(rt: R) {
    assert_eq!(shut_down(&rt, &[SECOND / 20; 3], None, HOUR).await.0, None);
}

async fn a_run_whose_items_hang_fails_the_scope<R: Runtime>(rt: R) {
    let (error, _) = shut_down(&rt, &[HOUR; 3], None, SECOND / 2).await;
    let error = error.expect("the loss should be reported");
    // A thread that is paused can miss the deadline.
    assert!(error.contains("dropped 3 of 3 items") || error.contains("not done within"), "{error}");
}

async fn a_run_that_fails_stops_the_service<R: Runtime>(rt: R) {
    let import = sleeper(&rt, &Arc::new(Latch::new(1)));
    let scope = ResourceScope::new(&rt);
    scope.add_task("import", async move |stop| {
        import.run(&rt, stream::iter([FAILS])).until(&stop).await
    });
    scope.serve_until(pending(), HOUR).await;

    let error = format!("{:#}", scope.close().await.expect_err("the run should fail"));
    assert!(error.starts_with("`import` ended before") && error.contains("a bad item"), "{error}");
}

async fn the_earlier_of_the_deadline_and_drain_within_ends_the_drain<R: Runtime>(rt: R) {
    for (drain, seconds) in [(None, 9), (Some(HOUR), 9), (Some(2 * SECOND), 2)] {
        let (error, took) = shut_down(&rt, &[SECOND, HOUR, HOUR], drain, 10 * SECOND).await;
        let loss = "the run is incomplete: the drain timed out, and dropped 2 of 3 items";
        assert_eq!(error, Some(format!("`import` did not close: {loss}")));
        assert_eq!(took.as_secs(), seconds, "with {drain:?}");
    }
}

async fn a_shutdown_limits_a_drain_that_a_failure_has_started<R: Runtime>(rt: R) {
    for drain in [None, Some(HOUR / 2)] {
        let (error, took) = shut_down(&rt, &[HOUR, FAILS], drain, 10 * SECOND).await;
        assert!(error.as_ref().is_some_and(|error| error.contains("a bad item")), "{error:?}");
        assert_eq!(took.as_secs(), 9, "with {drain:?}");
    }
}

async fn an_open_batch_is_sent_before_the_deadline_although_an_item_hangs<R: Runtime>(rt: R) {
    let stored = Arc::new(AtomicU32::new(0));
    let count = Arc::clone(&stored);
    let fetch = async |item: u32| if item == 2 { pending().await } else { anyhow::Ok(item) };
    let store = async move |items: Vec<u32>| {
        count.fetch_add(items.len() as u32, Ordering::SeqCst);
        anyhow::Ok(())
    };
    let import = pipeline::<anyhow::Error>().then(fetch);
    let import = import.batch(Batch::size(100).within(HOUR), store).build();
    let import = import.expect("the stages should be valid");

    let scope = ResourceScope::new(&rt);
    let signal = rt.sleep(SECOND);
    scope.add_task("import", async move |stop| {
        import.run(&rt, stream::iter(0..3)).until(&stop).await
    });
    scope.serve_until(signal, 10 * SECOND).await;

    let error = scope.close().await.expect_err("an item should be lost").to_string();
    assert!(error.ends_with("dropped 1 of 3 items"), "{error}");
    assert_eq!(stored.load(Ordering::SeqCst), 2);
}

/// Has one quick item and then slow ones, and counts their outcomes.
#[derive(Default)]
struct Broker {
    taken: AtomicU32,
    finished: AtomicU32,
    given_back: AtomicU32,
}

impl Source for Broker {
    type Item = Duration;
    type Receipt = ();
    type Error = Infallible;

    async fn take(&self) -> Result<Option<(Duration, ())>, Infallible> {
        match self.taken.fetch_add(1, Ordering::SeqCst) {
            0 => Ok(Some((5 * SECOND, ()))),
            1 | 2 => Ok(Some((HOUR, ()))),
            _ => pending().await,
        }
    }

    async fn settle(&self, (): &(), outcome: &Outcome) -> Result<(), Infallible> {
        let count = if let Outcome::Finish = outcome { &self.finished } else { &self.given_back };
        count.fetch_add(1, Ordering::SeqCst);
        Ok(())
    }
}

async fn a_served_source_gets_its_unfinished_items_back_at_the_deadline<R: Runtime>(rt: R) {
    let billing = sleeper(&rt, &Arc::new(Latch::new(3)));
    let broker = Arc::new(Broker::default());
    let source = Arc::clone(&broker);
    let clock = rt.clone();
    let start = rt.now();

    let scope = ResourceScope::new(&rt);
    scope.add_task("billing", async move |stop| billing.serve(&clock, &*source).until(&stop).await);
    scope.serve_until(rt.sleep(SECOND), 10 * SECOND).await;
    scope.close().await.expect("the broker should redeliver the items, so none is lost");

    assert_eq!((rt.now() - start).as_secs(), 10);
    let outcomes = [&broker.finished, &broker.given_back].map(|it| it.load(Ordering::SeqCst));
    assert_eq!(outcomes, [1, 2]);
}

/// Its own task may use all of the limit, and a run that only shares its token may take longer.
async fn a_supervisor_does_not_shorten_a_drain<R: Runtime>(rt: R) {
    let started = Arc::new(Latch::new(2));
    let stop = CancellationToken::new();
    let import = |time| {
        let import = sleeper(&rt, &started);
        let rt = rt.clone();
        let stop = stop.clone();
        async move {
            let items = stream::iter([time]).chain(stream::pending());
            let report = import.run(&rt, items).until(&stop).drain_within(HOUR).await;
            report.into_result().map(drop).map_err(|error| error.to_string())
        }
    };
    let tasks = Supervisor::new(&rt, &stop);
    tasks.try_spawn_once("import", import(19 * SECOND));
    let outside = rt.spawn(import(60 * SECOND));

    started.wait().await;
    tasks.shutdown(20 * SECOND).await.expect("the item should finish within the limit");
    assert_eq!(outside.await.expect("the task should finish"), Ok(()));
}
