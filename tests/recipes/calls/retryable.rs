//! An error enum that implements `Retryable`.

use mtaio::policy::PolicyError;
use mtaio::{GiveUp, RetryAfter};
use tokio::time::sleep;

use super::{ms, rt, timed};
use crate::support::sweeps::{assert_survives_bad_items, assert_survives_callers};
use crate::support::{Fault, MINUTE, SECOND, Service, finish};

recipe!("examples/recipes/retry_own_errors.rs", fetch_price);

const SUPPLIER: Service = Service("supplier");

async fn fetch_price(item: &str) -> Result<u32, ApiError> {
    let Err(error) = SUPPLIER.call(item.parse().unwrap_or(0)).await else { return Ok(4) };
    Err(match error.downcast_ref().and_then(RetryAfter::retry_after) {
        Some(delay) => ApiError::Throttled(delay),
        None if error.is::<GiveUp>() => ApiError::NotFound,
        None => ApiError::Unavailable,
    })
}

#[tokio::test(start_paused = true)]
async fn only_some_variants_are_retried() {
    for (fault, expected) in [(Fault::Reject, 1), (Fault::Fail, 3), (Fault::Throttle(SECOND), 3)] {
        let before = SUPPLIER.called().len();
        SUPPLIER.start_incident(fault);
        finish(main()).await.unwrap_err();
        assert_eq!(SUPPLIER.called().len() - before, expected, "{fault:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn it_retries_after_a_requested_delay_and_after_a_hang() {
    SUPPLIER.inject(Fault::Throttle(5 * SECOND), 1..=1);
    SUPPLIER.inject(Fault::Hang, 2..=2);
    let (result, took) = timed(main()).await;
    result.unwrap();
    assert!(took >= 15 * SECOND, "{took:?}");
}

#[tokio::test(start_paused = true)]
async fn only_outages_open_the_breaker() {
    let policy = policy(&rt());
    for fault in [Fault::Fail, Fault::Reject, Fault::Throttle(ms(10)), Fault::Fail] {
        SUPPLIER.start_incident(fault);
        let mut has_opened = false;
        for _ in 0..200 {
            let error = finish(policy.run(|_| fetch_price("tea"))).await.unwrap_err();
            has_opened |= matches!(error, PolicyError::Open(_));
        }
        assert_eq!(has_opened, matches!(fault, Fault::Fail), "{fault:?}");

        SUPPLIER.recover();
        sleep(MINUTE).await;
        assert_eq!(policy.run(|_| fetch_price("tea")).await.unwrap(), 4);
    }
}

#[tokio::test(start_paused = true)]
async fn callers_that_leave_or_hedge_harm_no_others() {
    let policy = policy(&rt());
    assert_survives_callers(SUPPLIER, SECOND, async |id| {
        policy.run(async |_| fetch_price(&id.to_string()).await).await
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn items_that_always_fail_harm_no_others() {
    let policy = policy(&rt());
    assert_survives_bad_items(SUPPLIER, async |id| {
        policy.run(async |_| fetch_price(&id.to_string()).await).await
    })
    .await;
}
