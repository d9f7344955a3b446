// Removes all values of a tenant with one write. A tag names a group of values. Prefer it to
// `clear`, which scans the whole server, including other applications' keys.

use mtaio::cache::{DistributedCache, LayeredCache, MemoryNode};
use mtaio::{ConfigError, Runtime};
use mtaio_tokio::Tokio;

/// The cache of one instance. Its keys look like `acme/ada`.
fn instance(rt: &impl Runtime, node: MemoryNode) -> Result<LayeredCache<String, u32>, ConfigError> {
    let invalidations = node.invalidations(10_000)?;
    let shared = DistributedCache::<String, u32>::builder()
        .namespace("ages")
        .node("cache-1", node)
        // Unlike `tags_of`, this also tags a cached `None`. Each tag is a key on the nodes, and
        // stays there longer than its values. So tag by tenant or table, not by request or session.
        // Even a lookup of a missing key stores its tags, so check that a tenant exists first.
        .tags_of_key(|key| key.split_once('/').map(|(tenant, _)| tenant.to_owned()))
        .build(rt)?;
    LayeredCache::builder(&shared).invalidations(invalidations).build()
}

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    let rt = Tokio::current()?;
    let node = MemoryNode::new(&rt, 64 << 20)?;
    let one = instance(&rt, node.client())?;
    let two = instance(&rt, node.client())?;

    let ada = "acme/ada".to_owned();
    one.insert(&ada, &36).await?;
    assert_eq!(two.get(&ada).await?, Some(36)); // From the node, and now also in the near cache.
    one.invalidate_tag("acme").await?;
    assert_eq!(two.get(&ada).await?, None);
    Ok(())
}
