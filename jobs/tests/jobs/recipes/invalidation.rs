//! The job that invalidates a cache, during an outage of the cache's node.

use std::sync::Arc;
use std::time::Duration;

use anyhow::Result;
use mtaio::cache::{DistributedCache, FaultNode, LayeredCache, Link, MemoryNode, NodeFaults};
use mtaio::time::Backoff;
use mtaio_jobs::{Job, JobExt, JobKind, JobQueueBuilder, Jobs, MemoryStore};
use mtaio_runtime::RuntimeExt;
use mtaio_sim::Sim;
use mtaio_test::scaled;
use serde::{Deserialize, Serialize};

include!("invalidation_recipe.rs");

const SECOND: Duration = Duration::from_secs(1);
const HOUR: Duration = Duration::from_secs(3_600);

struct App {
    jobs: Jobs<Arc<Self>>,
    names: LayeredCache<i64, String>,
}

/// An instance whose queue has the default limits, divided by `divisor`.
fn open(rt: &Sim, node: &FaultNode<MemoryNode>, divisor: u32) -> Result<Arc<App>> {
    let divisor = u64::from(divisor);
    let jobs = Jobs::builder(rt, MemoryStore::new())
        .defaults(move |queue| queue.max_jobs(1_000_000 / divisor).max_dead(1_000_000 / divisor));
    let shared = DistributedCache::builder()
        .namespace("mtaio")
        .node("cache", node.clone())
        .default_ttl(HOUR);
    let names =
        LayeredCache::builder(&shared.build(rt)?).local_ttl(Duration::from_secs(60)).build()?;
    Ok(Arc::new(App { jobs: jobs.register(invalidate).build()?, names }))
}

fn node(rt: &Sim) -> Result<FaultNode<MemoryNode>> {
    Ok(FaultNode::new(rt, MemoryNode::new(rt, 1 << 20)?, NodeFaults::new())?)
}

/// The rate and the queue's limits are divided alike, since a million attempts take minutes.
#[test]
fn writes_keep_succeeding_through_a_three_hour_outage() -> Result<()> {
    let divisor = 1_000 / scaled(10) as u32;
    Sim::run(0, async |rt| {
        let node = node(&rt)?;
        let app = open(&rt, &node, divisor)?;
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
        assert!((41_000..44_000).contains(&backlog), "expected 70 minutes of jobs: {backlog}");

        node.set_link(Link::Up);
        rt.sleep(610 * SECOND).await;
        assert_eq!(queue.counts().await?.jobs(), 0);
        Ok(())
    })
}

#[test]
fn the_value_is_gone_soon_after_an_outage_although_the_next_attempt_is_not_due() -> Result<()> {
    Sim::run(0, async |rt| {
        let node = node(&rt)?;
        let app = open(&rt, &node, 1)?;
        let reader = open(&rt, &node, 1)?;
        let _workers = rt.spawn(app.jobs.workers(8, Arc::clone(&app)).into_future());
        reader.names.remote().insert(&7, &"ada".to_owned()).await?;

        node.set_link(Link::Down);
        app.jobs.push(&Invalidate { user: 7 }).await?;
        rt.sleep(700 * SECOND).await;
        node.set_link(Link::Up);

        rt.sleep(5 * SECOND).await;
        assert_eq!(reader.names.get(&7).await?, None);
        assert_eq!(app.jobs.queue::<Invalidate>()?.counts().await?.delayed, 1);
        Ok(())
    })
}
