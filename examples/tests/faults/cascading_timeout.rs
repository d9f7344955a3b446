use mtaio::time::{Deadline, timeout};

use crate::support::{Fault, MILLISECOND, Service, call, elapsed, simulate};

example!("cascading_timeout");

const CARRIER: Service = Service("the carrier");
const PRICE: u32 = 9;

async fn request_quote(_rt: &impl Runtime, _carrier: &str) -> io::Result<u32> {
    call(CARRIER, 0_u32).await.map_err(io::Error::other)?;
    Ok(PRICE)
}

/// Returns the price, and the milliseconds that it took.
async fn timed_quote(rt: &impl Runtime) -> (Option<u32>, u128) {
    let start = elapsed();
    let price = quote(rt, "Fast Freight").await.ok();
    (price, (elapsed() - start).as_millis())
}

#[test]
fn each_outage_has_its_own_cascade_and_the_live_price_returns_after_it() {
    simulate(async |rt| {
        let incidents = [
            (Fault::Hang, (Some(FLAT_RATE), 650)),
            (Fault::Delay(300 * MILLISECOND), (Some(PRICE), 550)),
            (Fault::Delay(100 * MILLISECOND), (Some(PRICE), 150)),
            (Fault::Fail, (None, 0)),
        ];
        for (fault, expected) in incidents.repeat(2) {
            CARRIER.start_incident(fault);
            assert_eq!(timed_quote(&rt).await, expected, "{fault:?}");
            CARRIER.recover();
            assert_eq!(timed_quote(&rt).await, (Some(PRICE), 0), "after {fault:?}");
        }
    });
}

#[test]
fn a_caller_that_leaves_ends_the_cascade() {
    simulate(async |rt| {
        CARRIER.inject(Fault::Hang, 1..=2);
        assert!(timeout(&rt, 100 * MILLISECOND, quote(&rt, "Fast Freight")).await.is_err());
        rt.sleep(1_000 * MILLISECOND).await;
        assert_eq!(CARRIER.called().len(), 2);
        assert_eq!(timed_quote(&rt).await, (Some(PRICE), 0));
    });
}

#[test]
fn a_deadline_ends_the_cascade_without_the_fallback() {
    simulate(async |rt| {
        CARRIER.inject(Fault::Hang, 1..=2);
        let deadline = Deadline::after(&rt, 100 * MILLISECOND);
        assert_eq!(deadline.attach(timed_quote(&rt)).await, (None, 100));
        assert_eq!(timed_quote(&rt).await, (Some(PRICE), 0));
    });
}
