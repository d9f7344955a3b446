//! An order that is charged in one step, and shipped in the next.

use mtaio::RuntimeExt;
use mtaio_jobs::JobState;

use super::simulated::{call, sim, simulate, sleep, store};
use crate::support::{Fault, MINUTE, Service};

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
