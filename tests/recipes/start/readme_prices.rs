//! The README's first program, which looks up tea, coffee and tea again.

use mtaio::error::is_timed_out;
use tokio::time::Instant;

use crate::support::sweeps::assert_stops_with_its_caller;
use crate::support::{Fault, SECOND, Service, finish, tracing_subscriber};

recipe!("README.md#mtaio", fetch_price);

const SUPPLIER: Service = Service("supplier");
const TEA: u64 = 0;
const COFFEE: u64 = 1;

async fn fetch_price(item: &str) -> anyhow::Result<u32> {
    SUPPLIER.call(if item == "tea" { TEA } else { COFFEE }).await?;
    _fetch_price(item).await
}

#[tokio::test(start_paused = true)]
async fn errors_and_hangs_are_retried_and_the_price_is_cached() {
    SUPPLIER.inject(Fault::Fail, 1..=2);
    SUPPLIER.inject(Fault::Hang, 4..=4);
    finish(main()).await.unwrap();
    assert_eq!(SUPPLIER.called(), [TEA, TEA, TEA, COFFEE, COFFEE]);
}

#[tokio::test(start_paused = true)]
async fn a_permanent_error_is_not_retried() {
    SUPPLIER.inject(Fault::Reject, 2..=2);
    let error = finish(main()).await.unwrap_err();
    assert!(format!("{error:#}").contains("supplier rejects the call"), "{error:#}");
    assert_eq!(SUPPLIER.called(), [TEA, COFFEE]);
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
    let error = finish(main()).await.unwrap_err();
    assert!(is_timed_out(error.as_ref()), "{error:#}");
    assert_eq!(start.elapsed().as_secs(), 30);
}

#[tokio::test(start_paused = true)]
async fn it_stops_when_its_caller_leaves_or_runs_out_of_time() {
    assert_stops_with_its_caller(SUPPLIER, main).await;
}
