//! The standard policy.

use mtaio::error::{is_rejected, is_timed_out};
use tokio::time::sleep;

use super::{ms, rt, timed};
use crate::support::sweeps::assert_survives_callers;
use crate::support::{Fault, MINUTE, SECOND, Service, finish};

recipe!("docs/components/policies.md#calling-a-service", get);

const SUPPLIER: Service = Service("supplier");

async fn get(_path: &str) -> anyhow::Result<u32> {
    SUPPLIER.call(0).await.map(|()| 42)
}

#[tokio::test(start_paused = true)]
async fn an_error_and_a_hang_are_retried() {
    SUPPLIER.inject(Fault::Fail, 1..=1);
    SUPPLIER.inject(Fault::Hang, 2..=2);
    finish(main()).await.unwrap();
    assert_eq!(SUPPLIER.called().len(), 3);
}

#[tokio::test(start_paused = true)]
async fn a_requested_delay_is_honored() {
    SUPPLIER.inject(Fault::Throttle(5 * SECOND), 1..=1);
    let (result, took) = timed(main()).await;
    result.unwrap();
    assert!(took >= 5 * SECOND, "{took:?}");
}

#[tokio::test(start_paused = true)]
async fn permanent_errors_are_not_retried_and_leave_the_breaker_closed() {
    let policy = policy(&rt());
    SUPPLIER.inject(Fault::Reject, 1..=50);
    for _ in 0..50 {
        assert!(price(&policy).await.unwrap_err().is::<GiveUp>());
    }
    assert_eq!(price(&policy).await.unwrap(), 42);
    assert_eq!(SUPPLIER.called().len(), 51);
}

#[tokio::test(start_paused = true)]
async fn each_outage_opens_the_breaker_until_it_ends() {
    let policy = policy(&rt());
    for fault in [Fault::Fail, Fault::Hang] {
        SUPPLIER.start_incident(fault);
        let (first, took) = timed(price(&policy)).await;
        assert_eq!(is_timed_out(first.unwrap_err().as_ref()), matches!(fault, Fault::Hang));
        assert!(took <= 30 * SECOND, "{took:?}");
        finish(async {
            while !is_rejected(price(&policy).await.unwrap_err().as_ref()) {
                sleep(ms(100)).await;
            }
        })
        .await;

        SUPPLIER.recover();
        sleep(MINUTE).await;
        for _ in 0..10 {
            assert_eq!(price(&policy).await.unwrap(), 42);
        }
    }
}

#[tokio::test(start_paused = true)]
async fn callers_that_leave_or_hedge_harm_no_others() {
    let policy = policy(&rt());
    assert_survives_callers(SUPPLIER, SECOND, async |_| price(&policy).await).await;
}
