//! One time budget for a whole request.

use mtaio::error::is_timed_out;

use super::{ms, rt, timed};
use crate::support::sweeps::assert_survives_callers_up_to;
use crate::support::{Fault, SECOND, Service};

recipe!("docs/components/time.md#timeouts-and-deadlines", look_up);

const SUPPLIER: Service = Service("supplier");

async fn look_up(_item: &str) -> anyhow::Result<u32> {
    SUPPLIER.call(0).await.map(|()| 4)
}

#[tokio::test(start_paused = true)]
async fn a_call_that_hangs_takes_only_the_budget() {
    SUPPLIER.start_incident(Fault::Hang);
    let (result, took) = timed(main()).await;
    result.unwrap();
    assert_eq!(took, 2 * BUDGET);
}

#[tokio::test(start_paused = true)]
async fn the_steps_share_the_budget() {
    for _ in 0..2 {
        SUPPLIER.start_incident(Fault::Delay(ms(60)));
        let (result, took) = timed(total(&rt())).await;
        assert!(is_timed_out(result.unwrap_err().as_ref()));
        assert_eq!(took, BUDGET);

        SUPPLIER.start_incident(Fault::Delay(ms(40)));
        assert_eq!(total(&rt()).await.unwrap(), 8);
    }
}

#[tokio::test(start_paused = true)]
async fn the_fallback_arrives_by_the_deadline() {
    for (fault, expected) in
        [(Fault::Hang, BUDGET), (Fault::Fail, ms(0)), (Fault::Delay(ms(500)), BUDGET)]
    {
        SUPPLIER.start_incident(fault);
        assert_eq!(timed(price(&rt())).await, (LIST_PRICE, expected));

        SUPPLIER.recover();
        assert_eq!(price(&rt()).await, 4);
    }
}

#[tokio::test(start_paused = true)]
async fn callers_that_leave_or_hedge_harm_no_others() {
    assert_survives_callers_up_to(ms(40), SUPPLIER, SECOND, async |_| total(&rt()).await).await;
}
