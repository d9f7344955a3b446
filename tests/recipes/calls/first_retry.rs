//! The first program of "Retries".

use mtaio::error::is_timed_out;

use super::timed;
use crate::support::{Fault, SECOND, Service, finish};

recipe!("docs/components/retries.md#usage", fetch_price);

const SUPPLIER: Service = Service("supplier");

async fn fetch_price(_attempt: Attempt) -> anyhow::Result<u32> {
    SUPPLIER.call(0).await.map(|()| 42)
}

#[tokio::test(start_paused = true)]
async fn an_attempt_that_hangs_is_retried() {
    SUPPLIER.inject(Fault::Hang, 1..=1);
    finish(tokio::spawn(main())).await.unwrap().unwrap();
    assert_eq!(SUPPLIER.called().len(), 2);
}

#[tokio::test(start_paused = true)]
async fn a_call_that_always_hangs_fails_after_three_timeouts() {
    SUPPLIER.start_incident(Fault::Hang);
    let (result, took) = timed(main()).await;
    assert!(is_timed_out(result.unwrap_err().as_ref()));
    assert!((15 * SECOND..16 * SECOND).contains(&took));
}

#[tokio::test(start_paused = true)]
async fn a_permanent_error_is_not_retried() {
    SUPPLIER.start_incident(Fault::Reject);
    finish(main()).await.unwrap_err();
    assert_eq!(SUPPLIER.called().len(), 1);
}
