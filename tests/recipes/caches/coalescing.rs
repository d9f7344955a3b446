//! Concurrent callers that share one load.

use futures::future::join_all;

use crate::support::callers::{leave, with_deadline};
use crate::support::sweeps::{assert_survives_bad_items, assert_survives_callers};
use crate::support::{Fault, MINUTE, SECOND, Service, finish};

recipe!("examples/recipes/cache_between_tasks.rs", load_user);

const DATABASE: Service = Service("database");

async fn load_user(id: u32) -> anyhow::Result<String> {
    let user = _load_user(id).await;
    DATABASE.call(id.into()).await?;
    user
}

#[tokio::test(start_paused = true)]
async fn the_program_shares_a_slow_load() {
    DATABASE.start_incident(Fault::Delay(3 * SECOND));
    finish(main()).await.unwrap();
    assert_eq!(DATABASE.called(), [7]);
}

#[tokio::test(start_paused = true)]
async fn callers_share_an_error_and_it_is_not_cached() {
    let users = Users::new(&Tokio::current().unwrap()).unwrap();
    for incident in 1..=2 {
        DATABASE.start_incident(Fault::Fail);
        assert_eq!(successes_of_100(&users).await, 0);

        DATABASE.recover();
        assert_eq!(successes_of_100(&users).await, 100);
        assert_eq!(DATABASE.called().len(), 2 * incident);
        tokio::time::sleep(2 * MINUTE).await;
    }
}

#[tokio::test(start_paused = true)]
async fn waiters_get_a_value_if_the_caller_of_a_hung_load_leaves() {
    let users = Users::new(&Tokio::current().unwrap()).unwrap();
    DATABASE.hang_once();
    let (first, others) = futures::join!(leave(users.get(7)), successes_of_100(&users));
    assert!(first.is_none());
    assert_eq!((others, DATABASE.called().len()), (100, 2));
}

#[tokio::test(start_paused = true)]
async fn callers_that_leave_or_hedge_harm_no_others() {
    let users = Users::new(&Tokio::current().unwrap()).unwrap();
    assert_survives_callers(DATABASE, SECOND, async |id| users.get(id).await).await;
}

#[tokio::test(start_paused = true)]
async fn items_that_always_fail_harm_no_others() {
    let users = Users::new(&Tokio::current().unwrap()).unwrap();
    assert_survives_bad_items(DATABASE, async |id| users.get(id).await).await;
}

#[tokio::test(start_paused = true)]
async fn a_query_that_hangs_times_out_and_frees_its_key() {
    let users = Users::new(&Tokio::current().unwrap()).unwrap();
    for id in 1..=2 {
        DATABASE.hang_once();
        let error = finish(users.get(id)).await.unwrap_err();
        assert!(mtaio::error::is_timed_out(error.as_ref()), "{error:#}");

        let users = users.clone();
        leave(tokio::spawn(async move { users.get(id).await })).await.unwrap().unwrap().unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn a_short_deadline_of_the_first_caller_fails_no_others() {
    let users = Users::new(&Tokio::current().unwrap()).unwrap();
    DATABASE.start_incident(Fault::Delay(SECOND));
    let first = with_deadline(SECOND / 2, users.get(7));
    assert_eq!(futures::join!(first, successes_of_100(&users)).1, 100);
}

async fn successes_of_100(users: &Users) -> usize {
    finish(join_all((0..100).map(|_| users.get(7)))).await.into_iter().flatten().count()
}
