//! Services with a cache, a batcher or a debouncer.

use std::sync::Arc;
use std::time::Duration;

use anyhow::Result;
use futures::TryFutureExt;
use futures::future::{BoxFuture, ready};
use mtaio::TtlCache;
use mtaio::batch::{Batcher, Debouncer};
use mtaio::cache::{DistributedCache, FaultNode, LayeredCache, MemoryNode, NodeFaults};

use super::calls::not_found;
use super::service::{EVENT_END, EVENT_START, Fault, Service, TICK};
use crate::support::{MINUTE, SECOND};

type Users = Arc<TtlCache<u32, String>>;
type Load = BoxFuture<'static, Result<()>>;

const HOT_KEYS: u32 = 10;
const STALE_FOR: Duration = Duration::from_hours(1);

fn users(service: &Service) -> Result<Users> {
    let users = TtlCache::builder(1_000).default_ttl(MINUTE).stale_on_error(STALE_FOR);
    let users: Users = Arc::new(users.build(&service.rt)?);
    let watched = Arc::clone(&users);
    service.registry.watch("users", move || watched.stats())?;
    Ok(users)
}

async fn get_or_load(users: Users, id: u32, load: Load) {
    let _ = users.get_or_load(&id, || load.map_ok(|()| String::new())).await;
}

fn read_hot_keys(service: &Service, users: Users, fault: Fault) {
    let load = service.dependency(fault);
    service.every(TICK, move |number| get_or_load(users.clone(), number % HOT_KEYS, load()));
}

pub(super) fn cache(service: &Service, fault: Fault) -> Result<()> {
    read_hot_keys(service, users(service)?, fault);
    Ok(())
}

pub(super) fn cold_cache(service: &Service) -> Result<()> {
    let users = users(service)?;
    read_hot_keys(service, users.clone(), Fault::Slow(2));
    service.at(EVENT_START, move |_| users.clear());
    Ok(())
}

pub(super) fn hit_rate_collapses(service: &Service) -> Result<()> {
    let users = users(service)?;
    let reader = service.clone();
    service.every(TICK, move |number| {
        let id = if reader.is_in_event() { number } else { number % HOT_KEYS };
        get_or_load(users.clone(), id, reader.call(Fault::None))
    });
    Ok(())
}

/// Almost every lookup is a plain `get` that misses.
pub(super) fn gets_with_a_rare_load(service: &Service) -> Result<()> {
    let users = users(service)?;
    let loaded = users.clone();
    let load = service.dependency(Fault::None);
    service.every(25 * MINUTE, move |number| get_or_load(loaded.clone(), number, load()));
    service.every(TICK, move |number| ready(users.get(&number)));
    Ok(())
}

/// The loader returns an error for an unknown id, and only one in fifty is known.
pub(super) fn cached_lookups(service: &Service) -> Result<()> {
    let users = users(service)?;
    let load = service.dependency(Fault::None);
    service.every(TICK, move |id| {
        get_or_load(users.clone(), id, if id % 50 == 0 { load() } else { not_found() })
    });
    Ok(())
}

/// During the event, its node has `faults`, and its origin has `fault`.
pub(super) fn layered(service: &Service, faults: NodeFaults, fault: Fault) -> Result<()> {
    let rt = &service.rt;
    let node = FaultNode::new(rt, MemoryNode::new(rt, 1 << 20)?, NodeFaults::new())?;
    let shared = DistributedCache::<u32, String>::builder().node("cache-1", node.clone());
    let shared = shared.namespace("users").default_ttl(MINUTE).build(rt)?;
    let users =
        LayeredCache::builder(&shared).local_ttl(MINUTE).stale_on_error(STALE_FOR).build()?;
    let watched = users.clone();
    service.registry.watch("users", move || watched.clone())?;

    for (time, faults) in [(EVENT_START, faults), (EVENT_END, NodeFaults::new())] {
        let node = node.clone();
        service.at(time, move |_| node.set_faults(faults).unwrap());
    }
    let load = service.dependency(fault);
    service.every(TICK, move |number| {
        let users = users.clone();
        let load = load().map_ok(|()| Some(String::new()));
        async move { users.get_or_load(&(number % HOT_KEYS), || load).await }
    });
    Ok(())
}

pub(super) fn batcher(service: &Service, fault: Fault) -> Result<()> {
    let query = service.dependency(fault);
    let load = move |ids: Vec<u32>| {
        query().map_ok(|()| Vec::from_iter(ids.into_iter().map(|id| (id, String::new()))))
    };
    let users: Batcher<u32, Option<String>, mtaio::Error> =
        Batcher::builder_keyed(&service.rt, load).timeout(5 * SECOND).build()?;
    let watched = users.clone();
    service.registry.watch("users", move || watched.stats())?;

    service.every(TICK, move |id| {
        let users = users.clone();
        async move { users.call(id).await }
    });
    Ok(())
}

/// Ten documents are each edited every 30 s, and saved after `quiet`, or ten minutes at the latest.
pub(super) fn debouncer(service: &Service, fault: Fault, quiet: Duration) -> Result<()> {
    let save = service.dependency(fault);
    let autosave = Debouncer::builder(&service.rt, quiet, 10 * MINUTE).concurrency(8);
    let autosave: Debouncer<u64, String> = autosave.build(move |_: (u64, String)| save())?;
    let watched = autosave.clone();
    service.registry.watch("autosave", move || watched.stats())?;

    service.every(TICK, move |number| ready(autosave.put((number % 10).into(), String::new())));
    Ok(())
}
