//! The guide's recipe for a cache invalidation that survives the writer's crash.

use std::process::Command;
use std::{env, io, thread};

use mtaio::cache::{CacheNode, DistributedCache, FaultNode, NodeFaults};
use mtaio::error::FlattenErr;
use mtaio_postgres::{PostgresNode, Schema};
use mtaio_tokio::Tokio;

use super::{PATIENCE, Setup, store, until};
use crate::process::Process;
use crate::server::sqlx_pool;

include!("../../../../../examples/recipes/jobs_invalidate_cache.rs");

const URL: &str = "MTAIO_TEST_WRITER_URL";
const SCHEMA: &str = "MTAIO_TEST_WRITER_SCHEMA";
const HOUR: Duration = Duration::from_hours(1);

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn the_job_removes_the_value_if_the_writer_is_killed_after_its_commit() -> Result<()> {
    let setup = Setup::new();
    setup.sql("create table mtaio.users as select 7::bigint as id, 'ada' as name");
    let url = setup.server.url();
    let start = || instance(&url, &setup.schema, node(&url, &setup.schema)?);
    assert_eq!(name(&*start()?).await?, "ada");

    // The second change shows that the first one's job doesn't deduplicate it.
    for (old, new) in [("ada", "ada+"), ("ada+", "ada++")] {
        let mut command = Command::new(env::current_exe()?);
        command.args(["--exact", "jobs::invalidation::writer", "--nocapture"]);
        let writer = Process::spawn(command.env(URL, &url).env(SCHEMA, setup.schema.name()));
        let has_committed = async || setup.sql("select name from mtaio.users") == new;
        until(&setup.rt, "the writer has committed", has_committed).await;
        writer.kill();
        assert_eq!(name(&*start()?).await?, old, "the writer's removal should be lost");

        let worker = start()?;
        worker.jobs.workers(1, Arc::clone(&worker)).until_empty().await.into_result()?;
        assert_eq!(name(&*start()?).await?, new);
    }
    Ok(())
}

/// Changes the row, and then hangs in its `remove`. Does nothing in a normal test run.
#[tokio::test]
async fn writer() -> Result<()> {
    let Ok(url) = env::var(URL) else { return Ok(()) };
    thread::spawn(|| {
        io::stdin().lines().count();
        std::process::exit(1);
    });

    let schema = Schema::new(&env::var(SCHEMA)?)?;
    let faults = NodeFaults::new().lost_requests(1.0);
    let silent = FaultNode::new(&Tokio::current()?, node(&url, &schema)?, faults)?;
    let app = instance(&url, &schema, silent)?;
    let old: String = sqlx::query_scalar("select name from users").fetch_one(&app.pool).await?;
    rename(&app, 7, &format!("{old}+")).await
}

fn node(url: &str, schema: &Schema) -> Result<PostgresNode> {
    let node = PostgresNode::builder(sqlx_pool(url, 1)).schema(schema.clone());
    Ok(node.timeout(PATIENCE).build(&Tokio::current()?)?)
}

/// An instance with an empty near cache.
fn instance(url: &str, schema: &Schema, node: impl CacheNode) -> Result<Arc<App>> {
    let rt = Tokio::current()?;
    let pool = sqlx_pool(&format!("{url}?options=-csearch_path%3D{}", schema.name()), 1);
    let jobs = Jobs::builder(&rt, store(&rt, schema, sqlx_pool(url, 2))).register(invalidate);

    let shared =
        DistributedCache::builder().namespace("mtaio").node("cache", node).default_ttl(HOUR);
    let names = LayeredCache::builder(&shared.node_timeout(PATIENCE).build(&rt)?)
        .local_ttl(Duration::from_mins(1))
        .build()?;
    Ok(Arc::new(App { jobs: jobs.build()?, pool, names }))
}

/// Reads the user's name through the cache.
async fn name(app: &App) -> Result<String> {
    let select = || sqlx::query_scalar("select name from users").fetch_optional(&app.pool);
    let name = app.names.get_or_load(&7, select).await.flatten_err()?;
    Ok(name.expect("the user should exist"))
}
