//! Caches. A cached value is the round in which it was loaded, so a caller can tell if it is stale.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use mtaio::cache::{DistributedCache, FaultNode, LayeredCache, Link, MemoryNode, NodeFaults};
use mtaio::{RuntimeExt, TtlCache};
use mtaio_test::ms;

use super::shared::node_with;
use super::{Outage, ROUND, Service};

/// How many rounds a value is fresh.
const FRESH: u32 = 4;

/// One lookup of a value that comes from the origin.
struct Lookup {
    round: u32,
    is_down: bool,
    has_loaded: AtomicBool,
}

impl Lookup {
    async fn next(service: &Service) -> Self {
        let round = service.round().await;
        Self { round, is_down: service.has(Outage::OriginDown), has_loaded: AtomicBool::new(false) }
    }

    fn load(&self) -> Result<u32, &'static str> {
        self.has_loaded.store(true, Ordering::Relaxed);
        if self.is_down { Err("503") } else { Ok(self.round) }
    }

    /// `is_remote` says that the value came from a shared cache.
    fn count(&self, service: &Service, name: &str, value: u32, is_remote: bool) {
        let has_loaded = self.has_loaded.load(Ordering::Relaxed);
        let is_stale = self.round - value >= FRESH;
        for (metric, has_happened) in [
            ("hits", !has_loaded && !is_stale && !is_remote),
            ("misses", has_loaded || is_stale || is_remote),
            ("stale", is_stale),
            ("loads", (has_loaded && !self.is_down) || is_remote),
            ("load_failures", has_loaded && self.is_down),
        ] {
            service.tally.add(&format!("cache_{metric}_total {name}"), has_happened);
        }
    }
}

pub(super) async fn prices(service: &Service) {
    let Service { rt, tally, .. } = service;
    let cache = TtlCache::<u32, u32>::builder(100).default_ttl(ROUND * FRESH - ms(1_000));
    let cache = Arc::new(cache.stale_on_error(ROUND * 100).build(rt).unwrap());
    service.watch("prices", &cache, |cache| cache.stats());

    loop {
        let lookup = Lookup::next(service).await;
        let value = cache.get_or_load(&0, || async { lookup.load() }).await.unwrap();
        lookup.count(service, "prices", value, false);
        tally.add("cache_insertions_total prices", value == lookup.round);
        tally.add("cache_expirations_total prices", value == lookup.round && value > 1);
        tally.set("cache_entries prices", 1);
        tally.set("cache_weight prices", 1);
    }
}

/// A near cache in front of Redis.
pub(super) async fn users(service: &Service) {
    let Service { rt, tally, .. } = service;
    let node = node_with(service, |builder| builder.track("users:"));
    let shared = DistributedCache::<u32, u32>::builder().node("redis", node.clone());
    let shared = shared.namespace("users").default_ttl(ROUND * FRESH - ms(1_000));
    let cache = LayeredCache::builder(&shared.build(rt).unwrap());
    let cache = cache.invalidations(node.invalidations(20).unwrap()).stale_on_error(ROUND * 100);
    let cache = cache.build().unwrap();
    service.watch("users", &cache, LayeredCache::clone);

    let mut rounds_connected = 0;
    loop {
        let lookup = Lookup::next(service).await;
        let value = cache.get_or_load(&0, async || lookup.load().map(Some)).await;
        let value = value.unwrap().unwrap();

        // The read that opens a connection began before changes were reported, so the next one
        // fetches its value again.
        let is_down = service.has(Outage::RedisDown);
        rounds_connected = if is_down { 0 } else { rounds_connected + 1 };
        let is_remote = rounds_connected == 2;
        lookup.count(service, "users", value, is_remote);

        let is_new = value == lookup.round;
        let is_miss = is_new || is_remote || lookup.round - value >= FRESH;
        tally.add("cache_insertions_total users", (is_new && !is_down) || is_remote);
        tally.add("shared_cache_reads_total users", is_miss);
        tally.add("shared_cache_hits_total users", is_remote);
        tally.add("shared_cache_writes_total users", is_new && !is_down);
        tally.add("shared_cache_quorums_missed_total users", is_down);
        tally.add("near_cache_unkept_total users", is_down && is_new);
        tally.set("cache_node_reachable users redis", !is_down);
        tally.set("cache_entries users", 1);
        tally.set("cache_weight users", 1);
        if is_down {
            tally.set("near_cache_losses_total users", 1);
        }
    }
}

/// Three copies of each value.
pub(super) async fn sessions(service: &Service) {
    let Service { rt, tally, .. } = service;
    let node = || MemoryNode::new(rt, 1 << 20).unwrap();
    let faulty = FaultNode::new(rt, node(), NodeFaults::new()).unwrap();
    let cache = DistributedCache::<u32, u32>::builder()
        .namespace("mtaio")
        .node("a", node())
        .node("b", node());
    let cache = cache.node("c", faulty.clone()).replication(3).build(rt).unwrap();
    service.watch("sessions", &cache, DistributedCache::clone);

    loop {
        let round = service.round().await;
        let is_down = service.has(Outage::CacheNodeDown);
        faulty.set_link(if is_down { Link::Down } else { Link::Up });
        cache.insert(&round, &round).await.unwrap();
        // A read would repair the copy that is still being written.
        rt.sleep(ms(10)).await;
        assert_eq!(cache.get(&round).await.unwrap(), Some(round));
        assert_eq!(cache.get(&0).await.unwrap(), None);

        tally.count("shared_cache_writes_total sessions");
        tally.add("shared_cache_writes_missed_total sessions", is_down);
        tally.add("shared_cache_reads_total sessions", 2);
        tally.count("shared_cache_hits_total sessions");
        tally.set("cache_node_reachable sessions a", 1);
        tally.set("cache_node_reachable sessions b", 1);
        tally.set("cache_node_reachable sessions c", !is_down);
    }
}
