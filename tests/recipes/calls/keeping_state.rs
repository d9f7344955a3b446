//! A retry and a periodic task whose closures keep state.

use tokio::time::sleep;

use super::rt;
use crate::support::sweeps::assert_survives_callers;
use crate::support::{Fault, MINUTE, SECOND, Service, finish};

recipe!("examples/recipes/callback_state.rs", get, export_after);

const EU: Service = Service("eu.example");
const US: Service = Service("us.example");
const WAREHOUSE: Service = Service("warehouse");
/// Makes the export panic instead of failing.
const BUG: Service = Service("bug");

async fn get(mirror: &'static str) -> anyhow::Result<String> {
    Service(mirror).call(0).await.map(|()| mirror.to_owned())
}

async fn export_after(id: u64) -> anyhow::Result<u64> {
    BUG.call(id).await.unwrap();
    WAREHOUSE.call(id).await.map(|()| id + 100)
}

#[tokio::test(start_paused = true)]
async fn each_attempt_uses_the_next_mirror() {
    for _ in 0..2 {
        EU.start_incident(Fault::Fail);
        US.start_incident(Fault::Hang);
        assert_eq!(
            finish(tokio::spawn(async { download(&rt()).await })).await.unwrap().unwrap(),
            "asia.example"
        );

        EU.recover();
        assert_eq!(download(&rt()).await.unwrap(), "eu.example");
    }
}

#[tokio::test(start_paused = true)]
async fn each_run_continues_after_the_last_success() {
    WAREHOUSE.inject(Fault::Fail, 2..=3);
    WAREHOUSE.inject(Fault::Hang, 5..=5);
    WAREHOUSE.inject(Fault::Hang, 7..=7);
    BUG.inject(Fault::Fail, 9..=9);
    let tasks = Supervisor::new(&rt(), &CancellationToken::new());
    start_export(rt(), &tasks).unwrap();
    sleep(20 * MINUTE).await;
    tasks.shutdown(MINUTE).await.unwrap();

    let exported = WAREHOUSE.succeeded();
    assert!(exported.len() >= 12, "{exported:?}");
    assert!(exported.iter().zip(0..).all(|(id, run)| *id == 100 * run), "{exported:?}");
}

#[tokio::test(start_paused = true)]
async fn the_shutdown_waits_for_the_running_export() {
    EU.start_incident(Fault::Delay(SECOND));
    WAREHOUSE.start_incident(Fault::Delay(7 * SECOND));
    finish(main()).await.unwrap();
    assert_eq!(WAREHOUSE.succeeded(), [0]);
}

#[tokio::test(start_paused = true)]
async fn callers_that_leave_or_hedge_harm_no_others() {
    assert_survives_callers(EU, SECOND, async |_| download(&rt()).await).await;
}
