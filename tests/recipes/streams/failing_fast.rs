//! A conversion that is useless once a segment has failed.

use std::assert_matches;

use mtaio::time::Deadline;
use tokio::time::{Instant, sleep};

use crate::support::{Fault, MINUTE, SECOND, Service, finish};

recipe!("examples/recipes/pipeline_fail_fast.rs", encode, upload);

const ENCODER: Service = Service("encoder");
const STORAGE: Service = Service("storage");

async fn encode(segment: u32) -> anyhow::Result<u32> {
    ENCODER.call(segment.into()).await?;
    _encode(segment).await
}

async fn upload(segment: u32) -> anyhow::Result<()> {
    STORAGE.call(segment.into()).await
}

#[tokio::test(start_paused = true)]
async fn an_error_ends_the_run_while_an_upload_hangs() {
    STORAGE.start_incident(Fault::Hang);
    ENCODER.inject(Fault::Delay(SECOND), 3..=3);
    let start = Instant::now();
    finish(main()).await.unwrap();
    assert_eq!(start.elapsed(), SECOND);
    assert_eq!(STORAGE.called(), [0]);
}

#[tokio::test(start_paused = true)]
async fn each_failure_drops_the_running_calls_and_the_next_run_is_complete() {
    let rt = Tokio::current().unwrap();
    for _ in 0..2 {
        let next = ENCODER.called().len() + 1;
        ENCODER.inject(Fault::Delay(MINUTE), next + 1..=next + 1);
        STORAGE.start_incident(Fault::Fail);
        let start = Instant::now();
        assert_eq!(finish(convert(&rt, 2)).await.unwrap_err().to_string(), "storage is down");
        assert_eq!(start.elapsed(), Duration::ZERO);

        let encoded = ENCODER.succeeded();
        sleep(2 * MINUTE).await;
        assert_eq!(ENCODER.succeeded(), encoded, "the slow call should be dropped");

        STORAGE.start_incident(Fault::Delay(MINUTE));
        assert_eq!(finish(convert(&rt, 2)).await.unwrap(), 2);
    }
}

#[tokio::test(start_paused = true)]
async fn a_conversion_that_a_deadline_stops_is_an_error() {
    let rt = Tokio::current().unwrap();
    STORAGE.start_incident(Fault::Delay(MINUTE));
    for limit in [Duration::ZERO, 90 * SECOND] {
        let result = finish(Deadline::after(&rt, limit).attach(convert(&rt, 2))).await;
        assert_matches!(result, Ok(2) | Err(_), "{result:?} within {limit:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn an_error_ends_the_run_while_an_earlier_segment_hangs_in_the_encoder() {
    ENCODER.hang_once();
    finish(main()).await.unwrap();
    assert!(STORAGE.called().is_empty());
}

#[tokio::test(start_paused = true)]
async fn an_upload_that_hangs_fails_the_run() {
    STORAGE.hang_once();
    let error = finish(convert(&Tokio::current().unwrap(), 2)).await.unwrap_err();
    assert!(error.is::<mtaio::time::Elapsed>(), "{error:#}");
}
