//! A wait for three replicas.

use tokio::time::sleep;

use crate::support::callers::leave;
use crate::support::{SECOND, finish};

recipe!("examples/recipes/event_wait_for.rs");

#[tokio::test(start_paused = true)]
async fn a_count_that_is_skipped_still_ends_the_wait() {
    finish(main()).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn each_outage_times_out_and_each_recovery_is_seen() {
    let rt = Tokio::current().unwrap();
    let replicas = Observable::new(0);
    let mut watch = replicas.watch();
    for count in [3, 4] {
        replicas.set(2);
        let error = finish(wait_for_quorum(&rt, &mut watch)).await.unwrap_err();
        assert_eq!(error.to_string(), "too few replicas");

        let recovery = async {
            sleep(10 * SECOND).await;
            replicas.set(count);
        };
        let (quorum, ()) = futures::join!(wait_for_quorum(&rt, &mut watch), recovery);
        assert_eq!(quorum.unwrap(), count);
        assert_eq!(wait_for_quorum(&rt, &mut watch).await.unwrap(), count);
    }
}

#[tokio::test(start_paused = true)]
async fn the_end_of_the_discovery_is_an_error() {
    let mut watch = Observable::new(2).watch();
    let error = wait_for_quorum(&Tokio::current().unwrap(), &mut watch).await.unwrap_err();
    assert_eq!(error.to_string(), "the discovery has ended");
}

#[tokio::test(start_paused = true)]
async fn a_watch_still_works_after_its_caller_has_left() {
    let rt = Tokio::current().unwrap();
    let replicas = Observable::new(2);
    let mut watch = replicas.watch();
    assert!(leave(wait_for_quorum(&rt, &mut watch)).await.is_none());

    replicas.set(3);
    assert_eq!(wait_for_quorum(&rt, &mut watch).await.unwrap(), 3);
}
