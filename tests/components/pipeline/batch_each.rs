//! Batches whose function returns a result per item: each item has its own outcome.

use std::sync::{Arc, Mutex};

use futures_util::stream;
use mtaio::Runtime;
use mtaio::pipeline::{Batch, Letter, RunEnd, RunReport, pipeline};
use mtaio_test::{ms, on_every_runtime};

use crate::pipeline::assert_conserved;

on_every_runtime!(
    seeds = 20;
    each_item_has_its_own_result,
    a_call_that_panics_fails_for_all_its_items,
    single_items_are_processed_too,
);

/// Doubles even numbers, and rejects the others.
async fn double(batch: Vec<u32>) -> Vec<Result<u32, String>> {
    let double = |n: u32| if n.is_multiple_of(2) { Ok(n * 2) } else { Err(format!("{n} is odd")) };
    batch.into_iter().map(double).collect()
}

async fn each_item_has_its_own_result<R: Runtime>(rt: R) {
    let begin = || pipeline::<String>().batch_each(Batch::size(4), double);
    let skip = begin().skip(|_| true).map(|n: u32| n + 1).build().expect("valid settings");
    let (out, report) = skip.run(&rt, stream::iter(0..10)).collect().await;
    assert_eq!(out, [1, 5, 9, 13, 17]);
    assert_conserved(&report);
    assert_eq!((report.delivered, report.skipped, report.end), (5, 5, RunEnd::Finished));
    let stage = &report.stages[0];
    assert_eq!((&*stage.name, stage.taken, stage.given, stage.errors), ("double", 10, 5, 5));

    let letters = Arc::new(Mutex::new(Vec::new()));
    let sent = Arc::clone(&letters);
    let sink = async move |letter: Letter<u32, String>| {
        sent.lock().expect("the lock should not be poisoned").push((letter.item, letter.error));
        Ok::<_, String>(())
    };
    let lettered = begin().try_dead_letter(sink, |_| true).build().expect("valid settings");
    let (out, report) = lettered.run(&rt, stream::iter(2..4)).collect().await;
    assert_eq!((out, report.dead_lettered), (vec![4], 1));
    assert_eq!(
        *letters.lock().expect("the lock should not be poisoned"),
        [(3, Some("3 is odd".to_owned()))]
    );

    // The first error ends the run. The later items of its batch are delivered only on request.
    let fails = begin().build().expect("valid settings");
    assert_eq!(fails.run(&rt, stream::iter(0..3)).collect().await.0, [0]);
    let run = fails.run(&rt, stream::iter(0..3)).finish_after_failure();
    let (out, report): (_, RunReport<String>) = run.collect().await;
    assert_eq!((out, report.failed, report.end), (vec![0, 4], 1, RunEnd::Failed));
    assert_eq!(
        report.into_result().expect_err("the call should fail").to_string(),
        "`double`: 1 is odd"
    );
}

async fn a_call_that_panics_fails_for_all_its_items<R: Runtime>(rt: R) {
    let lacks_one = async |batch: Vec<u32>| {
        assert!(batch[0] != 0, "on purpose");
        batch.into_iter().skip(1).map(Ok::<_, String>).collect::<Vec<_>>()
    };
    let skips =
        pipeline::<String>().batch_each(Batch::size(2).within(ms(1)), lacks_one).skip(|_| true);
    let skips = skips.build().expect("valid settings");
    let (out, report) = skips.run(&rt, stream::iter(0..4)).collect().await;
    assert_eq!((out.len(), report.skipped), (0, 4));
    let fails = pipeline::<String>().batch_each(Batch::size(2), lacks_one).build();
    let report =
        fails.expect("valid settings").run(&rt, stream::iter(1..3)).finish_after_failure().await;
    let error = report.into_result().expect_err("a missing result should be an error").to_string();
    assert!(error.ends_with("panicked: it returned 1 results for 2 items"), "{error}");
}

async fn single_items_are_processed_too<R: Runtime>(rt: R) {
    let doubles = pipeline::<String>().batch_each(Batch::size(4), double).build();
    let open = doubles.expect("valid settings").open(&rt).await.expect("`open` should succeed");
    assert_eq!(open.process(4).await.expect("`process` should succeed"), 8);
    open.process(5).await.expect_err("the call should fail");
}
