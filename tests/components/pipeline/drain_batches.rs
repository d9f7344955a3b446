//! Open batches during a drain in which an item hangs.

use std::future::pending;

use futures_util::future::{BoxFuture, join};
use futures_util::{Stream, StreamExt, stream};
use mtaio::callback::Callback;
use mtaio::pipeline::{Batch, Parallel, Pipeline, RunEnd, pipeline};
use mtaio::{CancellationToken, Runtime, RuntimeExt};
use mtaio_test::{in_virtual_time, ms};

use super::{Record, assert_conserved};

const BATCH: Batch = Batch::size(10_000).within(ms(60_000));
const HUNG: u64 = 7;

in_virtual_time!(
    seeds = 2;
    only_the_hung_item_is_unprocessed,
    every_kind_of_timed_batch_leaves_after_half_of_the_drain,
    a_hung_tenant_loses_only_its_own_items,
    a_second_batch_stage_waits_for_half_of_what_a_slow_sink_leaves,
    the_items_ahead_of_a_failure_are_committed,
    a_batch_without_a_time_limit_never_leaves_early,
    a_stage_with_a_backlog_makes_no_extra_calls,
    a_drain_that_makes_progress_needs_no_extra_call,
    a_batch_leaves_even_if_items_arrive_until_the_drain_expires,
);

fn live(rows: u64) -> impl Stream<Item = u64> {
    stream::iter(0..rows).chain(stream::pending())
}

async fn look_up(row: u64) -> Result<u64, String> {
    if row == HUNG { pending().await } else { Ok(row) }
}

/// The start of each call in milliseconds, and its number of rows.
type Calls = Record<(u128, usize)>;
type Writing = BoxFuture<'static, Result<Vec<u64>, String>>;

fn sink<R: Runtime>(
    rt: &R,
    millis: u64,
    calls: &Calls,
) -> impl Callback<Vec<u64>, Output = Result<Vec<u64>, String>, Future = Writing> + use<R> {
    let rt = rt.clone();
    let calls = calls.clone();
    let begun = rt.now();
    move |rows: Vec<u64>| -> Writing {
        calls.push(((rt.now() - begun).as_millis(), rows.len()));
        let writing = rt.sleep(ms(millis));
        Box::pin(async {
            writing.await;
            Ok(rows)
        })
    }
}

async fn only_the_hung_item_is_unprocessed<R: Runtime>(rt: R) {
    let calls = Calls::default();
    let import = pipeline::<String>()
        .map_async(Parallel::unordered(8), look_up)
        .batch(BATCH, sink(&rt, 100, &calls))
        .build()
        .expect("valid settings");

    let stop = CancellationToken::new();
    let run = import.run(&rt, live(5_000)).until(&stop).drain_within(ms(30_000));
    let (report, ()) = join(run.into_future(), async {
        rt.sleep(ms(1_000)).await;
        stop.cancel();
    })
    .await;
    assert_eq!((report.end, report.delivered, report.unprocessed), (RunEnd::Cancelled, 4_999, 1));
    assert_eq!(calls.all(), [(16_000, 4_999)]);
}

async fn every_kind_of_timed_batch_leaves_after_half_of_the_drain<R: Runtime>(rt: R) {
    let looked_up = || pipeline::<String>().map_async(Parallel::unordered(8), look_up);
    let whole = async |_: Vec<u64>| Ok::<_, String>(());
    let each = async |rows: Vec<u64>| vec![Ok::<_, String>(()); rows.len()];
    let one = |()| [()];

    for batch in [BATCH, BATCH.concurrency(2)] {
        for import in [
            looked_up().batch(batch, whole).build().map(Pipeline::boxed),
            looked_up().batch(batch, whole).by_key(3, |row| row % 3).build().map(Pipeline::boxed),
            looked_up().batch(batch, whole).max_weight(99, |_| 1).build().map(Pipeline::boxed),
            looked_up().batch_each(batch, each).flat_map(one).build().map(Pipeline::boxed),
        ] {
            let import = import.expect("valid settings");
            let begun = rt.now();
            let run = import.run(&rt, live(20)).within(ms(10)).drain_within(ms(100));
            let report = run.for_each(|()| async { assert_eq!(rt.now() - begun, ms(60)) }).await;
            assert_eq!((report.delivered, report.unprocessed), (19, 1), "{report:?}");
        }
    }
}

async fn a_hung_tenant_loses_only_its_own_items<R: Runtime>(rt: R) {
    let shipper = pipeline::<String>()
        .batch(Batch::size(3).within(ms(60_000)).concurrency(4), async |rows: Vec<u64>| {
            look_up(rows[0]).await
        })
        .by_key(10, |tenant| *tenant)
        .build()
        .expect("valid settings");

    // One batch hangs, the next one is full, and the last item blocks the stage's intake.
    let tenants = stream::iter([1, 2, 1]).chain(stream::repeat(HUNG));
    let (shipped, report) =
        shipper.run(&rt, tenants).within(ms(10)).drain_within(ms(100)).collect().await;
    assert_eq!((shipped, report.delivered, report.unprocessed), (vec![1, 2], 3, 7));
}

