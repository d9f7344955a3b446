//! A payment that must be recorded even if its caller leaves.

use mtaio::time::Deadline;
use tokio::time::sleep;

use crate::support::sweeps::{
    assert_survives_bad_items, assert_survives_callers, assert_survives_late_commits,
};
use crate::support::{Fault, MINUTE, SECOND, Service, finish};

recipe!("examples/recipes/shutdown_disconnect.rs", charge, record);

const PROVIDER: Service = Service("provider");
const DATABASE: Service = Service("database");

async fn charge(order: u64) -> anyhow::Result<()> {
    PROVIDER.call(order).await
}

async fn record(order: u64) -> anyhow::Result<()> {
    DATABASE.call(order).await
}

#[tokio::test(start_paused = true)]
async fn a_charge_is_recorded_whenever_its_caller_leaves() {
    PROVIDER.start_incident(Fault::Delay(2 * SECOND));
    DATABASE.start_incident(Fault::Delay(2 * SECOND));
    let rt = Tokio::current().unwrap();
    for (order, patience) in [(1, SECOND), (2, 3 * SECOND)] {
        tokio::time::timeout(patience, pay(&rt, order)).await.unwrap_err();
        sleep(MINUTE).await;
    }
    assert_eq!(DATABASE.succeeded(), [1, 2]);
}

#[tokio::test(start_paused = true)]
async fn a_charge_is_recorded_after_its_callers_deadline() {
    PROVIDER.start_incident(Fault::Delay(2 * SECOND));
    let rt = Tokio::current().unwrap();
    Deadline::after(&rt, SECOND).run(&rt, pay(&rt, 1)).await.unwrap_err();
    sleep(MINUTE).await;
    assert_eq!(DATABASE.succeeded(), [1]);
}

#[tokio::test(start_paused = true)]
async fn a_caller_that_stays_gets_each_failure() {
    for service in [PROVIDER, DATABASE] {
        for fault in [Fault::Hang, Fault::Fail] {
            service.start_incident(fault);
            finish(main()).await.unwrap_err();
            service.recover();
            finish(main()).await.unwrap();
        }
    }
    assert_eq!(DATABASE.succeeded().len(), 4);
}

#[tokio::test(start_paused = true)]
async fn callers_that_leave_and_orders_that_always_fail_harm_no_other() {
    let rt = Tokio::current().unwrap();
    assert_survives_bad_items(PROVIDER, async |id| pay(&rt, id.into()).await).await;
    assert_survives_callers(PROVIDER, Duration::ZERO, async |id| pay(&rt, id.into()).await).await;
    assert_eq!(DATABASE.succeeded(), PROVIDER.succeeded());
}

#[tokio::test(start_paused = true)]
async fn a_late_charge_is_recorded_unless_it_has_timed_out() {
    let rt = Tokio::current().unwrap();
    let is_recorded = async |order: u32| DATABASE.succeeded().contains(&order.into());
    assert_survives_late_commits(PROVIDER, async |id| pay(&rt, id.into()).await, is_recorded).await;

    PROVIDER.start_incident(Fault::CommitAfter(LIMIT + SECOND));
    finish(pay(&rt, 7)).await.unwrap_err();
    sleep(MINUTE).await;
    assert!(PROVIDER.succeeded().contains(&7) && !is_recorded(7).await, "the page warns of this");
}
