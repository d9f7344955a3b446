//! A batcher that looks up users, of which only 0 to 2 exist.

use futures::future::join_all;
use tokio::time::timeout;

use crate::support::callers::{impatient, with_deadline};
use crate::support::sweeps::{assert_batches_while_slow, assert_survives_callers};
use crate::support::{Fault, MINUTE, SECOND, Service, finish};

recipe!("docs/components/batching.md#batching", load_users);

/// Its argument is the number of ids in the query.
const DATABASE: Service = Service("database");

async fn load_users(ids: Vec<u32>) -> anyhow::Result<Vec<(u32, String)>> {
    DATABASE.call(ids.len() as u64).await?;
    _load_users(ids).await
}

#[tokio::test(start_paused = true)]
async fn concurrent_lookups_share_one_query() {
    finish(main()).await.unwrap();
    assert_eq!(DATABASE.called(), [3]);
}

#[tokio::test(start_paused = true)]
async fn an_error_or_a_hang_fails_only_its_own_batch() {
    let users = user_loader(&Tokio::current().unwrap()).unwrap();
    let look_up = || timeout(MINUTE, join_all([1, 2, 1].map(|id| users.call(id))));

    for fault in [Fault::Fail, Fault::Reject, Fault::Hang].repeat(2) {
        DATABASE.start_incident(fault);
        let results = look_up().await.expect("no caller should hang");
        assert!(results.iter().all(Result::is_err), "{fault:?}");

        DATABASE.recover();
        let names = look_up().await.unwrap().into_iter().map(|name| name.unwrap().unwrap());
        assert_eq!(Vec::from_iter(names), ["user 1", "user 2", "user 1"]);
    }
    assert_eq!(DATABASE.called(), [2; 12]);
}

#[tokio::test(start_paused = true)]
async fn a_caller_that_leaves_a_slow_query_does_not_cancel_it() {
    let users = user_loader(&Tokio::current().unwrap()).unwrap();
    DATABASE.start_incident(Fault::Delay(2 * SECOND));

    let (first, second) = tokio::join!(timeout(SECOND, users.call(1)), finish(users.call(2)));
    assert!(first.is_err());
    assert_eq!(second.unwrap().as_deref(), Some("user 2"));
    assert_eq!(DATABASE.called(), [2]);
}

#[tokio::test(start_paused = true)]
async fn one_callers_deadline_does_not_fail_the_batch() {
    let users = user_loader(&Tokio::current().unwrap()).unwrap();
    DATABASE.start_incident(Fault::Delay(2 * SECOND));

    let (_, patient) = tokio::join!(with_deadline(SECOND, users.call(1)), finish(users.call(1)));
    assert_eq!(patient.unwrap().as_deref(), Some("user 1"));
}

#[tokio::test(start_paused = true)]
async fn impatient_callers_are_served_after_each_hang() {
    let users = user_loader(&Tokio::current().unwrap()).unwrap();
    for _incident in 0..2 {
        DATABASE.hang_once();
        impatient(MINUTE, async |_| users.call(1).await).await.assert_served(5 * SECOND..);
    }
}

#[tokio::test(start_paused = true)]
async fn callers_that_leave_hedge_or_overload_harm_no_later_ones() {
    let users = user_loader(&Tokio::current().unwrap()).unwrap();
    assert_survives_callers(DATABASE, 5 * SECOND, async |id| users.call(id).await).await;
}

#[tokio::test(start_paused = true)]
async fn every_lookup_is_served_when_queries_slow_down() {
    let users = user_loader(&Tokio::current().unwrap()).unwrap();
    assert_batches_while_slow(DATABASE, async |id| users.call(id).await).await;
}
