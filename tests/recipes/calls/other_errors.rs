//! A policy for the errors of another crate.

use mtaio::GiveUp;
use mtaio::error::is_rejected;
use tokio::time::sleep;

use super::{ms, rt};
use crate::support::sweeps::{assert_survives_bad_items, assert_survives_callers};
use crate::support::{Fault, MINUTE, SECOND, Service, finish};

recipe!("examples/recipes/retry_other_errors.rs", download);

const STORAGE: Service = Service("storage");

async fn download(name: &str) -> io::Result<String> {
    match STORAGE.call(name.parse().unwrap_or(0)).await {
        Ok(()) => Ok(name.to_owned()),
        Err(error) if error.is::<GiveUp>() => Err(ErrorKind::NotFound.into()),
        Err(_) => Err(ErrorKind::ConnectionReset.into()),
    }
}

#[tokio::test(start_paused = true)]
async fn an_error_and_a_hang_are_retried() {
    STORAGE.inject(Fault::Fail, 1..=1);
    STORAGE.inject(Fault::Hang, 2..=2);
    finish(main()).await.unwrap();
    assert_eq!(STORAGE.called().len(), 3);
}

#[tokio::test(start_paused = true)]
async fn missing_files_are_not_retried_and_leave_the_breaker_closed() {
    let policy = policy(&rt());
    STORAGE.inject(Fault::Fail, 1..=1);
    STORAGE.inject(Fault::Reject, 2..=51);
    for _ in 0..50 {
        assert_eq!(load(&policy, "a").await.unwrap(), None);
    }
    assert_eq!(load(&policy, "a").await.unwrap().unwrap(), "a");
}

#[tokio::test(start_paused = true)]
async fn each_outage_opens_the_breaker_until_it_ends() {
    let policy = policy(&rt());
    for fault in [Fault::Fail, Fault::Hang] {
        STORAGE.start_incident(fault);
        finish(async {
            while !is_rejected(load(&policy, "a").await.unwrap_err().as_ref()) {
                sleep(ms(100)).await;
            }
        })
        .await;

        STORAGE.recover();
        sleep(MINUTE).await;
        for _ in 0..10 {
            assert_eq!(load(&policy, "a").await.unwrap().unwrap(), "a");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn callers_that_leave_or_hedge_harm_no_others() {
    let policy = policy(&rt());
    assert_survives_callers(STORAGE, SECOND, async |id| load(&policy, &id.to_string()).await).await;
}

#[tokio::test(start_paused = true)]
async fn items_that_always_fail_harm_no_others() {
    let policy = policy(&rt());
    let find = async |id: u32| load(&policy, &id.to_string()).await.ok().flatten().ok_or(());
    assert_survives_bad_items(STORAGE, find).await;
}
