//! Concurrent callers that share one load.

use futures::future::join_all;
use mtaio_tokio::StrictTokio;

use crate::support::{Fault, MINUTE, SECOND, Service, finish};

recipe!("docs/components/caches.md#request-coalescing", load_user);

const DATABASE: Service = Service("database");

async fn load_user(id: u32) -> io::Result<String> {
    let user = _load_user(id).await;
    DATABASE.call(id.into()).await.map_err(io::Error::other)?;
    user
}

#[tokio::test(start_paused = true)]
async fn the_program_shares_a_slow_load() {
    DATABASE.start_incident(Fault::Delay(30 * SECOND));
    finish(main()).await.unwrap();
    assert_eq!(DATABASE.called(), [7]);
}

#[tokio::test(start_paused = true)]
async fn callers_share_an_error_and_it_is_not_cached() {
    let users = Users::new(&StrictTokio).unwrap();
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
async fn waiters_get_a_value_if_a_load_hangs_whether_its_caller_leaves_or_not() {
    let users = Users::new(&StrictTokio).unwrap();
    for (leaves_after, expected_wait) in [(5 * SECOND, 4), (60 * MINUTE, 60)] {
        DATABASE.start_incident(Fault::Hang);
        let caller = users.clone();
        tokio::spawn(tokio::time::timeout(leaves_after, async move { caller.get(7).await }));
        tokio::time::sleep(SECOND).await;
        DATABASE.recover();

        let start = tokio::time::Instant::now();
        assert_eq!(successes_of_100(&users).await, 100);
        assert_eq!(start.elapsed().as_secs(), expected_wait);
        tokio::time::sleep(2 * MINUTE).await;
    }
    assert_eq!(DATABASE.called().len(), 4);
}

async fn successes_of_100(users: &Users) -> usize {
    finish(join_all((0..100).map(|_| users.get(7)))).await.into_iter().flatten().count()
}
