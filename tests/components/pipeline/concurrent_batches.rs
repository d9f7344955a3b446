//! Batches with a concurrency: when they are sealed, their order, and what the stage holds.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use futures_util::{Stream, StreamExt as _, stream};
use mtaio::pipeline::{Batch, RunEnd, pipeline};
use mtaio::{Runtime, RuntimeExt};
use mtaio_test::{Census, in_virtual_time, ms, on_every_runtime};

use super::{Record, assert_conserved};

in_virtual_time!(
    seeds = 5;
    calls_overlap_and_their_outputs_keep_their_order,
    a_due_batch_keeps_filling_until_a_call_is_free,
    a_stuck_call_stops_the_intake_at_the_documented_bound,
    a_busy_key_does_not_starve_a_quiet_one,
    too_many_keys_make_the_oldest_batch_leave_early,
    a_later_failure_keeps_the_results_of_earlier_calls,
    a_failure_ends_a_run_whose_source_is_idle,
    the_source_outlives_the_last_call,
);

on_every_runtime!(seeds = 10; each_key_has_one_call_at_a_time_in_order, a_single_item_is_not_held);

/// One item every `gap` milliseconds.
fn ticks<R: Runtime>(rt: &R, count: u64, gap: u64) -> impl Stream<Item = u64> + Send + use<R> {
    let (rt, begun) = (rt.clone(), rt.now());
    stream::iter(0..count).then(move |n| {
        let arrival = rt.sleep_until(begun + ms(n * gap));
        async move {
            arrival.await;
            n
        }
    })
}

async fn calls_overlap_and_their_outputs_keep_their_order<R: Runtime>(rt: R) {
    let (clock, calls) = (rt.clone(), Census::default());
    let running = calls.clone();
    let write = async move |rows: Vec<u64>| {
        let _call = running.enter();
        clock.sleep(ms(if rows[0].is_multiple_of(40) { 100 } else { 70 })).await;
        Ok::<_, String>(rows)
    };
    let import = pipeline::<String>().batch(Batch::size(10).concurrency(4), write);
    let import = import.build().expect("valid settings");

    let begun = rt.now();
    let (batches, report) = import.run(&rt, stream::iter(0..75)).collect().await;
    assert_eq!(batches.concat(), (0..75).collect::<Vec<_>>());
    assert_eq!((calls.most(), report.delivered, report.stages[0].concurrency), (4, 75, 4));
    assert_eq!(rt.now() - begun, ms(170));
}

async fn a_due_batch_keeps_filling_until_a_call_is_free<R: Runtime>(rt: R) {
    let clock = rt.clone();
    let write = async move |rows: Vec<u64>| {
        clock.sleep(ms(100)).await;
        Ok::<_, String>(rows.len())
    };
    let batch = Batch::size(50).within(ms(15));
    let import = pipeline::<String>().batch(batch, write).build().expect("valid settings");

    let (sizes, _) = import.run(&rt, ticks(&rt, 25, 10)).collect().await;
    assert_eq!(sizes, [2, 10, 10, 3]);
}

async fn each_key_has_one_call_at_a_time_in_order<R: Runtime>(rt: R) {
    let keys: Arc<[Census; 5]> = Arc::default();
    let (calls, written) = (Census::default(), Record::default());
    let write = {
        let (rt, keys, calls, written) = (rt.clone(), keys.clone(), calls.clone(), written.clone());
        async move |rows: Vec<usize>| {
            let _call = (calls.enter(), keys[rows[0] % 5].enter());
            assert!(rows.iter().all(|row| row % 5 == rows[0] % 5), "a batch should have one key");
            assert!(rows.len() == 1 || rows.iter().map(|row| row % 13).sum::<usize>() <= 11);
            rt.sleep(ms(rows[0] as u64 % 3)).await;
            rows.iter().for_each(|row| written.push(*row));
            rows.into_iter().map(Ok::<_, String>).collect::<Vec<_>>()
        }
    };
    let ship = pipeline::<String>()
        .batch_each(Batch::size(3).within(ms(1)).concurrency(3), write)
        .max_weight(11, |row| row % 13)
        .by_key(4, |row| row % 5)
        .build()
        .expect("valid settings");

    let (outputs, report) = ship.run(&rt, stream::iter(0..100)).collect().await;
    assert_eq!(report.into_result().expect("the run should succeed").delivered, 100);
    assert!(calls.most() <= 3 && keys.iter().all(|key| key.most() == 1));
    for rows in [outputs, written.all()] {
        for key in 0..5 {
            let of_key: Vec<_> = rows.iter().copied().filter(|row| row % 5 == key).collect();
            assert_eq!(of_key, (key..100).step_by(5).collect::<Vec<_>>());
        }
    }
}

