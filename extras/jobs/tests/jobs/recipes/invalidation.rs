//! The job that invalidates a cache, during an outage of the cache's node.

use std::sync::Arc;
use std::time::Duration;

use anyhow::Result;
use mtaio::cache::{DistributedCache, FaultNode, LayeredCache, Link, MemoryNode, NodeFaults};
use mtaio::time::Backoff;
use mtaio_jobs::{Job, JobKind, JobQueueBuilder, Jobs, MemoryStore};
use mtaio_runtime::RuntimeExt;
use mtaio_sim::Sim;
use mtaio_test::scaled;
use serde::{Deserialize, Serialize};

include!("invalidation_recipe.rs");

const SECOND: Duration = Duration::from_secs(1);
const HOUR: Duration = Duration::from_hours(1);

struct App {
    jobs: Jobs<Arc<Self>>,
    names: LayeredCache<i64, String>,
}

/// An instance whose queue has the default limits, divided by `divisor`.
fn open(
    rt: &Sim,
    store: &MemoryStore,
    node: &FaultNode<Arc<MemoryNode>>,
    divisor: u32,
) -> Result<Arc<App>> {
    let divisor = u64::from(divisor);
    let jobs = Jobs::builder(rt, store.clone())
        .defaults(move |queue| queue.max_jobs(1_000_000 / divisor).max_dead(1_000_000 / divisor));
    let shared = DistributedCache::builder()
        .namespace("mtaio")
        .node("cache", node.clone())
        .default_ttl(HOUR);
    let names =
        LayeredCache::builder(&shared.build(rt)?).local_ttl(Duration::from_mins(1)).build()?;
    Ok(Arc::new(App { jobs: jobs.register(invalidate).build()?, names }))
}

/// The rate and the queue's limits are divided alike, since a million attempts take minutes.
#[test]
fn writes_keep_succeeding_through_a_three_hour_outage() -> Result<()> {
    let divisor = 10_000 / scaled(10) as u32;
    Sim::run(0, async |rt| {
        let server = Arc::new(MemoryNode::new(&rt, 1 << 20)?);
        let node = FaultNode::new(&rt, server, NodeFaults::new())?;
        let app = open(&rt, &MemoryStore::new(), &node, divisor)?;
        let _workers = rt.spawn(app.jobs.workers(8, Arc::clone(&app)).into_future());
        let queue = app.jobs.queue::<Invalidate>()?;

        node.set_link(Link::Down);
        for write in 0..3 * 36_000 / divisor {
            app.jobs.push(&Invalidate { user: (write % 100).into() }).await?;
            rt.sleep(SECOND * divisor / 10).await;
        }
        let counts = queue.counts().await?;
        assert_eq!(counts.dead, 0);
        let backlog = counts.jobs() * u64::from(divisor);
        assert!((37_000..=45_000).contains(&backlog), "expected 70 minutes of jobs: {backlog}");

        node.set_link(Link::Up);
        rt.sleep(20 * SECOND).await;
        assert_eq!(queue.counts().await?.jobs(), 0);
        Ok(())
    })
}

#[test]
fn the_value_is_gone_soon_after_an_outage_in_which_all_instances_restart() -> Result<()> {
    Sim::run(0, async |rt| {
        let store = MemoryStore::new();
        let server = Arc::new(MemoryNode::new(&rt, 1 << 20)?);
        let connect = || FaultNode::new(&rt, Arc::clone(&server), NodeFaults::new());

        // This link stays down, so the first instance can't replay its removal.
        let node = connect()?;
        let app = open(&rt, &store, &node, 1)?;
        let workers = rt.spawn(app.jobs.workers(8, Arc::clone(&app)).into_future());
        app.names.remote().insert(&7, &"ada".to_owned()).await?;
        node.set_link(Link::Down);
        app.jobs.push(&Invalidate { user: 7 }).await?;
        rt.sleep(700 * SECOND).await;
        drop(workers);

        let app = open(&rt, &store, &connect()?, 1)?;
        let _workers = rt.spawn(app.jobs.workers(8, Arc::clone(&app)).into_future());
        rt.sleep(11 * SECOND).await;
        assert_eq!(app.names.get(&7).await?, None);
        Ok(())
    })
}
