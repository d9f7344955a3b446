//! The README's second program, which handles two orders for tea.

use mtaio_tokio::StrictTokio;

use crate::support::sweeps::assert_stops_with_its_caller;
use crate::support::{Fault, Service, finish, tracing_subscriber};

recipe!("examples/recipes/runtimes_shop.rs", fetch_price);

const SUPPLIER: Service = Service("supplier");

/// Like the README's, it fails the first attempt even without a fault.
async fn fetch_price(attempt: Attempt) -> anyhow::Result<u32> {
    SUPPLIER.call(attempt.number().into()).await?;
    _fetch_price(attempt).await
}

#[test]
fn each_runtime_makes_two_attempts_and_then_hits_the_cache() {
    main().unwrap();
    assert_eq!(SUPPLIER.called(), [1, 2, 1, 2, 1, 2]);
}

#[tokio::test(start_paused = true)]
async fn an_attempt_that_hangs_is_retried() {
    SUPPLIER.inject(Fault::Hang, 2..=2);
    finish(tokio::spawn(shop(StrictTokio))).await.unwrap().unwrap();
    assert_eq!(SUPPLIER.called(), [1, 2, 3]);
}

#[tokio::test(start_paused = true)]
async fn the_second_order_is_handled_after_the_first_has_failed() {
    for (fault, attempts) in [(Fault::Reject, 1), (Fault::Fail, 3), (Fault::Hang, 3)] {
        let before = SUPPLIER.called().len();
        SUPPLIER.inject(fault, before + 1..=before + attempts);
        finish(shop(StrictTokio)).await.unwrap();
        assert_eq!(SUPPLIER.called()[before + attempts..], [1, 2], "{fault:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn it_stops_when_its_caller_leaves_or_runs_out_of_time() {
    assert_stops_with_its_caller(SUPPLIER, async || shop(StrictTokio).await).await;
}
