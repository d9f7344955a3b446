//! Restarts, failovers, privileges, and what the tables cost over time.

use std::collections::BTreeSet;
use std::sync::Arc;

use mtaio::{RuntimeExt, Task};
use mtaio_jobs::{Job, JobExt, JobQueue};
use mtaio_postgres::PostgresJobs;
use mtaio_tokio::Tokio;
use parking_lot::Mutex;

use super::{PATIENCE, Setup, build_store, builder, ms, run_all, soak, store, until};
use crate::server::{Server, deadpool, listener, sqlx_pool, unique_schema};

/// Workers that run throughout a test.
struct Workers {
    done: Arc<Mutex<BTreeSet<u32>>>,
    _task: Task<()>,
}

impl Workers {
    fn start(rt: &Tokio, queue: &JobQueue<u32>) -> Self {
        let done = Arc::<Mutex<BTreeSet<u32>>>::default();
        let (queue, record) = (queue.clone(), Arc::clone(&done));
        let task = rt.spawn(async move {
            let run = queue.run(2, async |job: Job<u32>| {
                record.lock().insert(*job);
                anyhow::Ok(())
            });
            drop(run.await);
        });
        Self { done, _task: task }
    }

    async fn finish(&self, rt: &Tokio, jobs: usize) {
        until(rt, "the jobs have run", async || self.done.lock().len() == jobs).await;
    }
}

/// Runs a job, and leaves 20 more in a paused group. The last push has only just been confirmed.
async fn prepare(rt: &Tokio, queue: &JobQueue<u32>) -> anyhow::Result<Workers> {
    let workers = Workers::start(rt, queue);
    queue.push(&0).await?;
    workers.finish(rt, 1).await;
    queue.group("later").pause().await?;
    for value in 1..=20 {
        queue.push(&value).group("later").await?;
    }
    Ok(workers)
}

async fn resume(rt: &Tokio, queue: &JobQueue<u32>, workers: Workers) -> anyhow::Result<()> {
    let group = queue.group("later");
    until(rt, "the store is back", async || group.counts().await.is_ok()).await;
    until(rt, "the group is resumed", async || group.resume().await.is_ok()).await;
    workers.finish(rt, 21).await;
    Ok(())
}

/// A second queue, for a store that differs in whether it listens.
fn second_queue(rt: &Tokio, store: PostgresJobs) -> anyhow::Result<JobQueue<u32>> {
    Ok(JobQueue::builder("second").lease(PATIENCE).build(rt, store)?)
}

