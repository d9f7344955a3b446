//! Reads and writes of a few keys through a `LayeredCache`, in front of a database.

use futures_util::FutureExt;
use futures_util::future::{join, join_all, join3};
use mtaio::cache::{DistributedError, LayeredCache};
use mtaio::limit::ConcurrencyLimiter;
use mtaio::monitor::Registry;
use mtaio::{Runtime, RuntimeExt};

use super::cluster::{self, Cluster, Connection};
use crate::service::Fault;
use crate::truth::Truth;
use crate::world::{Error, World, ms};
use crate::{caller, health};

pub(super) async fn run(w: &World, cluster: Cluster) -> Result<(), Error> {
    let Cluster { connections: [first, second], outages } = cluster;
    let truth = Truth::new(w);
    let first = Instance::start(w, first, &truth)?;
    // Entropy depends on the time, and each instance needs its own writer id.
    w.sleep(ms(1)).await;
    let instances = [first, Instance::start(w, second, &truth)?];

    let registry = Registry::new();
    let watched = instances[0].cache.clone();
    registry.watch("users", move || watched.clone())?;

    let operations = w.number("operations", "10 20");
    let gap = ms(w.number("gap_ms", "200 40 800"));
    let operate = |id| instances[w.pick(("instance", id)) as usize % 2].operate(id).boxed_local();
    let callers = caller::send(w, operations, gap, &operate);
    let work = async {
        let callers = callers.then(|()| cluster::await_replay(w, instances[0].cache.replayed()));
        let (injected, ..) = join3(outages, callers, instances[0].update_hot_key()).await;
        // Without it, the program can end while a removal is pending.
        if let Some(delay) = w.time("final_read", "none 100 11000") {
            w.sleep(delay).await;
            for instance in &instances {
                join_all(all_keys(w).map(|key| instance.read_finally(key))).await;
            }
        }
        injected
    };
    let (injected, ()) = join(work, health::check(w, &registry)).await;

    for instance in &instances {
        w.fields("cache", &instance.cache.stats());
    }
    if w.flag("outlives") {
        w.leaks().keep(instances[0].cache.clone());
    }
    injected
}

fn keys(w: &World) -> u64 {
    w.number("keys", "2 1 5")
}

/// A read of several keys also has the one after the last.
fn all_keys(w: &World) -> impl Iterator<Item = u64> {
    0..=keys(w)
}

struct Instance {
    w: World,
    cache: LayeredCache<u64, u64>,
    origin: Origin,
    truth: Truth,
}

impl Instance {
    fn start(w: &World, connections: Vec<Connection>, truth: &Truth) -> Result<Self, Error> {
        let cache = layered(w, connections)?;
        Ok(Self { w: w.clone(), cache, origin: Origin::new(w, truth)?, truth: truth.clone() })
    }

    async fn operate(&self, id: u64) -> Result<String, Error> {
        let key = self.w.pick(("key", id)) % keys(&self.w);
        let is_write = self.w.pick(("write", id)) % 100 < self.w.number("write_percent", "0 15 40");

        if is_write {
            self.write(key, id).await?;
            return Ok(format!("wrote {key}"));
        }
        Ok(format!("read {key} {:?}", self.read(key, id).await?))
    }

    async fn read(&self, key: u64, id: u64) -> Result<Vec<Option<u64>>, Error> {
        let origin = self.origin.clone();
        let load = move || origin.load(vec![key], id).boxed();
        let load_many = |keys| self.origin.clone().load_many(keys, id).boxed();

        let read = self.truth.begin_read();
        let values = match self.w.choose("read", "load load refresh refresh many remote") {
            "load" => vec![self.cache.get_or_load(&key, load).await?],
            "refresh" => vec![self.cache.get_or_refresh(&key, load).await?],
            "many" => self.cache.get_or_load_many(&[key, key + 1], load_many).await?,
            _ => {
                let value = self.cache.remote().get(&key).await?;
                read.count_get("get", key, value);
                return Ok(vec![value]);
            }
        };

        (key..).zip(&values).for_each(|(key, value)| read.count_load(key, *value, id));
        Ok(values)
    }

