//! An application's own error enum, behind a cache and a policy.

use futures::future::join_all;
use mtaio::GiveUp;
use tokio::time::sleep;

use super::rt;
use crate::support::sweeps::{assert_survives_bad_items, assert_survives_callers};
use crate::support::{Fault, MINUTE, SECOND, Service, finish};

recipe!("examples/recipes/error_enum.rs", query);

const DATABASE: Service = Service("database");

async fn query(id: u64) -> Result<u32, AppError> {
    // Let concurrent callers join the load.
    sleep(SECOND).await;
    match DATABASE.call(id).await {
        Ok(()) => Ok(4),
        Err(error) if error.is::<GiveUp>() => Err(AppError::NotFound),
        Err(error) => Err(AppError::Internal(error.to_string())),
    }
}

#[tokio::test(start_paused = true)]
async fn a_missing_row_is_queried_once() {
    DATABASE.start_incident(Fault::Reject);
    finish(main()).await.unwrap();
    assert_eq!(DATABASE.called(), [7]);
}

#[tokio::test(start_paused = true)]
async fn every_caller_of_a_load_gets_its_variant() {
    let cache = TtlCache::new(&rt(), 100).unwrap();
    let policy = policy(&rt());
    for (id, fault, expected) in [
        (1, Fault::Reject, AppError::NotFound),
        (2, Fault::Hang, AppError::TimedOut),
        (3, Fault::Fail, AppError::Internal("database is down".to_owned())),
    ] {
        DATABASE.start_incident(fault);
        let results = finish(join_all((0..3).map(|_| price(&cache, &policy, id)))).await;
        assert_eq!(results, vec![Err(expected); 3]);

        DATABASE.recover();
        sleep(MINUTE).await;
        assert_eq!(price(&cache, &policy, id).await, Ok(4));
    }
}

#[tokio::test(start_paused = true)]
async fn an_open_breaker_is_busy() {
    let cache = TtlCache::new(&rt(), 100).unwrap();
    let policy = policy(&rt());
    for id in 1..=2 {
        DATABASE.start_incident(Fault::Fail);
        finish(async {
            while price(&cache, &policy, id).await != Err(AppError::Busy) {
                sleep(SECOND).await;
            }
        })
        .await;

        DATABASE.recover();
        sleep(MINUTE).await;
        assert_eq!(price(&cache, &policy, id).await, Ok(4));
    }
}

#[tokio::test(start_paused = true)]
async fn callers_that_leave_or_hedge_harm_no_others() {
    let cache = TtlCache::new(&rt(), 100).unwrap();
    let policy = policy(&rt());
    assert_survives_callers(DATABASE, 5 * SECOND, async |id| {
        price(&cache, &policy, id.into()).await
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn items_that_always_fail_harm_no_others() {
    let cache = TtlCache::new(&rt(), 100).unwrap();
    let policy = policy(&rt());
    assert_survives_bad_items(DATABASE, async |id| price(&cache, &policy, id.into()).await).await;
}
