//! An order that is charged, and shipped an hour later unless it is cancelled.

use mtaio::{RuntimeExt, Task};
use mtaio_jobs::{JobState, RunReport};

use super::simulated::{HOUR, call, mtaio_jobs, net, sim, simulate, sleep, store};
use crate::support::{Fault, MINUTE, SECOND, Service};

recipe!(
    "examples/recipes/steps_undo.rs",
    charges_of,
    charge,
    refund_if_charged,
    ship,
    is_in_stock,
    has_shipped
);

const CHARGES: Service = Service("charges");
const REFUNDS: Service = Service("refunds");
const SHIPMENTS: Service = Service("shipments");
const LOOKUPS: Service = Service("lookups");

impl App {
    async fn is_in_stock(&self, _item: &str) -> Result<bool> {
        call(LOOKUPS, 0).await.map(|()| true)
    }

    async fn has_shipped(&self, _reference: &str) -> Result<bool> {
        call(LOOKUPS, 0).await.map(|()| !SHIPMENTS.succeeded().is_empty())
    }

    async fn charges_of(&self, reference: &str) -> Result<Vec<bool>> {
        Ok(CHARGES
            .succeeded()
            .iter()
            .filter(|key| **key == number(reference))
            .map(|_| true)
            .collect())
    }

    async fn charge(&self, _reference: &str, key: String) -> Result<()> {
        call(CHARGES, number(&key)).await
    }

    async fn refund_if_charged(&self, _reference: &str, key: String) -> Result<()> {
        call(REFUNDS, number(&key)).await
    }

    async fn ship(&self, _reference: &str, key: String) -> Result<()> {
        call(SHIPMENTS, number(&key)).await
    }
}

/// The first digits of a UUID.
fn number(key: &str) -> u64 {
    u64::from_str_radix(&key[..8], 16).unwrap()
}

fn start() -> Result<(Jobs<Arc<App>>, Task<RunReport>)> {
    let jobs = jobs(&sim(), store())?;
    let workers = sim().spawn(jobs.workers(1, Arc::new(App)).into_future());
    Ok((jobs, workers))
}

#[test]
fn a_step_that_fails_or_hangs_is_retried_with_its_key_and_no_other_step_is() {
    simulate(async || {
        let (jobs, _workers) = start()?;
        CHARGES.inject(Fault::Hang, 1..=1);
        CHARGES.inject(Fault::Fail, 2..=2);
        LOOKUPS.hang_once();
        SHIPMENTS.inject(Fault::Hang, 1..=2);
        jobs.push(&Order { item: "tea".into() }).await?;
        sleep(HOUR + 10 * MINUTE).await;

        for service in [CHARGES, SHIPMENTS] {
            assert_eq!(service.succeeded().len(), 1, "{}", service.0);
            assert_eq!(service.called(), service.succeeded().repeat(3), "{}", service.0);
        }
        assert!(REFUNDS.called().is_empty());
        Ok(())
    });
}

#[test]
fn an_order_that_is_cancelled_while_its_charge_hangs_is_refunded() {
    simulate(async || {
        let (jobs, _workers) = start()?;
        let orders = jobs.queue::<Order>()?;
        CHARGES.start_incident(Fault::Hang);
        LOOKUPS.hang_once();
        REFUNDS.inject(Fault::Hang, 1..=1);
        for incident in 1..=2 {
            let id = jobs.push(&Order { item: "tea".into() }).await?.id;
            sleep(SECOND).await;
            orders.cancel(&id).await?;
            sleep(5 * MINUTE).await;
            assert_eq!(REFUNDS.succeeded().len(), incident);
            assert_eq!(orders.status(&id).await?.state, JobState::Cancelled);
        }
        Ok(())
    });
}

#[test]
fn a_declined_card_is_not_charged_again() {
    simulate(async || {
        let (jobs, _workers) = start()?;
        CHARGES.start_incident(Fault::Reject);
        let id = jobs.push(&Order { item: "tea".into() }).await?.id;
        sleep(MINUTE).await;
        assert_eq!(jobs.queue::<Order>()?.status(&id).await?.state, JobState::Dead);
        assert_eq!(CHARGES.called().len(), 1);
        Ok(())
    });
}

#[test]
fn the_undo_follows_a_late_charge_unless_that_has_timed_out() {
    simulate(async || {
        let (jobs, _workers) = start()?;
        for (order, delay) in [(1, 30 * SECOND), (2, 5 * MINUTE)] {
            CHARGES.start_incident(Fault::CommitAfter(delay));
            let id = jobs.push(&Order { item: "tea".into() }).await?.id;
            sleep(SECOND).await;
            jobs.queue::<Order>()?.cancel(&id).await?;

            while REFUNDS.succeeded().len() < order {
                sleep(SECOND).await;
            }
            assert_eq!(CHARGES.succeeded().len(), 1, "when order {order} is undone");
        }

        sleep(5 * MINUTE).await;
        assert_eq!(CHARGES.succeeded().len(), 2, "the page has the provider void the reference");
        Ok(())
    });
}

#[test]
fn a_charge_that_a_stall_interrupts_is_found_and_neither_repeated_nor_refunded() {
    simulate(async || {
        let host = net().host("worker");
        let jobs = jobs(&host, store())?;
        let _workers = host.spawn(jobs.workers(1, Arc::new(App)).into_future());

        for order in 1..=2 {
            let call = CHARGES.called().len() + 1;
            CHARGES.inject(Fault::LoseResponse, call..=call);
            let id = jobs.push(&Order { item: "tea".into() }).await?.id;
            sleep(SECOND).await;
            host.stall(5 * MINUTE);
            sleep(HOUR + 10 * MINUTE).await;

            assert_eq!(CHARGES.called().len(), order);
            assert_eq!(SHIPMENTS.called().len(), order);
            assert_eq!(jobs.queue::<Order>()?.status(&id).await?.state, JobState::Succeeded);
        }
        assert!(REFUNDS.called().is_empty());
        Ok(())
    });
}
