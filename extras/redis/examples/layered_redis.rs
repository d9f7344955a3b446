//! Two instances of a service share a cache on Redis or Valkey. Each also has an in-process near
//! cache, which the server invalidates when the other instance writes.
//!
//! ```text
//! cargo run -p mtaio-redis --example layered_redis -- --redis redis://127.0.0.1:6379
//! ```
//!
//! Repeat `--redis` for more servers. `--runtime` is `tokio`, `smol` or `sim`. Without a URL, and
//! always in the simulator, a node in memory stands in for the servers.

#[cfg(test)]
#[path = "../../../examples/tests/output/mod.rs"]
mod output;

#[cfg(not(test))]
use std::env::args_os;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Result, bail, ensure};
use lexopt::{Arg, Parser, ValueExt};
use mtaio::cache::{CacheNode, DistributedCache, Invalidations, LayeredCache, MemoryNode};
use mtaio::error::FlattenErr;
use mtaio::executor::Drain;
use mtaio::time::timeout;
use mtaio::{Ambient, DynNetwork, TaskExecutor};
use mtaio_redis::{Endpoint, RedisNode};
use mtaio_sim::Sim;
use mtaio_sim::net::Net;
use parking_lot::Mutex;

#[cfg(test)]
use self::output::args_os;

const QUERY_TIMEOUT: Duration = Duration::from_secs(5);

/// The only row of the database.
static USER_7: Mutex<&str> = Mutex::new("Ada Byron");

/// The changes that a server reports, and a connection to it.
type Connection = (Invalidations, Arc<dyn CacheNode>);

fn connect_to_redis(rt: &DynNetwork, server: &Endpoint) -> Result<Connection> {
    let node = RedisNode::builder(server.clone()).track("").connect(rt)?;
    Ok((node.invalidations(10_000)?, Arc::new(node)))
}

fn connect_in_memory(server: &MemoryNode) -> Result<Connection> {
    let node = server.client();
    Ok((node.invalidations(10_000)?, Arc::new(node)))
}

struct Instance {
    rt: DynNetwork,
    name: &'static str,
    nodes: Vec<Arc<dyn CacheNode>>,
    users: LayeredCache<u32, String>,
    writes: TaskExecutor,
}

impl Instance {
    fn new(rt: &DynNetwork, name: &'static str, connections: Vec<Connection>) -> Result<Self> {
        let (invalidations, nodes): (Vec<_>, Vec<_>) = connections.into_iter().unzip();
        let mut shared = DistributedCache::builder().namespace("layered-example");
        for (number, node) in nodes.iter().enumerate() {
            shared = shared.node(format!("cache-{number}"), Arc::clone(node));
        }

        let mut users = LayeredCache::builder(&shared.build(rt)?)
            .local_ttl(Duration::from_mins(1))
            .keep_near_while_unreachable(Duration::from_secs(1));
        for changes in invalidations {
            users = users.invalidations(changes);
        }

        let writes = TaskExecutor::new(rt);
        Ok(Self { rt: rt.clone(), name, nodes, users: users.build()?, writes })
    }

    /// Waits for invalidations that are still in flight. Only the demo needs this.
    async fn catch_up(&self) -> Result<()> {
        for node in &self.nodes {
            node.ping().await?;
        }
        Ok(())
    }

    async fn show_user(&self, id: u32) -> Result<()> {
        // Callers share a load, so one that hangs would block them all.
        let load = async || timeout(&self.rt, QUERY_TIMEOUT, query_database(id)).await?;
        let name = self.users.get_or_load(&id, load).await.flatten_err()?;
        let name = name.as_deref().unwrap_or("not found");
        println!("instance {} reads user {id}: {name}", self.name);
        Ok(())
    }

    /// Changes the database, and then removes the key. With `insert`, two racing renames could
    /// leave the older name in the cache.
    async fn rename_user(&self, id: u32, name: &'static str) -> Result<()> {
        let rt = self.rt.clone();
        let users = self.users.clone();
        let write = async move {
            let updated = timeout(&rt, QUERY_TIMEOUT, update_database(id, name)).await;
            users.remove(&id).await?; // An update that failed may still have been committed.
            updated?
        };

        // A task removes the key even if the caller leaves or runs out of time. Nobody reads its
        // result then, so it logs its own error.
        let logged = async move {
            write.await.inspect_err(|error| eprintln!("renaming user {id}: {error:#}"))
        };
        let task = self.writes.spawn(Ambient::current().without_deadline().attach(logged));
        task.detach_on_drop().await?
    }

    /// Waits for renames, and then for the removals that a node has missed, since only this process
    /// can replay them.
    async fn shutdown(self) -> Result<()> {
        // Each write has its own timeouts.
        let writes = self.writes.shutdown(Drain::complete()).await;
        timeout(&self.rt, Duration::from_secs(10), self.users.replayed()).await??;
        Ok(writes.into_result()?)
    }
}

/// Stands in for a `SELECT`.
async fn query_database(id: u32) -> Result<Option<String>> {
    println!("querying the database for user {id}");
    Ok((id == 7).then(|| USER_7.lock().to_string()))
}

/// Stands in for an `UPDATE`. Set the database's statement timeout below `QUERY_TIMEOUT`, so that a
/// slow update doesn't commit after its key was removed.
async fn update_database(id: u32, name: &'static str) -> Result<()> {
    ensure!(id == 7, "user {id} was not found");
    *USER_7.lock() = name;
    Ok(())
}

async fn run(rt: DynNetwork, servers: &[Endpoint]) -> Result<()> {
    let memory = MemoryNode::new(&rt, 64 << 20)?;
    let connect = || match servers {
        [] => connect_in_memory(&memory).map(|connection| vec![connection]),
        _ => servers.iter().map(|server| connect_to_redis(&rt, server)).collect(),
    };
    let a = Instance::new(&rt, "A", connect()?)?;
    let b = Instance::new(&rt, "B", connect()?)?;
    a.users.remove(&7).await?; // An earlier run may have cached it.

    a.catch_up().await?;
    a.show_user(7).await?; // From the database.
    b.catch_up().await?;
    b.show_user(7).await?; // From a server.
    b.show_user(7).await?; // From the near cache.
    println!("near cache hits on instance B: {}", b.users.stats().local.hits);

    println!("\ninstance A renames user 7, which invalidates B's copy");
    a.rename_user(7, "Ada Lovelace").await?;
    b.catch_up().await?;
    b.show_user(7).await?;

    a.users.remove(&7).await?;
    a.shutdown().await.and(b.shutdown().await)
}

fn main() -> Result<()> {
    let mut runtime = String::from("tokio");
    let mut servers = Vec::new();
    let mut parser = Parser::from_iter(args_os());
    while let Some(arg) = parser.next()? {
        match arg {
            Arg::Long("runtime") => runtime = parser.value()?.string()?,
            Arg::Long("redis") => servers.push(parser.value()?.string()?.parse()?),
            other => bail!(other.unexpected()),
        }
    }

    match runtime.as_str() {
        "tokio" => mtaio_tokio::block_on(|rt| run(DynNetwork::new(&rt), &servers))?,
        "smol" => mtaio_smol::block_on(|rt| run(DynNetwork::new(&rt), &servers))?,
        "sim" => Sim::try_run(0, |rt| run(DynNetwork::new(&Net::new(&rt).host("app")), &[]))?,
        other => bail!("unknown runtime `{other}`, expected tokio, smol or sim"),
    }
}