async fn a_second_batch_stage_waits_for_half_of_what_a_slow_sink_leaves<R: Runtime>(rt: R) {
    let calls = Calls::default();
    let import = pipeline::<String>()
        .map_async(Parallel::unordered(8), look_up)
        .batch(BATCH, sink(&rt, 300, &calls))
        .flat_map(|rows| rows)
        .batch(BATCH, sink(&rt, 90, &calls))
        .build()
        .expect("valid settings");

    let report = import.run(&rt, live(20)).within(ms(10)).drain_within(ms(1_000)).await;
    assert_eq!((report.delivered, report.unprocessed), (19, 1));
    assert_eq!(calls.all(), [(510, 19), (910, 19)]);
}

async fn the_items_ahead_of_a_failure_are_committed<R: Runtime>(rt: R) {
    let clock = rt.clone();
    let check = async move |row: u64| {
        clock.sleep(ms(10)).await;
        if row == 4 { Err("unknown customer".to_owned()) } else { look_up(row).await }
    };
    let import = pipeline::<String>()
        .map_async(Parallel::ordered(8), check)
        .batch(BATCH, sink(&rt, 10, &Calls::default()))
        .build()
        .expect("valid settings");

    let run = import.run(&rt, live(20)).drain_within(ms(100));
    let (committed, report) = run.collect().await;
    assert_eq!(committed, [[0, 1, 2, 3]]);
    assert_eq!((report.end, report.delivered, report.failed), (RunEnd::Failed, 4, 1));
    assert_conserved(&report);
}

async fn a_batch_without_a_time_limit_never_leaves_early<R: Runtime>(rt: R) {
    for parts in [Batch::size(12), Batch::size(12).concurrency(2)] {
        let calls = Calls::default();
        let upload = pipeline::<String>()
            .map_async(Parallel::unordered(8), look_up)
            .batch(parts, sink(&rt, 1, &calls))
            .build()
            .expect("valid settings");

        let report = upload.run(&rt, live(20)).within(ms(10)).drain_within(ms(100)).await;
        assert_eq!((calls.all(), report.unprocessed), (vec![(0, 12)], 8));
    }
}

async fn a_stage_with_a_backlog_makes_no_extra_calls<R: Runtime>(rt: R) {
    let batch = Batch::size(4).within(ms(60_000));
    for batch in [batch, batch.concurrency(1)] {
        let calls = Calls::default();
        let import = pipeline::<String>()
            .flat_map(|_: u64| 0..42)
            .batch(batch, sink(&rt, 10, &calls))
            .by_key(2, |row| matches!(row, 0 | 41))
            .build()
            .expect("valid settings");

        let report = import.run(&rt, live(1)).within(ms(1)).drain_within(ms(115)).await;
        assert_eq!((report.delivered, calls.all().len()), (1, 11));
    }
}

/// Drains for 300 ms while a row arrives every 20 ms. Returns the sizes of the batches that each
/// kind of stage has written.
async fn drain_a_trickle<R: Runtime>(rt: &R, rows: u64, sink_millis: u64) -> Vec<Vec<usize>> {
    let import = |batch| {
        let clock = rt.clone();
        let look_up = async move |row: u64| {
            clock.sleep(ms(20 * (row + 1))).await;
            Ok::<_, String>(row)
        };
        pipeline::<String>()
            .map_async(Parallel::unordered(32), look_up)
            .batch(batch, sink(rt, sink_millis, &Calls::default()))
    };

    let mut sizes = Vec::new();
    for import in [
        import(BATCH).build().map(Pipeline::boxed),
        import(BATCH.concurrency(2)).build().map(Pipeline::boxed),
        import(BATCH).max_weight(99, |_| 1).build().map(Pipeline::boxed),
    ] {
        let import = import.expect("valid settings");
        let run = import.run(rt, live(rows)).within(ms(1)).drain_within(ms(300));
        sizes.push(run.collect().await.0.iter().map(Vec::len).collect());
    }
    sizes
}

async fn a_drain_that_makes_progress_needs_no_extra_call<R: Runtime>(rt: R) {
    assert_eq!(drain_a_trickle(&rt, 9, 100).await, [[9]; 3]);
}

async fn a_batch_leaves_even_if_items_arrive_until_the_drain_expires<R: Runtime>(rt: R) {
    assert_eq!(drain_a_trickle(&rt, 30, 25).await, [[13]; 3]);
}
