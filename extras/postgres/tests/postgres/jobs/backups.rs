//! Dumps and restores.

use mtaio::cache::CacheNode;
use mtaio::lease::Once;
use mtaio_jobs::{Job, JobExt, JobQueue, JobState, Priority};
use mtaio_postgres::{PostgresNode, Schema};
use parking_lot::Mutex;

use super::{PATIENCE, Setup, builder, run_all, until};
use crate::server::{Server, deadpool};

/// Puts this server's transaction ids ahead of a new one's.
const USE_TRANSACTION_IDS: &str =
    "do $$ begin for i in 1 .. 3000 loop perform pg_current_xact_id(); commit; end loop; end $$";

impl Setup<'_> {
    /// Pushes these values with one key, from SQL.
    pub(super) fn push_series(&self, first: u32, last: u32) {
        self.sql(&format!(
            "select count(mtaio.push('jobs', to_jsonb(i), key => 'k')) from generate_series({first}, {last}) i"
        ));
    }

    fn dump(&self, options: &[&str]) -> String {
        self.server.dump(&[&["--schema", self.schema.name()], options].concat())
    }

    /// Replaces the schema by these dumps.
    fn restore(&self, dumps: &[String]) {
        self.server.sql(&format!("drop schema {} cascade", self.schema.name()));
        self.server.restore(&dumps.join("\n"));
    }
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn restoring_the_schema_and_then_the_data_loses_nothing() -> anyhow::Result<()> {
    let setup = Setup::new();
    let queue = setup.queue();
    setup.push_series(1, 3);
    queue.push(&4).key("k").await?;
    setup.push_series(5, 6);
    setup.restore(&[setup.dump(&["--schema-only"]), setup.dump(&["--data-only"])]);

    assert_eq!(setup.rows("job_inbox"), 2);
    assert_eq!(run_all(&queue).await?, [1, 2, 3, 4, 5, 6]);
    Ok(())
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn a_push_that_is_in_the_inbox_twice_keeps_its_payload() -> anyhow::Result<()> {
    let setup = Setup::new();
    let queue = setup.queue();
    setup.push_series(1, 2);
    queue.counts().await?;
    setup.push_series(3, 4);
    let mut tx = setup.pool.begin().await?;
    for value in [9, 5] {
        setup.store.push_in(&mut tx, queue.push(&value).id("a").key("k").replace()).await?;
    }
    tx.commit().await?;
    // This is what the trigger of version 1 did during a restore.
    setup.sql("select mtaio._put_in_inbox(queue, push) from mtaio.job_body");
    assert_eq!(run_all(&queue).await?, [1, 2, 3, 4, 5]);
    Ok(())
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn a_job_without_a_payload_is_dead_and_frees_its_key() -> anyhow::Result<()> {
    let setup = Setup::new();
    let queue = setup.queue();
    queue.push(&1).id("damaged").key("k").await?;
    setup.sql("delete from mtaio.job_body");
    queue.push(&2).key("k").await?;

    assert_eq!(run_all(&queue).await?, [2]);
    let dead = queue.dead(0, 10).await?;
    let dead = Vec::from_iter(dead.iter().map(|job| (&*job.id, &*job.error)));
    assert_eq!(dead, [("damaged", "the job's payload is missing from the database")]);
    assert_eq!(setup.rows("job_attempt"), 0);
    Ok(())
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn a_backlog_from_another_cluster_is_counted_once() -> anyhow::Result<()> {
    const JOBS: u32 = 4_000;
    let old = Setup::new();
    old.server.sql(USE_TRANSACTION_IDS);
    old.queue().counts().await?;
    old.push_series(1, JOBS);

    let server = Server::start();
    server.restore(&old.dump(&[]));
    let new = Setup::of(&server, old.schema.clone());
    let queue = new.build(builder().max_jobs(u64::from(JOBS) + 1));
    for _ in 0..3 {
        assert_eq!(queue.counts().await?.waiting, u64::from(JOBS));
        // The new cluster reaches the ids of the old one's transactions.
        server.sql(USE_TRANSACTION_IDS);
    }
    new.store.push_in(&mut new.pool.acquire().await?, queue.push(&0)).await?;
    until(&new.rt, "the backlog is gone", async || new.rows("job_inbox") == 0).await;
    assert_eq!(queue.counts().await?.waiting, u64::from(JOBS) + 1);
    Ok(())
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn counters_that_were_left_behind_catch_up() -> anyhow::Result<()> {
    let setup = Setup::new();
    let queue = setup.queue();
    let is_counter = |line: &&str| line.contains("pg_catalog.setval");
    queue.push(&1).key("k").await?;
    let stale = Vec::from_iter(setup.dump(&[]).lines().filter(is_counter).map(str::to_owned));

    // First they are at their initial values, and then at those of an earlier copy.
    for counters in [String::new(), stale.join("\n")] {
        setup.push_series(2, 4);
        queue.counts().await?;
        setup.push_series(5, 7);
        let dump = setup.dump(&[]);
        let rows = Vec::from_iter(dump.lines().filter(|line| !is_counter(line)));
        setup.restore(&[rows.join("\n"), counters]);

        setup.push_series(8, 12);
        assert_eq!(run_all(&queue).await?, Vec::from_iter(1..=12));
        queue.push(&1).key("k").await?;
    }
    setup.sql("alter table mtaio.queue alter id restart");
    setup.build(JobQueue::builder("another")).push(&1).await?;
    Ok(())
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn switching_back_to_a_server_that_kept_running_keeps_the_order() -> anyhow::Result<()> {
    let setup = Setup::new();
    let queue = setup.queue();
    queue.push(&1).key("k").await?;
    let dump = setup.dump(&["--data-only"]);
    let own_counters = Vec::from_iter(dump.lines().filter(|line| line.contains("setval")));

    // Another server becomes the primary, and replicates its rows back, but not its counters.
    setup.sql("select setval('mtaio.job_server', 1)");
    queue.counts().await?;
    setup.push_series(2, 2);
    setup.server.sql(&own_counters.join("\n"));

    setup.push_series(3, 3);
    assert_eq!(run_all(&queue).await?, [1, 2, 3]);
    Ok(())
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn a_dump_of_version_1_migrates_and_opens_whole() -> anyhow::Result<()> {
    let server = Server::start();
    server.restore(include_str!("../../data/schema_1.sql"));
    let setup = Setup::of(&server, Schema::default());
    // A claim lasts at most a year.
    setup.sql("update mtaio.lease set ends_at = mtaio.now_micros() + ttl, delete_at = mtaio.now_micros() + ttl");
    let everything = "
        select queue, id, state, key, group_name, priority, attempts, pushed_at, run_at, progress, last_error, payload, result
        from mtaio.jobs where queue = 'jobs' order by id";
    let before = setup.sql(everything);
    setup.store.migrate().await?;
    assert_eq!(setup.sql(everything), before);

    let queue = setup.queue();
    for (id, state) in [
        ("waiting", JobState::Waiting),
        ("behind", JobState::Waiting),
        ("delayed", JobState::Delayed),
        ("dead", JobState::Dead),
        ("succeeded", JobState::Succeeded),
        ("cancelled", JobState::Cancelled),
        ("inbox", JobState::Waiting),
        ("inbox delayed", JobState::Delayed),
    ] {
        assert_eq!(queue.status(id).await?.state, state, "{id}");
    }
    let waiting = queue.status("waiting").await?;
    assert_eq!((waiting.priority, &*waiting.headers["trace"]), (Priority::High, "7"));
    assert_eq!(queue.result::<u32>("succeeded").await?, Some(42));
    assert_eq!(queue.status("dead").await?.last_error.as_deref(), Some("no such user"));
    assert!(queue.group("paused").resume().await?);
    assert!(queue.retry("dead").await?);

    // The running job's lease has expired. It keeps its step, its key and its successor.
    let ran = Mutex::new(Vec::new());
    let run = queue.run(1, async |job: Job<u32>| {
        let step: u32 = job.step("charge", async |_| anyhow::Ok(0)).await?;
        ran.lock().push(*job + step);
        anyhow::Ok(())
    });
    run.until_idle().await.into_result()?;
    let (keyed, mut others): (Vec<_>, Vec<_>) = ran.into_inner().into_iter().partition(|n| *n > 9);
    others.sort_unstable();
    assert_eq!((keyed, others), (vec![110, 11, 12], vec![1, 3, 5]));

    let node = PostgresNode::builder(deadpool(&server.url(), 1)).timeout(PATIENCE);
    let node = node.build(&setup.rt)?;
    assert_eq!(node.get(b"entry").await?.as_deref(), Some(&b"value"[..]));
    let once = Once::builder(&node, "reports").timeout(PATIENCE).build(&setup.rt)?;
    assert!(once.claim("claimed").await?.is_none());
    assert!(once.claim("free").await?.is_some());
    Ok(())
}
