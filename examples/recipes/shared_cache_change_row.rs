// Changes a row that a shared cache holds. It changes the database first, and then removes the key.
// Both steps run in a detached task, so that the key is removed even if the caller is cancelled
// between them.

use std::time::Duration;

use mtaio::cache::{CacheNode, DistributedCache, Invalidations, LayeredCache, MemoryNode};
use mtaio::error::FlattenErr;
use mtaio::{ConfigError, Runtime, RuntimeExt};

type Users = LayeredCache<u32, String>;

fn users(
    rt: &impl Runtime,
    node: impl CacheNode,
    changes: Invalidations,
) -> Result<Users, ConfigError> {
    let shared = DistributedCache::<u32, String>::builder()
        .node("cache-1", node)
        .namespace("users")
        .default_ttl(Duration::from_hours(1))
        .build(rt)?;
    LayeredCache::builder(&shared)
        .invalidations(changes)
        // Can serve outdated values in an outage, so leave it out for permissions.
        .keep_near_while_unreachable(Duration::from_secs(1))
        .build()
}

async fn name(users: &Users, id: u32) -> anyhow::Result<Option<String>> {
    Ok(users.get_or_load(&id, || load_name(id)).await.flatten_err()?)
}

/// Changes the database first, and then removes the key.
async fn rename(rt: &impl Runtime, users: Users, id: u32, name: String) -> anyhow::Result<()> {
    let write = rt.spawn_isolated(async move {
        let saved = save_name(id, name).await; // Even a write that fails may have been applied.
        // Don't `insert` the changed row. An `insert` that has timed out can reach the node after a
        // later `insert`, and overwrite the newer value.
        if let Err(error) = users.remove(&id).await {
            eprintln!("the removal of user {id} will be replayed: {error}");
        }
        saved
    });
    write.detach_on_drop().await? // Removes the key even if the caller is cancelled.
}

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    let rt = mtaio_tokio::Tokio::current()?;
    let node = MemoryNode::new(&rt, 64 << 20)?; // Bytes. Later a `RedisNode`.
    let changes = node.invalidations(10_000)?;
    let users = users(&rt, node, changes)?;

    println!("{:?}", name(&users, 7).await?);
    rename(&rt, users.clone(), 7, "Ada Lovelace".to_owned()).await
}

// Your database, with a timeout for each query. Set a shorter one on the server, such as
// `statement_timeout`, or a write can commit after its key was removed.
async fn load_name(_id: u32) -> anyhow::Result<Option<String>> {
    Ok(Some("Ada".to_owned()))
}
async fn save_name(_id: u32, _name: String) -> anyhow::Result<()> {
    Ok(())
}