    async fn read_finally(&self, key: u64) {
        let read = self.truth.begin_read();
        let result = self.cache.get(&key).await;
        self.w.outcome("final", key, &result);
        if let Ok(value) = result {
            read.count_get("final", key, value);
        }
    }

    /// Rewrites one key so often that its writes overlap with loads, repairs and replays.
    async fn update_hot_key(&self) {
        if self.w.flag("hot_key") {
            for value in 100..120 {
                self.w.sleep(self.w.about(ms(200), ("update", value))).await;
                self.w.outcome("updated", value, &self.insert(0, value).await);
            }
        }
    }

    async fn write(&self, key: u64, id: u64) -> Result<(), Error> {
        let Self { w, cache, truth, .. } = self;
        match w.pick(("kind", id)) % 6 {
            0 if w.flag("clear") => {
                truth.invalidate(all_keys(w));
                Ok(cache.clear().await?)
            }
            1 if w.flag("tags") => {
                truth.invalidate(all_keys(w).filter(|other| tag_of(*other) == tag_of(key)));
                Ok(cache.invalidate_tag(tag_of(key)).await?)
            }
            2 if w.flag("remove_many") => {
                truth.invalidate([key, key + 1]);
                Ok(cache.remove_many(&[key, key + 1]).await?)
            }
            2 | 3 => {
                truth.invalidate([key]);
                Ok(cache.remove(&key).await?)
            }
            _ => Ok(self.insert(key, id).await?),
        }
    }

    async fn insert(&self, key: u64, value: u64) -> Result<(), DistributedError> {
        self.truth.insert(key, value, self.cache.insert(&key, &value)).await
    }
}

fn layered(w: &World, nodes: Vec<Connection>) -> Result<LayeredCache<u64, u64>, Error> {
    let ttl = ms(w.number("ttl", "60000 60000 1500 1500"));
    let mut remote = cluster::builder(w, &nodes).default_ttl(ttl);
    if w.flag("tags") {
        remote = if w.flag("tags_of_key") {
            remote.tags_of_key(|key| [tag_of(*key)])
        } else {
            remote.tags_of(|key, _| [tag_of(*key)])
        };
    }

    let mut builder = LayeredCache::builder(&remote.build(w)?)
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
    truth: Truth,
}

impl Origin {
    fn new(w: &World, truth: &Truth) -> Result<Self, Error> {
        let mut permits = ConcurrencyLimiter::new(w, w.number("permits", "1000 1"))?;
        if let Some(limit) = w.time("max_wait", "none none 400") {
            permits = permits.max_wait(limit)?;
        }
        Ok(Self { w: w.clone(), permits, truth: truth.clone() })
    }

    /// All of the `keys` get the same value.
    async fn load(self, keys: Vec<u64>, id: u64) -> Result<Option<u64>, Fault> {
        let permit = self.permits.acquire().await;
        let _permit =
            permit.inspect_err(|error| self.w.log("rejected", error)).map_err(|_| Fault::Busy)?;

        let began = self.w.now();
        let value = self.w.call("origin", id).await?;
        let is_absent = self.w.flag("absent") && id % 2 == 1;
        let value = (!is_absent).then_some(value);

        keys.into_iter().for_each(|key| self.truth.loaded(key, value, began));
        Ok(value)
    }

    async fn load_many(self, keys: Vec<u64>, id: u64) -> Result<Vec<(u64, u64)>, Fault> {
        self.w.log("load_many", format_args!("{id} {keys:?}"));
        let value = self.load(keys.clone(), id).await?;
        Ok(keys.into_iter().filter_map(|key| Some((key, value?))).collect())
    }
}
