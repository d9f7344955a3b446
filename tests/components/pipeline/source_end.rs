//! The drain of a run whose source has ended.

use std::time::Duration;

use futures_util::future::join;
use futures_util::stream;
use mtaio::pipeline::{BoxPipeline, Parallel, RunEnd, pipeline};
use mtaio::queue::Queue;
use mtaio::{CancellationToken, Runtime, RuntimeExt};
use mtaio_runtime::Ambient;
use mtaio_test::{LONG, in_virtual_time, ms};

use super::assert_conserved;

const UPLOAD: Duration = ms(1_500);
const DRAIN: Duration = ms(100);

/// An upload that fails after the source has ended.
const BROKEN: u64 = 99;

in_virtual_time!(
    seeds = 10;
    the_end_of_the_source_starts_no_drain_timer,
    a_cancellation_after_the_source_has_ended_is_reported,
    a_time_limit_after_the_source_has_ended_is_reported,
    a_drain_that_drops_nothing_leaves_the_run_finished,
    a_failure_after_the_source_has_ended_starts_the_drain_timer,
    a_drain_limit_alone_bounds_a_run_whose_queue_is_closed,
);

fn uploads<R: Runtime>(rt: &R) -> BoxPipeline<u64, u64, String> {
    let clock = rt.clone();
    let upload = async move |n: u64| {
        clock.sleep(if n == BROKEN { ms(300) } else { UPLOAD }).await;
        if n == BROKEN { Err("refused".to_owned()) } else { Ok(n) }
    };
    let uploads = pipeline::<String>().map_async(Parallel::unordered(8), upload);
    uploads.build().expect("valid settings").boxed()
}

async fn cancel_after<R: Runtime>(rt: &R, delay: Duration, stop: &CancellationToken) {
    rt.sleep(delay).await;
    stop.cancel();
}

async fn the_end_of_the_source_starts_no_drain_timer<R: Runtime>(rt: R) {
    let uploads = uploads(&rt);
    let stop = CancellationToken::new();

    let report = uploads.run(&rt, stream::iter(0..5)).until(&stop).drain_within(DRAIN).await;
    assert_eq!((report.end, report.delivered), (RunEnd::Finished, 5));

    let report = uploads.run(&rt, stream::iter(0..5)).within(LONG).drain_within(DRAIN).await;
    assert_eq!((report.end, report.delivered), (RunEnd::Finished, 5));
}

async fn a_cancellation_after_the_source_has_ended_is_reported<R: Runtime>(rt: R) {
    let uploads = uploads(&rt);
    let stop = CancellationToken::new();
    let begun = rt.now();

    let run = uploads.run(&rt, stream::iter(0..5)).until(&stop).drain_within(DRAIN);
    let (report, ()) = join(run.into_future(), cancel_after(&rt, ms(500), &stop)).await;
    assert_eq!((report.end, report.unprocessed), (RunEnd::Cancelled, 5));
    assert_eq!(rt.now() - begun, ms(600));
}

async fn a_time_limit_after_the_source_has_ended_is_reported<R: Runtime>(rt: R) {
    let uploads = uploads(&rt);
    let begun = rt.now();

    let report = uploads.run(&rt, stream::iter(0..5)).within(ms(500)).drain_within(DRAIN).await;
    assert_eq!((report.end, report.unprocessed), (RunEnd::TimeUp, 5));
    assert_eq!(rt.now() - begun, ms(600));

    let stop = CancellationToken::new();
    let run = uploads.run(&rt, stream::iter(0..5)).until(&stop).drain_within(DRAIN);
    let deadline = Ambient::empty().with_deadline(rt.now() + ms(500));
    let report = deadline.attach(run.into_future()).await;
    assert_eq!((report.end, report.unprocessed), (RunEnd::TimeUp, 5));
    assert_eq!(rt.now() - begun, ms(1_200));

    // Here the end of the source starts the timer, and the deadline passes while it runs.
    let run = uploads.run(&rt, stream::iter(0..5)).drain_within(DRAIN);
    let deadline = Ambient::empty().with_deadline(rt.now() + ms(50));
    assert_eq!(deadline.attach(run.into_future()).await.end, RunEnd::TimeUp);
}

async fn a_drain_that_drops_nothing_leaves_the_run_finished<R: Runtime>(rt: R) {
    let uploads = uploads(&rt);
    let stop = CancellationToken::new();

    let run = uploads.run(&rt, stream::iter(0..5)).until(&stop).drain_within(DRAIN);
    let (report, ()) = join(run.into_future(), cancel_after(&rt, ms(1_450), &stop)).await;
    assert_eq!((report.end, report.delivered), (RunEnd::Finished, 5));
}

async fn a_failure_after_the_source_has_ended_starts_the_drain_timer<R: Runtime>(rt: R) {
    let uploads = uploads(&rt);
    let stop = CancellationToken::new();
    let begun = rt.now();

    let report = uploads.run(&rt, stream::iter([1, BROKEN])).until(&stop).drain_within(DRAIN).await;
    assert_eq!((report.end, report.failed, report.unprocessed), (RunEnd::Failed, 1, 1));
    assert_eq!(rt.now() - begun, ms(400));
}

async fn a_drain_limit_alone_bounds_a_run_whose_queue_is_closed<R: Runtime>(rt: R) {
    let uploads = uploads(&rt);
    let queue = Queue::bounded(8).expect("valid settings");
    let begun = rt.now();

    let produce = async {
        queue.put(1).await.expect("the queue should be open");
        rt.sleep(ms(500)).await;
        queue.close();
    };
    let run = uploads.run(&rt, queue.stream()).drain_within(DRAIN);
    let (report, ()) = join(run.into_future(), produce).await;
    assert_conserved(&report);
    assert_eq!((report.end, report.unprocessed), (RunEnd::Finished, 1));
    assert_eq!(rt.now() - begun, ms(600));
}
