//! Two instances of a service share two cache nodes. Each instance also has an in-process near
//! cache, which drops a value as soon as the other instance changes it.
//!
//! The nodes are in memory. The `layered_redis` example of `mtaio-redis` uses Redis instead.
//!
//! ```text
//! cargo run --example layered_cache -- --runtime smol
//! ```

mod common;

use std::io;
use std::time::Duration;

use mtaio::Runtime;
use mtaio::cache::{DistributedCache, LayeredCache, MemoryNode};
use mtaio::error::FlattenErr;

type Users = LayeredCache<u32, String>;

fn connect(rt: &impl Runtime, nodes: &[MemoryNode; 2]) -> anyhow::Result<Users> {
    let [first, second] = nodes.each_ref().map(MemoryNode::client);
    let shared = DistributedCache::builder()
        .node("cache-1", first.clone())
        .node("cache-2", second.clone())
        .high_availability() // Either node may be down.
        .namespace("users")
        .default_ttl(Duration::from_secs(3_600))
        .build(rt)?;

    let users = LayeredCache::builder(&shared)
        .local_ttl(Duration::from_secs(60))
        .invalidations(first.invalidations(1_000)?)
        .invalidations(second.invalidations(1_000)?)
        // While both nodes are down, the database gets one query per key per second.
        .keep_near_while_unreachable(Duration::from_secs(1))
        .build()?;
    Ok(users)
}

async fn query_database(id: u32) -> io::Result<Option<String>> {
    println!("querying the database for user {id}");
    Ok((id == 7).then(|| "Ada Byron".to_owned()))
}

async fn show_user(instance: &str, users: &Users, id: u32) -> anyhow::Result<()> {
    let name = users.get_or_load(&id, move || query_database(id)).await.flatten_err()?;
    println!("instance {instance} reads user {id}: {}", name.as_deref().unwrap_or("not found"));
    Ok(())
}

async fn run(rt: impl Runtime) -> anyhow::Result<()> {
    let nodes = [MemoryNode::new(&rt, 64 << 20)?, MemoryNode::new(&rt, 64 << 20)?];
    let a = connect(&rt, &nodes)?;
    let b = connect(&rt, &nodes)?;

    show_user("A", &a, 7).await?; // From the database.
    show_user("B", &b, 7).await?; // From a node.
    show_user("B", &b, 7).await?; // From the near cache.
    println!("near cache hits on instance B: {}", b.stats().local.hits);

    println!("\ninstance A renames user 7, which invalidates B's copy");
    a.insert(&7, &"Ada Lovelace".to_owned()).await?;
    show_user("B", &b, 7).await?;

    println!("\na missing user is cached too");
    show_user("A", &a, 404).await?;
    show_user("B", &b, 404).await
}

fn main() -> anyhow::Result<()> {
    common::block_on(run)
}
