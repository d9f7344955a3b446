//! With the default settings, a run that loses items or errors says so.

use std::assert_matches;
use std::future::pending;
use std::sync::Arc;

use anyhow::{Result, bail, ensure};
use futures::stream;
use mtaio::error::FlattenErr;
use mtaio::pipeline::{Batch, Emit, Parallel, RunEnd, Transform, pipeline};
use mtaio::pipeline::{IncompleteRun, PipelineError};
use mtaio::queue::Queue;
use mtaio::supervisor::Supervisor;
use mtaio::time::Deadline;
use mtaio::{CancellationToken, Runtime, RuntimeExt};
use mtaio_test::{LONG, in_virtual_time, ms, on_every_runtime};

use super::{Record, assert_conserved};

on_every_runtime!(
    seeds = 20;
    no_item_is_committed_after_a_failed_one,
    skipping_most_items_is_an_error,
    a_few_bad_lines_in_every_file_are_no_outage,
    a_drain_that_drops_items_is_an_error,
    only_an_inherited_deadline_is_an_error,
    an_awaited_run_does_not_drop_the_errors_in_its_outputs,
);

in_virtual_time!(
    seeds = 20;
    the_error_counts_the_items_behind_a_failure,
    an_unordered_stage_passes_on_the_outputs_of_its_running_calls,
    a_supervised_consumer_accounts_for_every_item_through_an_outage,
    a_drain_that_drops_only_later_outputs_is_an_error,
    a_timed_batch_grows_for_a_slow_sink,
);

/// A call that takes 10 ms, and fails for item 3.
async fn charge(rt: &impl Runtime, item: u64) -> Result<u64> {
    rt.sleep(ms(10)).await;
    ensure!(item != 3, "declined");
    Ok(item)
}

async fn no_item_is_committed_after_a_failed_one<R: Runtime>(rt: R) {
    let clock = rt.clone();
    let import = pipeline::<anyhow::Error>()
        .map_async(Parallel::ordered(8), async move |item| charge(&clock, item).await)
        .build()
        .expect("valid settings");

    let (committed, report) = import.run(&rt, stream::iter(1..=100)).collect().await;
    assert_eq!(committed, [1, 2]);
    assert_conserved(&report);
}

async fn the_error_counts_the_items_behind_a_failure<R: Runtime>(rt: R) {
    let clock = rt.clone();
    let billing = pipeline::<anyhow::Error>()
        .map_async(Parallel::ordered(10), async move |item| charge(&clock, item).await)
        .named("charge")
        .build()
        .expect("valid settings");
    let run = || billing.run(&rt, stream::iter(1..=10));

    let error = run().await.into_result().expect_err("item 3 should fail");
    let count = "(the run dropped 7 items in flight: see `finish_after_failure`)";
    assert_eq!(error.to_string(), format!("`charge`: declined {count}"));
    assert_matches!(error, PipelineError::Failed { dropped: 7, .. });
    assert_eq!(error.into_std().to_string(), format!("stage `charge` failed {count}"));

    let (recorded, finished) = run().finish_after_failure().collect().await;
    assert_eq!(recorded, [1, 2, 4, 5, 6, 7, 8, 9, 10]);
    for report in [finished, run().abort_at_failure().await] {
        let error = report.into_result().expect_err("item 3 should fail");
        assert_eq!(error.to_string(), "`charge`: declined");
    }
}

async fn an_unordered_stage_passes_on_the_outputs_of_its_running_calls<R: Runtime>(rt: R) {
    let clock = rt.clone();
    let call = async move |item| {
        clock.sleep(ms(if item == 3 { 0 } else { 10 })).await;
        charge(&clock, item).await
    };
    let billing = pipeline::<anyhow::Error>().map_async(Parallel::unordered(5), call);
    let billing = billing.build().expect("valid settings");

    let (mut recorded, report) = billing.run(&rt, stream::iter(1..=100)).collect().await;
    recorded.sort_unstable();
    assert_eq!((recorded, report.failed, report.unprocessed), (vec![1, 2, 4, 5], 1, 0));
}

