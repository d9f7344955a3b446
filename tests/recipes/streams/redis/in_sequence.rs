//! The worker that bills each customer's orders in sequence.

#![allow(dead_code, reason = "only a real payment API would read an order's id")]

use super::{Shop, charge};
use crate::jobs::simulated::{Current, Process, mtaio_redis, mtaio_tokio, simulate, sleep};
use crate::support::tenants::{self, Condition, Outcome, TENANTS, Traffic};
use crate::support::{Capacity, Fault, MINUTE, SECOND};

recipe!("examples/recipes/stream_in_sequence.rs", bill);

async fn bill(order: Order) -> anyhow::Result<()> {
    charge(&order.customer, order.cents).await
}

const fn orders_for(seconds: u64) -> Traffic {
    Traffic { per_second: 8, seconds, tenant_of: tenants::in_turn }
}

#[test]
fn a_customer_whose_calls_hang_delays_no_other_and_is_billed_afterwards() {
    simulate(async || {
        let shop = Shop::start("orders")?;
        let worker = Process::start("worker", main());
        let traffic = orders_for(300);
        let Outcome { others, .. } = shop.publish_all(traffic, Condition::OneKeyHangs).await?;
        assert_eq!((others.done, others.overtaken), (2_160, 0));
        assert!(others.longest < 2 * SECOND, "{others:?}");

        TENANTS[0].recover();
        for _ in 0..60 {
            if TENANTS[0].succeeded().len() < 240 {
                sleep(10 * SECOND).await;
            }
        }
        assert_eq!(traffic.outcome().first.missing, 0);
        worker.shut_down().await
    });
}

#[test]
fn a_call_that_hangs_once_is_the_only_one_to_be_overtaken() {
    simulate(async || {
        let shop = Shop::start("orders")?;
        let worker = Process::start("worker", main());
        let Outcome { first, others } =
            shop.publish_all(orders_for(90), Condition::OneCallHangsOnce).await?;
        assert_eq!((first.missing, first.overtaken), (0, 1));
        assert!(others.missing == 0 && others.longest < SECOND, "{others:?}");
        worker.shut_down().await
    });
}

#[test]
fn a_throttle_opens_no_breaker_and_loses_no_order() {
    for (condition, max_wait) in [
        (Condition::OneTenantStaysThrottled(5 * SECOND), SECOND),
        (Condition::EveryoneIsThrottledBriefly(5 * SECOND), 10 * SECOND),
    ] {
        simulate(async || {
            let shop = Shop::start("orders")?;
            let worker = Process::start("worker", main());
            let traffic = orders_for(30);
            let Outcome { others, .. } = shop.publish_all(traffic, condition).await?;
            assert!(others.missing == 0 && others.longest < max_wait, "{condition:?}: {others:?}");

            TENANTS[0].recover();
            sleep(20 * SECOND).await;
            assert_eq!(traffic.outcome().first.missing, 0, "{condition:?}");
            worker.shut_down().await
        });
    }
}

#[test]
fn a_malformed_order_becomes_a_dead_letter_and_a_late_commit_is_billed_again() {
    simulate(async || {
        let shop = Shop::start("orders")?;
        let worker = Process::start("worker", main());
        TENANTS[0].inject(Fault::CommitAfter(MINUTE + 5 * SECOND), 1..=1);
        shop.publish(0, "twelve").await?;
        shop.publish(0, "12").await?;
        sleep(MINUTE + 10 * SECOND).await;
        assert_eq!(shop.dead_letters("billing").await?, 1);
        assert_eq!(TENANTS[0].succeeded(), [12, 12], "that is why `bill` must be idempotent");
        worker.shut_down().await
    });
}

#[test]
fn the_backlog_that_a_drain_does_not_cover_goes_to_the_next_worker() {
    simulate(async || {
        let shop = Shop::start("orders")?;
        TENANTS[0].set_capacity(Capacity { concurrency: 1, latency: SECOND / 5 });
        for cents in 0..100 {
            shop.publish(0, &cents.to_string()).await?;
        }

        let first = Process::start("first", main());
        sleep(SECOND).await;
        first.shut_down().await?;
        assert!(TENANTS[0].succeeded().len() < 50, "the drain should time out");

        let second = Process::start("second", main());
        sleep(30 * SECOND).await;
        assert_eq!(TENANTS[0].succeeded(), Vec::from_iter(0..100));
        second.shut_down().await
    });
}
