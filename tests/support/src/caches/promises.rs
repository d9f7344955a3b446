//! The guide's promises for shared caches, checked with two instances. The tests of each store
//! crate run it on their nodes.

use std::error::Error;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::time::Duration;

use futures_util::future::{LocalBoxFuture, join_all};
use mtaio::cache::{
    CacheNode, DistributedCache, DistributedCacheBuilder, FaultNode, Invalidations, LayeredCache,
    LayeredCacheBuilder, Link, NodeFaults,
};
use mtaio::time::timeout;
use mtaio::{DynRuntime, Runtime, RuntimeExt};

type Result<T = ()> = std::result::Result<T, Box<dyn Error>>;
type Cache = LayeredCache<u32, u32>;
type Shared = DistributedCacheBuilder<u32, u32>;
type Near = LayeredCacheBuilder<u32, u32>;

const MOMENT: Duration = Duration::from_millis(50);
const SECOND: Duration = Duration::from_secs(1);
/// The TTL of values whose expiry a test waits for.
const SHORT: Duration = Duration::from_secs(4);
/// A timeout that even an overloaded machine does not reach.
const PATIENCE: Duration = Duration::from_mins(2);
const HOUR: Duration = Duration::from_hours(1);

/// One instance's connection to the server.
pub struct Client {
    node: Arc<dyn CacheNode>,
    invalidations: Box<dyn Fn() -> Option<Invalidations>>,
}

impl Client {
    pub fn new<N: CacheNode + Clone>(
        node: N,
        invalidations: fn(&N) -> Option<Invalidations>,
    ) -> Self {
        Self { node: Arc::new(node.clone()), invalidations: Box::new(move || invalidations(&node)) }
    }
}

