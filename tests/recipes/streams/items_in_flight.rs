//! A video of 100 segments, of which ten may be in memory.

use std::cell::Cell;

use mtaio::time::Deadline;

use crate::support::{Capacity, Fault, SECOND, Service, finish};

recipe!("examples/recipes/pipeline_in_flight.rs", download, append);

const ORIGIN: Service = Service("origin");
const DISK: Service = Service("disk");

thread_local!(static MAX_IN_FLIGHT: Cell<usize> = const { Cell::new(0) });

async fn download(segment: u8) -> anyhow::Result<Vec<u8>> {
    let in_flight = usize::from(segment) + 1 - DISK.succeeded().len();
    MAX_IN_FLIGHT.update(|max| max.max(in_flight));
    ORIGIN.call(segment.into()).await?;
    _download(segment).await
}

async fn append(encoded: Vec<u8>) -> anyhow::Result<()> {
    DISK.call(encoded[0].into()).await
}

#[tokio::test(start_paused = true)]
async fn a_slow_disk_leaves_ten_segments_in_memory() {
    DISK.start_incident(Fault::Delay(SECOND));
    finish(main()).await.unwrap();
    assert_eq!(MAX_IN_FLIGHT.get(), 10);
    assert_eq!(DISK.succeeded(), Vec::from_iter(0..100));
}

#[tokio::test(start_paused = true)]
async fn the_run_continues_after_each_download_that_hangs_or_fails() {
    ORIGIN.inject(Fault::Hang, 5..=5);
    ORIGIN.inject(Fault::Fail, 40..=41);
    ORIGIN.inject(Fault::Hang, 70..=70);
    finish(main()).await.unwrap();
    assert_eq!(MAX_IN_FLIGHT.get(), 10);
    assert_eq!(DISK.succeeded(), Vec::from_iter(0..100));
}

#[tokio::test(start_paused = true)]
async fn nothing_is_appended_after_a_missing_segment() {
    ORIGIN.inject(Fault::Reject, 5..=5);
    finish(main()).await.unwrap_err();
    assert_eq!(DISK.succeeded(), [0, 1, 2, 3]);
}

#[tokio::test(start_paused = true)]
async fn a_segment_that_always_fails_or_hangs_ends_the_run() {
    for fault in [Fault::Fail, Fault::Hang] {
        ORIGIN.poison(fault, [0]);
        finish(main()).await.unwrap_err();
        assert!(DISK.called().is_empty(), "with {fault:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_video_that_a_deadline_stops_is_an_error() {
    DISK.start_incident(Fault::Delay(SECOND));
    let deadline = Deadline::after(&Tokio::current().unwrap(), 5 * SECOND);
    let error = finish(deadline.attach(main())).await.unwrap_err();
    assert!(error.to_string().contains("an inherited deadline stopped the run"), "{error}");
}

#[tokio::test(start_paused = true)]
async fn an_origin_that_takes_half_of_the_downloads_gets_each_request_once() {
    ORIGIN.set_capacity(Capacity { concurrency: 2, latency: SECOND });
    finish(main()).await.unwrap();
    assert_eq!(ORIGIN.called().len(), 100);
    assert_eq!(DISK.succeeded(), Vec::from_iter(0..100));
}
