//! The plain worker.

use super::{Shop, charge};
use crate::jobs::simulated::{Current, Process, mtaio_redis, mtaio_tokio, simulate, sleep};
use crate::support::tenants::{self, Condition, Outcome, TENANTS, Traffic};
use crate::support::{Fault, MINUTE, SECOND};

recipe!("docs/components/brokers.md#a-worker", bill);

async fn bill(order: Entry) -> anyhow::Result<()> {
    let Ok(cents) = order.parse("cents") else { return _bill(order).await };
    charge(order.text("customer")?, cents).await
}

#[test]
fn every_order_is_billed_after_a_hang_or_a_throttle() {
    for (condition, max_wait) in [
        (Condition::OneCallHangsOnce, SECOND),
        (Condition::OneTenantStaysThrottled(5 * SECOND), SECOND),
        (Condition::EveryoneIsThrottledBriefly(5 * SECOND), 10 * SECOND),
        // Only ten orders hang. Sixteen would occupy all calls, as the page says.
        (Condition::OneKeyHangs, SECOND),
    ] {
        simulate(async || {
            let shop = Shop::start("orders")?;
            let worker = Process::start("worker", main());
            let traffic = Traffic { per_second: 4, seconds: 35, tenant_of: tenants::in_turn };
            let Outcome { others, .. } = shop.publish_all(traffic, condition).await?;
            assert!(others.missing == 0 && others.longest < max_wait, "{condition:?}: {others:?}");

            TENANTS[0].recover();
            sleep(MINUTE + 5 * SECOND).await;
            assert_eq!(traffic.outcome().first.missing, 0, "{condition:?}");
            worker.shut_down().await
        });
    }
}

#[test]
fn a_malformed_order_becomes_a_dead_letter() {
    simulate(async || {
        let shop = Shop::start("orders")?;
        let worker = Process::start("worker", main());
        shop.publish(0, "twelve").await?;
        shop.publish(0, "12").await?;
        sleep(SECOND).await;
        assert_eq!((shop.dead_letters("billing").await?, TENANTS[0].succeeded()), (1, vec![12]));
        worker.shut_down().await
    });
}

#[test]
fn another_worker_bills_the_order_that_a_crash_or_a_shutdown_interrupts() {
    simulate(async || {
        let shop = Shop::start("orders")?;
        TENANTS[0].inject(Fault::Hang, 1..=2);
        shop.publish(0, "12").await?;

        let first = Process::start("first", main());
        sleep(SECOND).await;
        first.crash();
        let second = Process::start("second", main());
        sleep(35 * SECOND).await;
        second.shut_down().await?;

        let third = Process::start("third", main());
        sleep(2 * SECOND).await;
        assert_eq!((TENANTS[0].called().len(), TENANTS[0].succeeded()), (3, vec![12]));
        third.shut_down().await
    });
}

#[test]
fn every_order_is_billed_although_the_worker_stalls_for_longer_than_its_lease() {
    simulate(async || {
        let shop = Shop::start("orders")?;
        let worker = Process::start("worker", main());
        TENANTS[0].start_incident(Fault::Delay(2 * SECOND));
        for cents in [12, 13] {
            shop.publish(0, &cents.to_string()).await?;
            sleep(SECOND).await;
            worker.stall(MINUTE);
            sleep(2 * MINUTE).await;
            assert!(TENANTS[0].succeeded().contains(&cents));
        }
        assert_eq!(shop.dead_letters("billing").await?, 0);
        worker.shut_down().await
    });
}
