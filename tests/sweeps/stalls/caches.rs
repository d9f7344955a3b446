//! Values that are outdated after a stall.

use std::sync::Arc;
use std::time::Duration;

use mtaio::cache::{DistributedCache, LayeredCache, TtlCacheBuilder};
use mtaio::{Instant, Runtime, RuntimeExt, TtlCache};
use mtaio_sim::net::Host;
use mtaio_test::ms;

use super::calls::{call, start_server};
use super::{World, node, outcomes};
use crate::support::{MINUTE, SECOND};

/// Its value is the time at which the load started.
type Builder = TtlCacheBuilder<(), Instant>;

#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Read {
    Fresh,
    /// The value is older than the TTL.
    Outdated,
    Error,
}

async fn load(api: Host) -> anyhow::Result<Instant> {
    let started = api.now();
    call(&api, "origin").await?;
    Ok(started)
}

fn classify<E>(api: &Host, result: Result<Instant, E>) -> Read {
    match result {
        Ok(started) if api.now() - started < MINUTE => Read::Fresh,
        Ok(_) => Read::Outdated,
        Err(_) => Read::Error,
    }
}

/// Freezes the process during a refresh, and reads the value `delay` after the freeze.
fn read_after_a_refresh(delay: Duration, set: impl Fn(Builder, Host) -> Builder) -> Vec<Read> {
    outcomes(async |world| {
        start_server(&world, "origin");
        let World { rt, api, .. } = world;
        let builder = TtlCache::builder(1).default_ttl(MINUTE).refresh_ahead(0.8);
        let cache = Arc::new(set(builder, api.clone()).build(&api).unwrap());
        let read = async || {
            let host = api.clone();
            classify(&api, cache.get_or_refresh(&(), move || load(host)).await)
        };
        assert_eq!(read().await, Read::Fresh);
        rt.sleep(50 * SECOND).await;
        assert_eq!(read().await, Read::Fresh);
        rt.sleep(ms(50)).await;

        api.stall(10 * MINUTE);
        rt.sleep(10 * MINUTE + delay).await;
        read().await
    })
}

#[test]
fn a_value_that_was_loaded_before_a_stall_gets_a_full_ttl_unless_its_refresh_times_out() {
    assert_eq!(read_after_a_refresh(59 * SECOND, |cache, _| cache), [Read::Fresh, Read::Outdated]);
}

#[test]
fn a_refresh_can_time_out_instead_and_its_error_is_cached() {
    let set = |cache: Builder, _| cache.finish_loads_within(5 * SECOND).error_ttl(10 * SECOND);
    assert_eq!(read_after_a_refresh(SECOND, set), [Read::Outdated, Read::Error]);
}

#[test]
fn a_ttl_from_the_start_of_the_load_keeps_values_fresh() {
    let set = |cache: Builder, api: Host| {
        let cache = cache.finish_loads_within(5 * SECOND);
        cache.ttl_of(move |(), started| Some(MINUTE.saturating_sub(api.now() - *started)))
    };
    assert_eq!(read_after_a_refresh(SECOND, set), [Read::Fresh]);
}

#[test]
fn get_or_load_leaves_no_load_in_flight_between_requests() {
    let reads = outcomes(async |world| {
        start_server(&world, "origin");
        let World { rt, api, .. } = world;
        let cache = TtlCache::builder(1).default_ttl(MINUTE).refresh_ahead(0.8);
        let cache = cache.build(&api).unwrap();
        let read = async || classify(&api, cache.get_or_load(&(), || load(api.clone())).await);
        read().await;
        rt.sleep(50 * SECOND).await;
        read().await;
        rt.sleep(ms(50)).await;

        api.stall(10 * MINUTE);
        rt.sleep(10 * MINUTE + SECOND).await;
        read().await
    });
    assert_eq!(reads, [Read::Fresh]);
}

/// Returns whether a request that arrives during a stall of 30 s reads a value that was removed.
fn reads_a_removed_value(local_ttl: Duration) -> Vec<bool> {
    outcomes(async |World { rt, net, api, .. }| {
        let [stalled, other] = [&api, &net.host("other")].map(|host| {
            let node = node().track("users:").connect(host).unwrap();
            let changes = node.invalidations(1_000).unwrap();
            let shared = DistributedCache::builder().node("redis", node).namespace("users");
            let cache = LayeredCache::<u32, String>::builder(&shared.build(host).unwrap());
            cache.invalidations(changes).local_ttl(local_ttl).build().unwrap()
        });
        let read = move |name: &'static str| {
            let users = stalled.clone();
            async move {
                let load = async || anyhow::Ok(Some(name.to_owned()));
                users.get_or_load(&7, load).await.unwrap().unwrap()
            }
        };
        for _ in 0..2 {
            rt.sleep(SECOND).await;
            read("Ada").await;
        }

        api.stall(30 * SECOND);
        other.remove(&7).await.unwrap();
        api.spawn(read("Bea")).await.unwrap() == "Ada"
    })
}

#[test]
fn a_read_can_overtake_an_invalidation_until_the_local_ttl_has_passed() {
    assert!(reads_a_removed_value(MINUTE).contains(&true));
    assert_eq!(reads_a_removed_value(10 * SECOND), [false]);
}
