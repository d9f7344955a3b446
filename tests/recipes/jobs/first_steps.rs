//! An order that is charged in one step, and shipped in the next.

use std::cell::{Cell, RefCell};
use std::time::SystemTime;

use mtaio::{GiveUp, Runtime, RuntimeExt};
use mtaio_jobs::JobState;

use super::simulated::{HOUR, call, net, sim, simulate, sleep, store};
use crate::support::{Fault, MINUTE, SECOND, Service};

recipe!("docs/jobs/durable_steps.md#a-job-with-steps", charges_of, charge, ship);

const CHARGES: Service = Service("charges");
const SHIPMENTS: Service = Service("shipments");
const ORDER: u64 = 17;
const PAYMENT: u64 = 42;

/// What the provider has recorded.
struct Charge {
    order: u64,
    key: String,
    time: SystemTime,
    payment: Option<u64>,
}

thread_local! {
    static LEDGER: RefCell<Vec<Charge>> = RefCell::default();
    static IS_DECLINED: Cell<bool> = const { Cell::new(false) };
    /// Whether lookups miss the latest charge.
    static LAGS: Cell<bool> = const { Cell::new(false) };
}

async fn charges_of(order: u64) -> Result<Vec<Option<u64>>> {
    let mut charges = payments(order);
    if LAGS.get() {
        charges.pop();
    }
    Ok(charges)
}

fn payments(order: u64) -> Vec<Option<u64>> {
    LEDGER
        .with_borrow(|all| all.iter().filter(|it| it.order == order).map(|it| it.payment).collect())
}

/// Replays a key's outcome for a day. A fault of `CHARGES` loses the reply.
async fn charge(order: u64, key: String) -> Result<u64> {
    let time = sim().wall_clock();
    let payment = LEDGER.with_borrow_mut(|all| {
        if let Some(known) = all.iter().find(|it| it.key == key && time < it.time + 24 * HOUR) {
            return known.payment;
        }
        let payment = (!IS_DECLINED.get()).then_some(PAYMENT);
        all.push(Charge { order, key, time, payment });
        payment
    });
    call(CHARGES, order).await?;
    Ok(payment.ok_or_else(|| GiveUp::new("declined"))?)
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
            queue.push(&(ORDER + stalls as u64)).id(id).await?;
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

#[test]
fn a_dead_job_that_is_retried_after_the_provider_forgot_its_key_charges_once() {
    simulate(async || {
        CHARGES.inject(Fault::Fail, 1..=1);
        let queue = orders().max_attempts(1).build(&sim(), store())?;
        queue.push(&ORDER).id("order").await?;
        assert_eq!(queue.run(1, fulfill).until_empty().await.given_up, 1);

        sleep(48 * HOUR).await;
        queue.retry("order").await?;
        assert_eq!(queue.run(1, fulfill).until_empty().await.succeeded, 1);
        assert_eq!(payments(ORDER), [Some(PAYMENT)]);
        Ok(())
    });
}

#[test]
fn a_retry_after_a_decline_tries_the_card_again() {
    simulate(async || {
        IS_DECLINED.set(true);
        let queue = orders().build(&sim(), store())?;
        queue.push(&ORDER).id("order").await?;
        assert_eq!(queue.run(1, fulfill).until_empty().await.given_up, 1);

        IS_DECLINED.set(false);
        queue.retry("order").await?;
        assert_eq!(queue.run(1, fulfill).until_empty().await.succeeded, 1);
        assert_eq!(payments(ORDER), [None, Some(PAYMENT)]);
        Ok(())
    });
}

#[test]
fn a_lookup_that_lags_behind_a_lost_reply_causes_no_second_charge() {
    simulate(async || {
        LAGS.set(true);
        CHARGES.inject(Fault::Hang, 1..=2);
        let queue = orders().build(&sim(), store())?;
        queue.push(&ORDER).await?;

        assert_eq!(queue.run(1, fulfill).until_empty().await.succeeded, 1);
        assert_eq!(CHARGES.called().len(), 3);
        assert_eq!(payments(ORDER), [Some(PAYMENT)]);
        Ok(())
    });
}