async fn until_wakeup_is_requested(setup: &Setup<'_>, server: &Server) {
    let last_value = setup.qualify("select last_value from mtaio.job_wakeup");
    server.sql(&setup.qualify("select setval('mtaio.job_wakeup', 2)"));
    until(&setup.rt, "a listener asks for a wakeup", async || server.sql(&last_value) == "0").await;
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn workers_resume_after_a_crash_and_no_confirmed_push_is_lost() -> anyhow::Result<()> {
    let server = Server::start();
    // Commits that don't wait for the disk would stay in memory for this long.
    server.sql("alter system set wal_writer_delay = '10s'");
    server.sql("alter system set synchronous_commit = off");
    server.sql("select pg_reload_conf()");
    let setup = Setup::on(&server);
    let store = store(&setup.rt, &setup.schema, sqlx_pool(&server.url(), 2));
    let queue = builder().build(&setup.rt, store)?;
    let polled = second_queue(&setup.rt, setup.store.clone())?;
    let pollers = prepare(&setup.rt, &polled).await?;
    let workers = prepare(&setup.rt, &queue).await?;
    server.kill();
    setup.rt.sleep(ms(200)).await;
    server.restart();
    assert_eq!(setup.rows("jobs where state = 'waiting' and group_name = 'later'"), 40);
    until_wakeup_is_requested(&setup, &server).await;
    resume(&setup.rt, &polled, pollers).await?;
    resume(&setup.rt, &queue, workers).await
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn workers_resume_after_a_failover_to_a_standby() -> anyhow::Result<()> {
    let primary = Server::start();
    let setup = Setup::on(&primary);
    let standby = primary.start_standby();
    primary.sql("alter system set synchronous_standby_names = 'standby'");
    primary.sql("select pg_reload_conf()");
    let is_synchronous =
        async || primary.sql("select sync_state from pg_stat_replication") == "sync";
    until(&setup.rt, "the standby is synchronous", is_synchronous).await;

    let hosts = format!(
        "user=postgres host=127.0.0.1,127.0.0.1 port={},{}",
        primary.port(),
        standby.port()
    );
    let queue = builder().build(&setup.rt, store(&setup.rt, &setup.schema, deadpool(&hosts, 2)))?;
    let listening = PostgresJobs::builder(deadpool(&hosts, 2)).listen_with(listener(&hosts));
    let woken = second_queue(&setup.rt, build_store(&setup.rt, &setup.schema, listening))?;
    let listeners = prepare(&setup.rt, &woken).await?;
    let workers = prepare(&setup.rt, &queue).await?;
    primary.kill();
    until(&setup.rt, "the store has reached the standby", async || {
        queue.counts().await.is_err_and(|error| mtaio::with_causes(&error).contains("is a standby"))
    })
    .await;
    standby.promote();
    until_wakeup_is_requested(&setup, &standby).await;
    resume(&setup.rt, &woken, listeners).await?;
    resume(&setup.rt, &queue, workers).await
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn a_role_that_owns_only_its_schema_is_enough() -> anyhow::Result<()> {
    let (rt, server, schema) = (Tokio::current()?, Server::shared(), unique_schema());
    let name = schema.name();
    server.sql(&format!(
        "create role {name} login; create schema {name} authorization {name};
         create role {name}_app login; grant usage on schema {name} to {name}_app"
    ));
    let owner = store(&rt, &schema, deadpool(&server.url_as(name), 2));
    owner.migrate().await?;
    let queue = builder().build(&rt, owner.clone())?;
    queue.push(&1).await?;

    // Another role needs the right to call the functions, and none on the tables.
    let app = deadpool(&server.url_as(&format!("{name}_app")), 2);
    let denied = owner.push_in(&mut app.get().await?, queue.push(&9)).await;
    let denied = mtaio::with_causes(&denied.expect_err("permission should be denied"));
    assert!(denied.contains("permission denied for function push_in"), "{denied}");
    server.sql(&format!("grant execute on all routines in schema {name} to {name}_app"));
    owner.push_in(&mut app.get().await?, queue.push(&2)).await?;
    let store = store(&rt, &schema, app);
    store.migrate().await?;
    assert_eq!(run_all(&builder().build(&rt, store)?).await?, [1, 2]);

    // Wakeups need no grant on the routines that came with them.
    server.sql(&format!(
        "revoke all on function {name}._wake, {name}._wake_after_call, {name}._request_wakeup from public, {name}_app"
    ));
    let app = sqlx_pool(&server.url_as(&format!("{name}_app")), 2);
    let queue = builder().build(&rt, super::store(&rt, &schema, app.clone()))?;
    let workers = Workers::start(&rt, &queue);
    until_wakeup_is_requested(&Setup::of(server, schema.clone()), server).await;
    owner.push_in(&mut app.acquire().await?, queue.push(&3)).await?;
    queue.push(&4).await?;
    workers.finish(&rt, 2).await;
    Ok(())
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn under_steady_load_the_row_counts_level_off() -> anyhow::Result<()> {
    const JOBS: u32 = 20;
    let setup = Setup::new();
    let remember = ms(1_000) * soak().min(10);
    let (store, queue) = (&setup.store, setup.build(builder().remember(remember, u64::MAX)));
    for round in 0..6 {
        for value in round * JOBS..(round + 1) * JOBS {
            let push = || queue.push(&value).id(value).key(value / 2).group(value);
            let mut tx = setup.pool.begin().await?;
            for push in [push(), push(), push().replace()] {
                store.push_in(&mut tx, push).await?;
            }
            tx.commit().await?;
        }
        let run = queue.run(4, async |job: Job<u32>| {
            job.checkpoint(&1).await?;
            job.set_result(&2)?;
            let mut tx = setup.pool.begin().await?;
            store.finish_in(&mut tx, &queue, &job).await?;
            anyhow::ensure!(job.last_error().is_some(), "the first attempt rolls back");
            anyhow::Ok(tx.commit().await?)
        });
        run.until_empty().await.into_result()?;
        setup.rt.sleep(remember / 2).await;
        queue.counts().await?;

        // The ids and groups of earlier rounds have expired by now.
        let counts =
            ["job", "job_group", "queue_state", "job_body", "job_inbox", "job_attempt", "job_step"]
                .map(|table| format!("(select count(*) from mtaio.{table})"));
        let counts = setup.sql(&format!("select {}", counts.join(", ")));
        let counts: Vec<u32> = counts.split('|').map(str::parse).collect::<Result<_, _>>()?;
        assert!(counts[0] <= JOBS && counts[1] <= JOBS, "round {round}: {counts:?}");
        assert_eq!(counts[2..], [1, 0, 0, 0, 0], "round {round}");
    }
    Ok(())
}

/// Counts rows instead of measuring time. A scan that walks deleted rows, or a plan that uses the wrong index, reads
/// hundreds per job.
#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn the_rows_read_per_job_are_few_despite_a_backlog_and_an_old_transaction()
-> anyhow::Result<()> {
    let setup = Setup::new();
    let (name, jobs) = (setup.schema.name(), 1_500 * soak());
    // The statistics say that the tables are empty.
    setup.sql(
        "analyze mtaio.job, mtaio.job_group, mtaio.job_inbox, mtaio.job_attempt, mtaio.job_body",
    );
    let mut old = setup.pool.begin_with("begin isolation level repeatable read").await?;
    sqlx::query("select pg_current_xact_id()::text").execute(&mut *old).await?;
    setup.sql(&format!(
        "select count(mtaio.push('jobs', '0', key => case when i % 2 = 0 then 'key ' || i % 40 end,
           group_name => case i % 3 when 0 then 'big' when 1 then 'small ' || i end))
         from generate_series(1, {jobs}) i"
    ));

    let pool = deadpool(&format!("{}?application_name={name}", setup.server.url()), 1);
    let queue = builder().build(&setup.rt, store(&setup.rt, &setup.schema, pool.clone()))?;
    let run = queue.run(4, async |_: Job<u32>| anyhow::Ok(()));
    assert_eq!(run.until_empty().await.into_result()?.succeeded, u64::from(jobs));

    // A session reports its statistics when it ends.
    pool.close();
    let sessions =
        format!("select count(*) from pg_stat_activity where application_name = '{name}'");
    let rows_read = format!(
        "select (select sum(idx_tup_read) from pg_stat_user_indexes where schemaname = '{name}')
           + (select sum(seq_tup_read) from pg_stat_user_tables where schemaname = '{name}')"
    );
    let per_job = || setup.sql(&rows_read).parse::<u32>().expect("expected a number") / jobs;
    let has_reported = async || setup.sql(&sessions) == "0" && per_job() > 0;
    until(&setup.rt, "the statistics have arrived", has_reported).await;
    assert!(per_job() < 60, "{} rows read per job", per_job());
    Ok(())
}