async fn a_stuck_call_stops_the_intake_at_the_documented_bound<R: Runtime>(rt: R) {
    let clock = rt.clone();
    let write = async move |rows: Vec<u64>| {
        clock.sleep(ms(if rows[0] == 0 { 60_000 } else { 1 })).await;
        Ok::<_, String>(())
    };
    let batch = Batch::size(10).concurrency(3);

    let plain = pipeline::<String>().batch(batch, write.clone()).build().expect("valid settings");
    let report = plain.run(&rt, stream::iter(0..)).within(ms(1_000)).await;
    assert_eq!((report.taken, report.delivered), (10 + 2 * 3 * 10, 70));

    let keyed = pipeline::<String>().batch(batch, write).by_key(2, |row| row % 2);
    let keyed = keyed.build().expect("valid settings");
    let report = keyed.run(&rt, stream::iter(0..)).within(ms(1_000)).await;
    assert_eq!((report.taken, report.delivered), (41, 41), "the item after a full batch waits");
}

async fn a_busy_key_does_not_starve_a_quiet_one<R: Runtime>(rt: R) {
    let (clock, begun) = (rt.clone(), rt.now());
    let write = async move |rows: Vec<u64>| {
        let started = clock.now() - begun;
        clock.sleep(ms(10)).await;
        Ok::<_, String>((rows[0], started))
    };
    let ship = pipeline::<String>()
        .batch(Batch::size(10).within(ms(25)).concurrency(1), write)
        .by_key(10, |row| *row == 0)
        .build()
        .expect("valid settings");

    let (calls, _) = ship.run(&rt, stream::iter(0..1_000)).collect().await;
    assert!(calls.contains(&(0, ms(30))), "{calls:?}");
}

async fn too_many_keys_make_the_oldest_batch_leave_early<R: Runtime>(rt: R) {
    let ship = pipeline::<String>()
        .batch(Batch::size(10).concurrency(4), async |rows: Vec<u64>| Ok::<_, String>(rows))
        .by_key(2, |row| row / 10)
        .build()
        .expect("valid settings");

    let (batches, _) = ship.run(&rt, stream::iter([10, 20, 11, 30, 21])).collect().await;
    assert_eq!(batches, [vec![10, 11], vec![20, 21], vec![30]]);
}

async fn a_later_failure_keeps_the_results_of_earlier_calls<R: Runtime>(rt: R) {
    let clock = rt.clone();
    let write = async move |rows: Vec<u64>| {
        // The third batch finishes first, and the second one fails before the first has finished.
        clock.sleep(ms([30, 20, 10][rows[0] as usize / 4 % 3])).await;
        let result = |row| if row == 6 { Err("refused".to_owned()) } else { Ok(row) };
        rows.into_iter().map(result).collect::<Vec<_>>()
    };
    let import = pipeline::<String>().batch_each(Batch::size(4).concurrency(3), write);
    let import = import.build().expect("valid settings");

    let (rows, report) = import.run(&rt, stream::iter(0..100)).collect().await;
    assert_conserved(&report);
    assert_eq!((rows, report.failed), ((0..6).collect(), 1));
}

async fn a_failure_ends_a_run_whose_source_is_idle<R: Runtime>(rt: R) {
    let refuse = async |_: Vec<u64>| Err::<(), _>("refused".to_owned());
    let batch = Batch::size(10).within(ms(5)).concurrency(2);
    let import = pipeline::<String>().batch(batch, refuse).build().expect("valid settings");

    let report = import.run(&rt, stream::iter(0..3).chain(stream::pending())).await;
    assert_eq!((report.end, report.failed), (RunEnd::Failed, 3));
}

/// The source owns an `Arc`, which stands for a temporary folder that is deleted on drop.
async fn the_source_outlives_the_last_call<R: Runtime>(rt: R) {
    let folder = Arc::new(());
    let path = Arc::downgrade(&folder);
    let files = stream::iter(0..6).inspect(move |_| {
        let _folder = &folder;
    });
    let clock = rt.clone();
    let upload = async move |_: Vec<u64>| {
        clock.sleep(ms(10)).await;
        path.upgrade().map(drop).ok_or("the folder is gone")
    };
    let uploads = pipeline::<&str>().batch(Batch::size(4).concurrency(2), upload);

    let report = uploads.build().expect("valid settings").run(&rt, files).await;
    assert_eq!(report.delivered, 6, "{report:?}");
}

async fn a_single_item_is_not_held<R: Runtime>(rt: R) {
    let calls = Arc::new(AtomicU64::new(0));
    let counted = Arc::clone(&calls);
    let double = async move |rows: Vec<u64>| {
        counted.fetch_add(1, Ordering::SeqCst);
        rows.into_iter().map(|row| Ok::<_, String>(2 * row)).collect::<Vec<_>>()
    };
    let doubled = pipeline::<String>().batch_each(Batch::size(10).concurrency(2), double);
    let doubled = doubled.build().expect("valid settings");

    let opened = doubled.open(&rt).await.expect("the setup should succeed");
    assert_eq!(opened.process(4).await.expect("the call should succeed"), 8);
    assert_eq!(calls.load(Ordering::SeqCst), 1);
}
