//! Two instances that share a few keys over cache nodes, some of which have an outage.

pub(super) mod memory;
pub(super) mod redis;

use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::{LocalBoxFuture, join4};
use mtaio::RuntimeExt;
use mtaio::cache::{CacheNode, DistributedCache, Invalidations, LayeredCache};
use mtaio::limit::ConcurrencyLimiter;
use mtaio::monitor::Registry;

use crate::service::Fault;
use crate::world::{Error, World, ms};
use crate::{caller, health};

/// An instance's connection to one server.
struct Connection {
    node: Arc<dyn CacheNode>,
    invalidations: Invalidations,
}

/// Runs the program. `connect` connects the instance with that index to all servers.
async fn run(
    w: &World,
    connect: &dyn Fn(usize) -> Result<Vec<Connection>, Error>,
    outage: LocalBoxFuture<'_, Result<(), Error>>,
) -> Result<(), Error> {
    let first = Instance::start(w, connect(0)?)?;
    // Entropy depends on the time, and each instance needs its own writer id.
    w.sleep(ms(1)).await;
    let instances = [first, Instance::start(w, connect(1)?)?];

    let registry = Registry::new();
    let watched = instances[0].cache.clone();
    registry.watch("users", move || watched.clone())?;

    let operations = w.number("operations", "10 20");
    let gap = ms(w.number("gap_ms", "200 40 800"));
    let operate = |id| instances[w.draw(("instance", id)) as usize % 2].operate(id).boxed_local();
    let callers = caller::send(w, operations, gap, &operate);
    let updates = instances[0].update_hot_key();
    let (injected, ..) = join4(outage, callers, updates, health::check(w, &registry)).await;

    for instance in &instances {
        w.fields("cache", &instance.cache.stats());
    }
    if w.flag("outlives") {
        w.leaks().keep(instances[0].cache.clone());
    }
    injected
}

fn nodes(w: &World) -> usize {
    w.number("nodes", "1 2 3")
}

fn failing_nodes(w: &World) -> usize {
    if w.flag("all_nodes") { usize::MAX } else { 1 }
}

fn down_time(w: &World) -> Duration {
    ms(w.number("down_ms", "2000 10000"))
}

struct Instance {
    w: World,
    cache: LayeredCache<u64, u64>,
    origin: Origin,
}

impl Instance {
    fn start(w: &World, connections: Vec<Connection>) -> Result<Self, Error> {
        Ok(Self { w: w.clone(), cache: layered(w, connections)?, origin: Origin::new(w)? })
    }

    async fn operate(&self, id: u64) -> Result<String, Error> {
        let key = self.w.draw(("key", id)) % self.w.number::<u64>("keys", "2 1 5");
        let is_write = self.w.draw(("write", id)) % 100 < self.w.number("write_percent", "0 15 40");

        if is_write {
            self.write(key, id).await?;
            return Ok(format!("wrote {key}"));
        }
        Ok(format!("read {key} {:?}", self.read(key, id).await?))
    }

    async fn read(&self, key: u64, id: u64) -> Result<Vec<Option<u64>>, Error> {
        let origin = self.origin.clone();
        let load = move || origin.load(id).boxed();
        let load_many = |keys| self.origin.clone().load_many(keys, id).boxed();

        Ok(match self.w.choose("read", "load load refresh refresh many remote") {
            "load" => vec![self.cache.get_or_load(&key, load).await?],
            "refresh" => vec![self.cache.get_or_refresh(&key, load).await?],
            "many" => self.cache.get_or_load_many(&[key, key + 1], load_many).await?,
            _ => vec![self.cache.remote().get(&key).await?],
        })
    }

    /// Rewrites one key so often that its writes overlap with loads, repairs and replays.
    async fn update_hot_key(&self) {
        if self.w.flag("hot_key") {
            for value in 100..120 {
                self.w.sleep(self.w.about(ms(200), ("update", value))).await;
                self.w.outcome("updated", value, &self.cache.insert(&0, &value).await);
            }
        }
    }