/// Consumes a queue of 1,000 items under a supervisor, while the store is down for a moment. Returns
/// the number of items that were stored, that failed, and that the errors reported as dropped.
async fn consume<R: Runtime>(rt: &R, finishes: bool) -> [u64; 3] {
    let items = Arc::new(Queue::bounded(1_000).expect("valid capacity"));
    for item in 0..1_000_u64 {
        items.put(item).await.expect("the queue should be open");
    }
    items.close();

    let stored = Record::default();
    let outage = rt.now() + ms(1_005)..rt.now() + ms(1_055);
    let (clock, record) = (rt.clone(), stored.clone());
    let store = async move |item: u64| {
        clock.sleep(ms(10)).await;
        ensure!(!outage.contains(&clock.now()), "connection refused");
        record.push(item);
        Ok(())
    };
    let consumer = pipeline::<anyhow::Error>().map(|item: u64| item).buffer(500).then(store);
    let consumer = consumer.build().expect("valid settings").boxed();

    let losses = Record::default();
    let stop = CancellationToken::new();
    let tasks = Supervisor::new(rt, &stop);
    let task = (rt.clone(), consumer, items, losses.clone(), stop.clone());
    tasks.try_spawn("consumer", move || {
        let (rt, consumer, items, losses, stop) = task.clone();
        async move {
            let run = consumer.run(&rt, items.into_stream());
            let report = if finishes { run.finish_after_failure().await } else { run.await };
            if let Some(PipelineError::Failed { dropped, .. }) = report.error {
                losses.push((report.failed, dropped));
            }
            drop(report.into_result().flatten_err()?);
            stop.cancel();
            anyhow::Ok(())
        }
    });
    tasks.run_until(pending::<()>(), ms(1_000)).await.expect("the consumer should recover");

    let losses = losses.all();
    let failed = losses.iter().map(|(failed, _)| failed).sum();
    let dropped = losses.iter().map(|(_, dropped)| dropped).sum();
    [stored.all().len() as u64, failed, dropped]
}

async fn a_supervised_consumer_accounts_for_every_item_through_an_outage<R: Runtime>(rt: R) {
    let [stored, failed, dropped] = consume(&rt, false).await;
    assert!(dropped >= 500, "the buffer should be dropped, but only {dropped} items were");
    assert_eq!(stored + failed + dropped, 1_000);

    let [stored, failed, dropped] = consume(&rt, true).await;
    assert!((1..=6).contains(&failed), "only the calls in the outage should fail: {failed}");
    assert_eq!((stored + failed, dropped), (1_000, 0));
}

async fn skipping_most_items_is_an_error<R: Runtime>(rt: R) {
    for (items, bad, is_ok) in
        [(99, 99, true), (100, 100, false), (300, 150, true), (300, 151, false)]
    {
        let store = async move |row: u64| if row < bad { bail!("refused") } else { Ok(()) };
        let start = || pipeline::<anyhow::Error>().then(store);

        let skipping = start().skip(|_| true).build().expect("valid settings");
        let result = skipping.run(&rt, stream::iter(0..items)).await.into_result();
        let expected =
            format!("the run is incomplete: {bad} of {items} items failed and were skipped");
        assert_eq!(result.err().map(|error| error.to_string()), (!is_ok).then_some(expected));

        let keeping = start().try_dead_letter(async |_| anyhow::Ok(()), |_| true);
        let keeping = keeping.build().expect("valid settings");
        assert!(keeping.run(&rt, stream::iter(0..items)).await.into_result().is_ok());
    }
}

async fn a_few_bad_lines_in_every_file_are_no_outage<R: Runtime>(rt: R) {
    for (bad, is_ok) in [(1, true), (6, false)] {
        let store = async move |line: u64| if line < bad { bail!("refused") } else { Ok(()) };
        let import = pipeline::<anyhow::Error>().flat_map(|lines: u64| 0..lines).then(store);
        let import = import.skip(|_| true).build().expect("valid settings");

        let report = import.run(&rt, stream::iter([10; 100])).await;
        assert_eq!(report.skipped, 100);
        assert_eq!(report.into_result().is_ok(), is_ok, "{bad} of 10 lines are bad");
    }
}

async fn store_until_14(row: u64) -> Result<()> {
    if row < 14 { Ok(()) } else { pending().await }
}

