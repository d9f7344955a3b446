use futures_util::FutureExt;
use mtaio::cache::{DistributedCache, MemoryNode};
use mtaio_threads::{NEVER, Result, Rt, check, on_threads, race};

/// A cache that stores each key on all of its nodes.
fn cache(rt: &Rt, nodes: usize) -> Result<DistributedCache<u32, u32>> {
    let mut builder = DistributedCache::builder()
        .namespace("mtaio")
        .replication(nodes)
        .node_timeout(NEVER)
        .tags_of(|_, _| ["tag"]);
    for node in 0..nodes {
        builder = builder.node(node.to_string(), MemoryNode::new(rt, 4_000)?);
    }
    Ok(builder.build(rt)?)
}

#[test]
fn a_read_never_undoes_a_concurrent_write() {
    check(async |rt| {
        let cache = cache(&rt, 3)?;
        cache.insert(&1, &0).await?;

        race!(cache.get(&1).await.unwrap(), cache.insert(&1, &1).await.unwrap());
        assert_eq!(cache.get(&1).await?, Some(1));
        Ok(())
    });
}

#[test]
fn a_removed_value_does_not_come_back() {
    check(async |rt| {
        let cache = cache(&rt, 2)?;
        cache.insert(&1, &0).await?;

        race!(cache.get(&1).await.unwrap(), cache.remove(&1).await.unwrap());
        assert_eq!(cache.get(&1).await?, None);
        Ok(())
    });
}

#[test]
fn one_tag_invalidation_covers_values_that_were_written_concurrently() {
    check(async |rt| {
        let cache = cache(&rt, 1)?;

        on_threads([1, 2], async |key| cache.insert(&key, &key).await.unwrap());
        assert_eq!(cache.get_many(&[1, 2]).await?, [Some(1), Some(2)]);

        cache.invalidate_tag("tag").await?;
        assert_eq!(cache.get_many(&[1, 2]).await?, [None, None]);
        Ok(())
    });
}

#[test]
fn writers_that_queue_for_a_node_all_finish_even_if_one_is_cancelled() {
    check(async |rt| {
        let node = MemoryNode::new(&rt, 4_000)?;
        let builder = DistributedCache::<u32, u32>::builder().namespace("mtaio").node("only", node);
        let cache = builder.node_calls(1).node_timeout(NEVER).build(&rt)?;

        race!(
            on_threads([1, 2], async |key| cache.insert(&key, &key).await.unwrap()),
            cache.insert(&3, &3).now_or_never(),
        );
        cache.settled().await;
        assert_eq!(cache.get_many(&[1, 2]).await?, [Some(1), Some(2)]);
        Ok(())
    });
}
