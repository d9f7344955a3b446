//! The former paths of `mtaio::lease`, which are wrappers around it.

#![expect(deprecated, reason = "they have to keep working")]

use std::time::Duration;

use mtaio::{CancellationToken, Runtime, RuntimeExt};
use mtaio_redis::lease::{Lease, Once};
use mtaio_sim::Sim;
use mtaio_test::ms;

use super::limit_client::{Client, Condition};

const TTL: Duration = Duration::from_secs(5);
const TIMEOUT: Duration = ms(200);

#[test]
fn the_wrappers_share_keys_and_settings_with_mtaio_lease() {
    Sim::run(0, |rt| async move {
        let client = Client::new(&rt);
        let builder = Lease::builder(&client, "work").ttl(TTL).timeout(TIMEOUT);
        let new_builder = mtaio::lease::Lease::builder(&client.leases(), "work").ttl(TTL);
        assert_eq!(format!("{builder:?}"), format!("{new_builder:?}"));
        let old = builder.build(&rt).unwrap();
        let new = new_builder.build(&rt).unwrap();
        assert_eq!(format!("{old:?}"), format!("{new:?}"));

        let held = old.acquire().await.unwrap();
        assert!(new.try_acquire().await.unwrap().is_none());
        held.release().await;
        let held = new.acquire().await.unwrap();
        assert!(old.try_acquire().await.unwrap().is_none());
        let fence = held.fence();
        held.release().await;
        assert!(old.run(async |fence| fence).await.unwrap() > fence);

        let stop = CancellationToken::new();
        let mut lead = old.leading(&stop, async |_| Err("led"));
        assert_eq!(lead().await, Err("led"));
        assert_eq!(old.stats().taken, 3);

        let once = Once::builder(&client, "reports").ttl(TTL).timeout(TIMEOUT).build(&rt).unwrap();
        let new_once = mtaio::lease::Once::builder(&client.leases(), "reports").build(&rt).unwrap();
        assert!(once.claim("monday").await.unwrap().is_some());
        assert!(new_once.claim("monday").await.unwrap().is_none());
        rt.sleep(TTL * 2).await;
        assert!(new_once.claim("monday").await.unwrap().is_some(), "the claim should expire");

        client.set(Condition::Silent);
        let start = rt.now();
        old.try_acquire().await.unwrap_err();
        assert_eq!(rt.now() - start, TIMEOUT);
    });
}
