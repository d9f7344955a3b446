//! No store shows its pool's URL or the values that it sends. `mistakes` checks real drivers.

use std::future::pending;

use mtaio::cache::{CacheNode, DistributedCache, Json};
use mtaio::lease::{Lease, Once};
use mtaio::time::timeout;
use mtaio_jobs::{Job, JobQueue};
use mtaio_postgres::driver::{Connection, DriverError, Param, Pool};
use mtaio_postgres::{PostgresJobs, PostgresNode};
use mtaio_sim::{Explore, Sim};
use mtaio_test::canary::{CANARY, Search};
use mtaio_test::ms;

#[derive(Clone, Copy, Debug)]
enum Fault {
    WrongPassword,
    FullDisk,
    Hang,
}

/// A pool whose `Debug` shows its password, and each of its connections.
#[derive(Clone, Debug)]
struct Faulty {
    _url: String,
    fault: Fault,
}

impl Pool for Faulty {
    type Connection = Self;

    async fn acquire(&self) -> Result<Self, DriverError> {
        match self.fault {
            Fault::WrongPassword => Err(DriverError::server("28P01", "authentication failed")),
            Fault::FullDisk | Fault::Hang => Ok(self.clone()),
        }
    }

    fn discard(_: Self) {}

    fn max_size(&self) -> usize {
        usize::MAX
    }
}

impl Connection for Faulty {
    async fn query(&mut self, _: &str, _: &[Param<'_>]) -> Result<Option<Vec<u8>>, DriverError> {
        match self.fault {
            Fault::Hang => pending().await,
            _ => Err(DriverError::server("53100", "could not extend file")),
        }
    }
}

/// Uses each store in calls that fail.
async fn use_all(rt: &Sim, search: &Search, pool: Faulty) -> anyhow::Result<()> {
    let texts = search.texts();
    let jobs = PostgresJobs::builder(pool.clone());
    let node = PostgresNode::builder(pool);
    texts.debug(&(&jobs, &node));

    let jobs = jobs.build(rt)?;
    let node = node.build(rt)?;
    let queue = JobQueue::<String>::builder("mails").build(rt, jobs.clone())?;
    let cache = DistributedCache::<u64, String>::builder().namespace("mtaio").codec(Json);
    let cache = cache.node("postgres", node.clone()).build(rt)?;
    let lease = Lease::builder(&node, "leader").build(rt)?;
    let once = Once::builder(&node, "reports").build(rt)?;
    let watched = (queue.clone(), lease.clone());
    search.registry().watch("mails", move || watched.0.stats())?;
    search.registry().watch("leader", move || watched.1.stats())?;

    let value = CANARY.to_owned();
    let push = queue.push(&value).header("authorization", CANARY);
    texts.error(&push.await.expect_err("the push should fail"));
    let insert = node.insert(b"key", value.as_bytes(), None);
    texts.error(&insert.await.expect_err("the write should fail"));
    texts.error(&cache.insert(&0, &value).await.expect_err("the write should fail"));
    texts.error(&lease.try_acquire().await.expect_err("the lease should fail"));
    texts.error(&once.claim(CANARY).await.expect_err("the claim should fail"));
    let workers = queue.run(1, async |_: Job<String>| anyhow::Ok(()));
    let _ = timeout(rt, ms(60_000), workers.into_future()).await;

    texts.debug(&(jobs, node, queue, cache, lease, once));
    Ok(())
}

#[test]
fn no_text_has_the_password_or_a_value() {
    for (fault, cause) in [
        (Fault::WrongPassword, "authentication failed"),
        (Fault::FullDisk, "could not extend file"),
        (Fault::Hang, "calls keep timing out"),
    ] {
        // Workers that are dropped in an outage leave their calls to the store behind.
        let result = Explore::new().allow_leaks().run_seed(0, async |rt: Sim| {
            let search = Search::start(&rt);
            let pool = Faulty { _url: format!("postgres://app:{CANARY}@db/shop"), fault };
            use_all(&rt, &search, pool).await.expect("the settings should be valid");
            search.finish(&[cause, "mtaio::jobs", "mtaio::lease", "can't use its server"]);
        });
        result.unwrap_or_else(|failure| panic!("{fault:?}: {failure}"));
    }
}