async fn a_drain_that_drops_items_is_an_error<R: Runtime>(rt: R) {
    let import = pipeline::<anyhow::Error>().map_async(Parallel::unordered(128), store_until_14);
    let import = import.build().expect("valid settings");

    let report = import.run(&rt, stream::iter(0..100)).drain_within(ms(10)).await;
    let dropped = report.unprocessed;
    assert!(dropped >= 86, "{report:?}");
    let result = report.into_result();
    assert_matches!(result, Err(PipelineError::Incomplete(IncompleteRun::DrainTimedOut { .. })));
    assert_eq!(
        result.flatten_err().expect_err("rows were dropped").to_string(),
        format!("the run is incomplete: the drain timed out, and dropped {dropped} of 100 items")
    );
}

/// Emits each row and the next one.
#[derive(Clone)]
struct Pair;

impl Transform<u64> for Pair {
    type Out = u64;
    type Err = anyhow::Error;

    async fn push(&mut self, row: u64, out: &mut Emit<u64>) -> Result<()> {
        out.extend([row, row + 1]);
        Ok(())
    }

    async fn finish(&mut self, _: &mut Emit<u64>) -> Result<()> {
        Ok(())
    }
}

async fn a_drain_that_drops_only_later_outputs_is_an_error<R: Runtime>(rt: R) {
    let import = pipeline::<anyhow::Error>().transform(Pair).then(store_until_14);
    let import = import.build().expect("valid settings");

    let report = import.run(&rt, stream::iter([13])).within(ms(10)).drain_within(ms(10)).await;
    assert_eq!((report.unprocessed, report.lost_outputs), (0, 1));
    let error = report.into_result().expect_err("an output was dropped");
    assert!(error.to_string().ends_with("dropped 1 of the outputs"), "{error}");
}

async fn only_an_inherited_deadline_is_an_error<R: Runtime>(rt: R) {
    let import = pipeline::<anyhow::Error>().map(|row: u64| row).build().expect("valid settings");
    for (own_limit, inherited, is_ok) in [(ms(10), LONG, true), (LONG, ms(10), false)] {
        let run = import.run(&rt, stream::pending()).within(own_limit).into_future();
        let deadline = Deadline::after(&rt, inherited).instant();
        let report = mtaio::Ambient::current().with_deadline(deadline).attach(run).await;

        assert_eq!(report.end, RunEnd::TimeUp);
        let error = report.into_result().err().map(|error| error.to_string());
        let expected = "the run is incomplete: an inherited deadline stopped the run after 0 items";
        assert_eq!(error.as_deref(), (!is_ok).then_some(expected));
    }
}

async fn an_awaited_run_does_not_drop_the_errors_in_its_outputs<R: Runtime>(rt: R) {
    let save = |_: u64| Err::<(), _>("disk full".to_owned());
    let start = || pipeline::<String>().map(save);
    let rows = || stream::iter(0..100);

    let dropping = start().build().expect("valid settings");
    let report = dropping.run(&rt, rows()).await;
    assert_eq!((report.end, report.taken), (RunEnd::Failed, 0));
    let error = report.into_result().expect_err("the errors would be dropped").to_string();
    assert!(error.contains("`.map(drop)`"), "{error}");

    // The two remedies that the error names, and a caller that reads the outputs.
    let ignoring = start().map(drop).build().expect("valid settings");
    assert!(ignoring.run(&rt, rows()).await.is_complete());
    let failing = start().then(async |result| result).build().expect("valid settings");
    assert_eq!(failing.run(&rt, rows()).await.failed, 1);
    assert_eq!(dropping.run(&rt, rows()).collect().await.0.len(), 100);
}

async fn a_timed_batch_grows_for_a_slow_sink<R: Runtime>(rt: R) {
    let clock = rt.clone();
    let fetch = async move |row: u64| {
        clock.sleep(ms(1)).await;
        anyhow::Ok(row)
    };
    let clock = rt.clone();
    let insert = async move |rows: Vec<u64>| {
        clock.sleep(ms(1_000)).await;
        anyhow::Ok(rows.len())
    };
    let import =
        pipeline::<anyhow::Error>().then(fetch).batch(Batch::size(100).within(ms(5)), insert);
    let import = import.build().expect("valid settings");

    let (sizes, report) = import.run(&rt, stream::iter(0..1_000)).collect().await;
    assert_eq!((sizes.len(), report.delivered), (11, 1_000), "{sizes:?}");
}