/// Checks all promises. `reports_keys` says whether the server reports which keys have changed.
pub async fn check(rt: &impl Runtime, clients: [Client; 2], reports_keys: bool) {
    let rt = &DynRuntime::new(rt);
    let clients = &clients;
    macro_rules! concurrently {
        ($($promise:ident),+ $(,)?) => {
            join_all([$(Box::pin(async {
                let name = stringify!($promise);
                let setup = Setup { rt, clients, name, reports_keys };
                $promise(&setup).await.unwrap_or_else(|error| panic!("{name}: {error}"));
            }) as LocalBoxFuture<'_, ()>),+]).await
        };
    }
    concurrently!(
        changes_reach_the_other_instance,
        values_and_absences_are_loaded_once,
        a_change_during_a_load_wins,
        an_expired_value_replaces_an_error,
        an_invalidated_value_never_replaces_an_error,
        a_tagged_value_lives_for_its_own_ttl,
        one_instance_refreshes_while_nobody_waits,
        an_expired_value_is_served_while_it_is_reloaded,
        an_outage_is_bridged_by_the_near_cache,
        a_silent_node_is_bypassed,
    );
    // On a `MemoryNode`, a `clear` empties the near caches of all namespaces.
    concurrently!(clear_removes_only_its_own_values);
}

struct Setup<'a> {
    rt: &'a DynRuntime,
    clients: &'a [Client; 2],
    name: &'static str,
    reports_keys: bool,
}

impl Setup<'_> {
    /// Odd keys have a tag of their own.
    fn shared(&self, node: impl CacheNode) -> Shared {
        DistributedCache::<u32, u32>::builder()
            .node("cache-1", node)
            .namespace(self.name)
            .default_ttl(HOUR)
            .node_timeout(PATIENCE)
            .keep_removals(HOUR)
            .tags_of(|key, _| (key % 2 == 1).then(|| key.to_string()))
    }

    fn near(&self, instance: usize, shared: Shared) -> Result<Near> {
        let near =
            LayeredCache::builder(&shared.build(self.rt)?).keep_near_while_unreachable(SECOND);
        Ok(match (self.clients[instance].invalidations)() {
            Some(invalidations) => near.invalidations(invalidations),
            None => near.local_ttl(MOMENT),
        })
    }

    fn node(&self, instance: usize) -> Arc<dyn CacheNode> {
        Arc::clone(&self.clients[instance].node)
    }

    fn instances(&self, ttl: Duration, configure: fn(Near) -> Near) -> Result<[Cache; 2]> {
        let near =
            |instance| self.near(instance, self.shared(self.node(instance)).default_ttl(ttl));
        Ok([configure(near(0)?).build()?, configure(near(1)?).build()?])
    }

    /// Waits for as long as near caches may lag behind a change.
    async fn propagate(&self) -> Result {
        self.rt.sleep(MOMENT).await;
        for client in self.clients {
            client.node.ping().await?;
        }
        Ok(())
    }

    async fn until(&self, what: &str, is_so: impl AsyncFn() -> Result<bool>) -> Result {
        let end = self.rt.now() + PATIENCE;
        while !is_so().await? {
            assert!(self.rt.now() < end, "{}: timed out waiting until {what}", self.name);
            self.rt.sleep(MOMENT).await;
        }
        Ok(())
    }

    /// Caches values with the `SHORT` TTL, and starts over if a stall may have let them expire.
    async fn fill<T>(&self, fill: impl AsyncFn() -> Result<T>) -> Result<T> {
        let end = self.rt.now() + PATIENCE;
        loop {
            let begun = self.rt.now();
            let filled = fill().await?;
            if self.rt.now() < begun + SHORT - MOMENT || self.rt.now() > end {
                return Ok(filled);
            }
            self.rt.sleep(SHORT + MOMENT).await;
        }
    }

    /// Waits until values with the `SHORT` TTL have expired, and the server has noticed.
    async fn expire(&self, cache: &Cache, keys: &[u32]) -> Result {
        self.rt.sleep(SHORT + MOMENT).await;
        assert_eq!(cache.remote().get_many(keys).await?, vec![None; keys.len()]);
        self.propagate().await
    }

    /// Checks that both instances serve the value 1 of key 0 while one of them loads the value 2.
    async fn check_refresh(&self, caches: &[Cache; 2]) -> Result {
        let loads = Arc::new(AtomicU32::new(0));
        let may_finish = Arc::new(AtomicBool::new(false));
        let read = async |cache: &Cache| {
            let rt = self.rt.clone();
            let loads = Arc::clone(&loads);
            let may_finish = Arc::clone(&may_finish);
            let load = || async move {
                loads.fetch_add(1, Ordering::SeqCst);
                while !may_finish.load(Ordering::SeqCst) {
                    rt.sleep(MOMENT).await;
                }
                found(2).await
            };
            Result::Ok(timeout(self.rt, PATIENCE, cache.get_or_refresh(&0, load)).await??)
        };

        for cache in caches.iter().cycle().take(10) {
            assert_eq!(read(cache).await?, Some(1));
            self.propagate().await?;
        }
        self.until("a refresh starts", async || Ok(loads.load(Ordering::SeqCst) > 0)).await?;
        assert_eq!(loads.load(Ordering::SeqCst), 1);

        may_finish.store(true, Ordering::SeqCst);
        for cache in caches {
            self.until("the new value arrives", async || Ok(cache.get(&0).await? == Some(2)))
                .await?;
        }
        Ok(())
    }
}

async fn found(value: u32) -> io::Result<Option<u32>> {
    Ok(Some(value))
}

async fn down() -> io::Result<Option<u32>> {
    Err(io::Error::other("the origin is down"))
}

async fn changes_reach_the_other_instance(setup: &Setup<'_>) -> Result {
    let [a, b] = setup.instances(HOUR, |near| near)?;
    for key in 0..4 {
        a.insert(&key, &1).await?;
        assert_eq!(b.get(&key).await?, Some(1));
    }

    a.insert(&0, &2).await?;
    a.invalidate_tag("1").await?;
    a.remove(&2).await?;
    setup.propagate().await?;
    for cache in [a, b] {
        assert_eq!(cache.get_many(&[0, 1, 2, 3]).await?, [Some(2), None, None, Some(1)]);
    }
    Ok(())
}

async fn values_and_absences_are_loaded_once(setup: &Setup<'_>) -> Result {
    let [a, b] = setup.instances(HOUR, |near| near.absent_ttl(HOUR))?;
    let loads = AtomicU32::new(0);
    let load = async |_: Vec<u32>| {
        loads.fetch_add(1, Ordering::SeqCst);
        io::Result::Ok([(0, 10), (1, 11)])
    };
    for cache in [a, b] {
        for values in join_all((0..3).map(|_| cache.get_or_load_many(&[0, 1, 2], &load))).await {
            assert_eq!(values?, [Some(10), Some(11), None]);
        }
    }
    assert_eq!(loads.load(Ordering::SeqCst), 1);
    Ok(())
}

async fn a_change_during_a_load_wins(setup: &Setup<'_>) -> Result {
    let [a, b] = setup.instances(HOUR, |near| near)?;
    let load = async |keys: Vec<u32>| {
        setup.rt.sleep(MOMENT).await;
        b.insert(&0, &2).await?;
        b.invalidate_tag("1").await?;
        b.remove(&2).await.map(|()| keys.into_iter().map(|key| (key, 1)))
    };
    a.get_or_load_many(&[0, 1, 2], &load).await?;
    for cache in [&a, &b] {
        assert_eq!(cache.get_many(&[0, 1, 2]).await?, [Some(2), None, None]);
    }
    Ok(())
}

async fn an_expired_value_replaces_an_error(setup: &Setup<'_>) -> Result {
    let [a, b] = setup.instances(SHORT, |near| near.stale_on_error(HOUR))?;
    a.remove(&2).await?;
    for key in 0..3 {
        let fill = async || {
            a.get_or_load(&key, || found(7)).await?;
            setup.propagate().await?;
            Ok(b.get(&key).await?)
        };
        assert_eq!(setup.fill(fill).await?, Some(7));
    }

    setup.expire(&a, &[0, 1, 2]).await?;
    for key in 0..3 {
        for cache in [&a, &b, &a, &a] {
            assert_eq!(cache.get_or_load(&key, down).await.ok(), Some(Some(7)), "key {key}");
        }
    }
    Ok(())
}

async fn an_invalidated_value_never_replaces_an_error(setup: &Setup<'_>) -> Result {
    let [a, b] = setup.instances(SHORT, |near| near.stale_on_error(HOUR))?;
    // An instance that gets no reports knows only of its own changes.
    let writer = if setup.reports_keys { &b } else { &a };
    for key in 0..4 {
        a.insert(&key, &7).await?;
    }

    writer.remove(&0).await?;
    writer.invalidate_tag("1").await?;
    setup.expire(&a, &[2, 3]).await?;
    writer.remove(&2).await?;
    writer.invalidate_tag("3").await?;
    setup.propagate().await?;
    for key in 0..4 {
        assert!(a.get_or_load(&key, down).await.is_err(), "key {key}");
    }
    Ok(())
}

async fn a_tagged_value_lives_for_its_own_ttl(setup: &Setup<'_>) -> Result {
    let [a, b] = setup.instances(SHORT / 20, |near| near)?;
    for (key, ttl) in [(1, Some(HOUR)), (3, None)] {
        a.insert(&key, &1).await?;
        a.insert_with_ttl(&key, &2, ttl).await?;
    }
    setup.rt.sleep(SHORT).await;
    assert_eq!(b.get_many(&[1, 3]).await?, [Some(2), Some(2)]);

    b.invalidate_tag("1").await?;
    setup.propagate().await?;
    assert_eq!(a.get_many(&[1, 3]).await?, [None, Some(2)]);
    Ok(())
}

async fn one_instance_refreshes_while_nobody_waits(setup: &Setup<'_>) -> Result {
    let caches = setup.instances(HOUR, |near| near.refresh_ahead(1.0 / 3_600.0))?;
    caches[0].insert(&0, &1).await?;
    setup.rt.sleep(SECOND + MOMENT).await;
    setup.check_refresh(&caches).await
}

async fn an_expired_value_is_served_while_it_is_reloaded(setup: &Setup<'_>) -> Result {
    let caches = setup.instances(HOUR, |near| near.stale_while_revalidate(HOUR))?;
    let fill = async || {
        caches[0].insert_with_ttl(&0, &1, SHORT).await?;
        setup.propagate().await?;
        caches[0].get(&0).await?;
        Ok(caches[1].get(&0).await?)
    };
    assert_eq!(setup.fill(fill).await?, Some(1));
    setup.expire(&caches[0], &[0]).await?;
    setup.check_refresh(&caches).await
}

async fn an_outage_is_bridged_by_the_near_cache(setup: &Setup<'_>) -> Result {
    let [_, b] = setup.instances(HOUR, |near| near)?;
    let node = FaultNode::new(setup.rt, setup.node(0), NodeFaults::new())?;
    let a = setup.near(0, setup.shared(node.clone()))?.keep_near_while_unreachable(HOUR).build()?;
    b.insert(&2, &3).await?;
    setup.propagate().await?;

    node.set_link(Link::Down);
    a.get_or_load(&0, || found(1)).await?;
    assert!(a.remove(&2).await.is_err());
    assert_eq!(a.get(&0).await?, Some(1));

    node.set_link(Link::Up);
    setup.until("the removal is replayed", async || Ok(b.get(&2).await?.is_none())).await
}

async fn a_silent_node_is_bypassed(setup: &Setup<'_>) -> Result {
    let node = FaultNode::new(setup.rt, setup.node(0), NodeFaults::new())?;
    let cache = setup.near(0, setup.shared(node.clone()).node_timeout(SECOND))?.build()?;

    node.set_link(Link::Silent);
    let hurried = async || {
        let loaded = timeout(setup.rt, SECOND / 5, cache.get_or_load(&0, || found(1))).await;
        Ok(matches!(loaded, Ok(Ok(Some(1)))))
    };
    setup.until("the node is bypassed", hurried).await?;

    node.set_link(Link::Up);
    setup.until("the node is used again", async || Ok(cache.insert(&0, &2).await.is_ok())).await
}

async fn clear_removes_only_its_own_values(setup: &Setup<'_>) -> Result {
    let [a, b] = setup.instances(HOUR, |near| near.stale_on_error(HOUR))?;
    let neighbors = [
        setup.shared(setup.node(0)).namespace("neighbor").build(setup.rt)?,
        setup.shared(setup.node(0)).schema(2).build(setup.rt)?,
    ];
    for neighbor in &neighbors {
        neighbor.insert(&0, &9).await?;
    }
    let keys: Vec<u32> = (0..20).collect();
    for key in &keys {
        a.insert_with_ttl(key, &1, if *key < 2 { MOMENT } else { HOUR }).await?;
    }
    setup.rt.sleep(6 * MOMENT).await;

    b.clear().await?;
    setup.propagate().await?;
    assert_eq!(a.get_many(&keys).await?, [None; 20]);
    for key in keys.iter().filter(|_| setup.reports_keys) {
        assert!(a.get_or_load(key, down).await.is_err(), "key {key}");
    }
    for neighbor in &neighbors {
        assert_eq!(neighbor.get(&0).await?, Some(9));
    }
    Ok(())
}