    async fn write(&self, key: u64, id: u64) -> Result<(), Error> {
        match self.w.draw(("kind", id)) % 6 {
            0 if self.w.flag("clear") => self.cache.clear().await?,
            1 if self.w.flag("tags") => self.cache.invalidate_tag(tag_of(key)).await?,
            2 | 3 => self.cache.remove(&key).await?,
            _ => self.cache.insert(&key, &id).await?,
        }
        Ok(())
    }
}

fn distributed(w: &World, nodes: &[Connection]) -> Result<DistributedCache<u64, u64>, Error> {
    let mut builder = DistributedCache::<u64, u64>::builder()
        .namespace("users")
        .default_ttl(ms(w.number("ttl", "60000 1500 1500")));
    for (index, Connection { node, .. }) in nodes.iter().enumerate() {
        builder = builder.node(format!("node-{index}"), Arc::clone(node));
    }

    builder = match nodes.len() {
        2 if !w.flag("sharded") => builder.high_availability(),
        3 => builder.replication(3),
        _ => builder,
    };
    if w.flag("tags") {
        builder = builder.tags_of(|key, _| [tag_of(*key)]);
    }
    if let Some(timeout) = w.time("node_timeout", "none 300") {
        builder = builder.node_timeout(timeout);
    }
    if let Some(period) = w.time("keep_removals", "none none 2000") {
        builder = builder.keep_removals(period);
    }
    Ok(builder.build(w)?)
}

fn layered(w: &World, nodes: Vec<Connection>) -> Result<LayeredCache<u64, u64>, Error> {
    let mut builder = LayeredCache::builder(&distributed(w, &nodes)?)
        .local_ttl(ms(w.number("local_ttl", "60000 500")))
        .local_capacity(w.number("local_capacity", "100 100 2"));
    if !w.flag("no_invalidations") {
        for node in nodes {
            builder = builder.invalidations(node.invalidations);
        }
    }

    builder = match w.choose("stale", "never ahead revalidate on_error") {
        "ahead" => builder.refresh_ahead(0.5),
        "revalidate" => builder.stale_while_revalidate(ms(2_000)),
        "on_error" => builder.stale_on_error(ms(5_000)),
        _ => builder,
    };
    builder = match w.choose("unreachable", "bypass keep_near keep_writes") {
        "keep_near" => builder.keep_near_while_unreachable(ms(1_000)),
        "keep_writes" => builder.keep_writes_while_unreachable(ms(5_000)),
        _ => builder,
    };
    Ok(builder.build()?)
}

fn tag_of(key: u64) -> &'static str {
    if key == 0 { "admins" } else { "members" }
}

/// The database behind the cache, and the limiter that protects it.
#[derive(Clone)]
struct Origin {
    w: World,
    permits: ConcurrencyLimiter,
}

impl Origin {
    fn new(w: &World) -> Result<Self, Error> {
        let mut permits = ConcurrencyLimiter::new(w, w.number("permits", "1000 1"))?;
        if let Some(limit) = w.time("max_wait", "none none 400") {
            permits = permits.max_wait(limit)?;
        }
        Ok(Self { w: w.clone(), permits })
    }

    async fn load(self, id: u64) -> Result<Option<u64>, Fault> {
        let permit = self.permits.acquire().await;
        let _permit =
            permit.inspect_err(|error| self.w.log("rejected", error)).map_err(|_| Fault::Busy)?;

        let value = self.w.call("origin", id).await?;
        let is_absent = self.w.flag("absent") && id % 2 == 1;
        Ok((!is_absent).then_some(value))
    }

    async fn load_many(self, keys: Vec<u64>, id: u64) -> Result<Vec<(u64, u64)>, Fault> {
        self.w.log("load_many", format_args!("{id} {keys:?}"));
        let value = self.load(id).await?;
        Ok(keys.into_iter().filter_map(|key| Some((key, value?))).collect())
    }
}
