//! A key whose load keeps failing.

use mtaio_tokio::StrictTokio;
use tokio::time::sleep;

use crate::support::sweeps::{assert_survives_bad_items, assert_survives_callers};
use crate::support::{Fault, MINUTE, SECOND, Service, finish};

recipe!("examples/recipes/cache_errors.rs", fetch_profile);

const ORIGIN: Service = Service("origin");

async fn fetch_profile(id: u32) -> anyhow::Result<String> {
    ORIGIN.call(id.into()).await?;
    _fetch_profile(id).await
}

#[tokio::test(start_paused = true)]
async fn the_program_loads_a_failing_key_once() {
    finish(main()).await.unwrap();
    assert_eq!(ORIGIN.called(), [13, 7]);
}

#[tokio::test(start_paused = true)]
async fn a_key_that_fails_or_hangs_is_reloaded_rarely_until_it_recovers() {
    let profiles = profiles(&StrictTokio).unwrap();
    for fault in [Fault::Fail, Fault::Hang, Fault::Reject, Fault::Hang] {
        let before = ORIGIN.called().len();
        ORIGIN.start_incident(fault);
        // Ten requests per second for a minute, whose callers leave after a second.
        for _ in 0..600 {
            let profiles = profiles.clone();
            tokio::spawn(tokio::time::timeout(SECOND, async move { profile(&profiles, 7).await }));
            sleep(SECOND / 10).await;
        }
        let loads = ORIGIN.called().len() - before;
        assert!((8..=12).contains(&loads), "{fault:?}: expected a load every 5 to 7 s: {loads}");

        ORIGIN.recover();
        sleep(7 * SECOND).await;
        assert_eq!(finish(profile(&profiles, 7)).await.unwrap(), "user 7");
        sleep(10 * MINUTE).await;
    }
}

#[tokio::test(start_paused = true)]
async fn callers_that_leave_or_hedge_harm_no_others() {
    let profiles = profiles(&StrictTokio).unwrap();
    assert_survives_callers(ORIGIN, 7 * SECOND, async |id| profile(&profiles, id).await).await;
}

#[tokio::test(start_paused = true)]
async fn items_that_always_fail_harm_no_others() {
    let profiles = profiles(&StrictTokio).unwrap();
    // The page's own stand-in fails for 13.
    let get = async |id| profile(&profiles, if id == 13 { 999 } else { id }).await;
    assert_survives_bad_items(ORIGIN, get).await;
}
