//! An order that is charged in one step, and shipped in the next.

use mtaio::RuntimeExt;
use mtaio_jobs::JobState;

use super::simulated::{call, net, sim, simulate, sleep, store};
use crate::support::{Fault, MINUTE, SECOND, Service};

recipe!("docs/jobs/durable_steps.md#a-job-with-steps", charge, ship);

const CHARGES: Service = Service("charges");
const SHIPMENTS: Service = Service("shipments");
const ORDER: u64 = 17;
const PAYMENT: u64 = 42;

async fn charge(order: u64, _key: String) -> Result<u64> {
    call(CHARGES, order).await.map(|()| PAYMENT)
}

async fn ship(payment: u64, _key: String) -> Result<()> {
    call(SHIPMENTS, payment).await
}

#[test]
fn a_shipment_that_hangs_or_fails_is_retried_without_a_second_charge() {
    simulate(async || {
        SHIPMENTS.inject(Fault::Hang, 1..=1);
        SHIPMENTS.inject(Fault::Fail, 2..=2);
        let queue = orders().build(&sim(), store())?;
        queue.push(&ORDER).id("order").await?;

        let workers = queue.clone();
        let _workers = sim().spawn(async move { workers.run(1, fulfill).await });
        sleep(10 * MINUTE).await;

        assert_eq!(CHARGES.called(), [ORDER]);
        assert_eq!(SHIPMENTS.called(), [PAYMENT; 3]);
        assert_eq!(queue.status("order").await?.state, JobState::Succeeded);
        Ok(())
    });
}

#[test]
fn another_worker_ships_the_order_of_a_stalled_one_without_a_second_charge() {
    simulate(async || {
        SHIPMENTS.start_incident(Fault::CommitAfter(2 * SECOND));
        let host = net().host("stalled");
        let stalled = orders().build(&host, store())?;
        let _stalled = host.spawn(async move { stalled.run(1, fulfill).await });
        let queue = orders().build(&sim(), store())?;

        for (stalls, id) in [(1, "first"), (2, "second")] {
            queue.push(&ORDER).id(id).await?;
            sleep(SECOND).await;
            host.stall(5 * MINUTE);
            queue.run(1, fulfill).until_empty().await.into_result()?;

            sleep(10 * MINUTE).await;
            assert_eq!(queue.status(id).await?.state, JobState::Succeeded);
            assert_eq!(CHARGES.called().len(), stalls);
            assert_eq!(SHIPMENTS.called().len(), 2 * stalls, "the page asks for a key");
        }
        Ok(())
    });
}
