use std::io;

use mtaio::cache::{DistributedCache, Invalidations, LayeredCache, MemoryNode};
use mtaio_threads::{Counter, NEVER, Result, Rt, check, on_threads, race, switch};

fn remote(rt: &Rt, node: MemoryNode) -> Result<DistributedCache<u32, u32>> {
    Ok(DistributedCache::builder()
        .namespace("mtaio")
        .node("only", node)
        .node_timeout(NEVER)
        .build(rt)?)
}

#[test]
fn the_near_cache_never_keeps_a_value_that_was_overwritten() {
    check(async |rt| {
        let node = MemoryNode::new(&rt, 4_000)?;
        let remote = remote(&rt, node.client())?;
        let cache = LayeredCache::builder(&remote).invalidations(node.invalidations(8)?).build()?;
        remote.insert(&1, &0).await?;
        let read = async || cache.get(&1).await.unwrap();

        race!([read().await, read().await], {
            remote.insert(&1, &1).await.unwrap();
            assert_eq!(read().await, Some(1));
        });
        assert_eq!(read().await, Some(1));
        Ok(())
    });
}

#[test]
fn a_load_that_overlaps_a_removal_is_not_cached() {
    check(async |rt| {
        let node = MemoryNode::new(&rt, 4_000)?;
        let remote = remote(&rt, node.client())?;
        let cache = LayeredCache::builder(&remote).invalidations(node.invalidations(8)?).build()?;
        let origin = Counter::default();
        let load = async || {
            let value = origin.get();
            switch();
            Ok::<_, io::Error>(Some(value))
        };

        race!(cache.get_or_load(&1, load).await.unwrap(), {
            origin.increment();
            cache.remove(&1).await.unwrap();
        });
        assert_eq!(cache.get_or_load(&1, load).await?, Some(1));
        Ok(())
    });
}

#[test]
fn an_invalidation_is_counted_once() {
    check(async |rt| {
        let remote = remote(&rt, MemoryNode::new(&rt, 4_000)?)?;
        let (invalidator, invalidations) = Invalidations::channel(8)?;
        let cache = LayeredCache::builder(&remote).invalidations(invalidations).build()?;
        invalidator.lost();

        on_threads([(); 2], async |()| cache.get(&1).await.unwrap());
        assert_eq!((cache.stats().invalidations, cache.stats().losses), (1, 1));
        Ok(())
    });
}
