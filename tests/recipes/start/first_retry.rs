//! The tutorial's first program: one call under the standard policy.

use mtaio::error::is_timed_out;
use tokio::time::Instant;

use crate::support::sweeps::assert_stops_with_its_caller;
use crate::support::{Fault, SECOND, Service, finish};

recipe!("docs/start/getting_started.md#retry-the-supplier", fetch_price);

const SUPPLIER: Service = Service("supplier");

/// Like the page's, it fails the first attempt even without a fault.
async fn fetch_price(attempt: Attempt) -> anyhow::Result<u32> {
    SUPPLIER.call(attempt.number().into()).await?;
    _fetch_price(attempt).await
}

#[tokio::test(start_paused = true)]
async fn a_second_attempt_that_hangs_is_retried_too() {
    SUPPLIER.inject(Fault::Hang, 2..=2);
    finish(main()).await.unwrap();
    assert_eq!(SUPPLIER.called(), [1, 2, 3]);
}

#[tokio::test(start_paused = true)]
async fn a_permanent_error_is_not_retried() {
    SUPPLIER.start_incident(Fault::Reject);
    let error = finish(main()).await.unwrap_err();
    assert!(format!("{error:#}").contains("supplier rejects the call"), "{error:#}");
    assert_eq!(SUPPLIER.called(), [1]);
}

#[tokio::test(start_paused = true)]
async fn a_retry_after_sets_the_delay() {
    SUPPLIER.inject(Fault::Throttle(7 * SECOND), 1..=1);
    let start = Instant::now();
    finish(main()).await.unwrap();
    assert!(start.elapsed() >= 7 * SECOND);
}

#[tokio::test(start_paused = true)]
async fn a_supplier_that_always_hangs_times_out() {
    SUPPLIER.start_incident(Fault::Hang);
    let start = Instant::now();
    assert!(is_timed_out(finish(main()).await.unwrap_err().as_ref()));
    assert_eq!(start.elapsed().as_secs(), 30);
}

#[tokio::test(start_paused = true)]
async fn it_stops_when_its_caller_leaves_or_runs_out_of_time() {
    assert_stops_with_its_caller(SUPPLIER, main).await;
}
