//! Whose limits the server stores and applies.

use mtaio_jobs::{Job, JobExt, JobQueue, JobState};

use super::{Setup, builder, run_all};

impl Setup<'_> {
    /// Returns how many of these pushes from SQL a queue accepts, in one transaction.
    fn accepted(&self, queue: &str, pushes: u32) -> String {
        self.sql(&format!(
            "select count(mtaio.try_push('{queue}', '0')) from generate_series(1, {pushes})"
        ))
    }
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn reads_and_admin_actions_neither_store_nor_apply_their_limits() -> anyhow::Result<()> {
    let setup = Setup::new();
    let queue = setup.build(builder().max_jobs(3));
    queue.push(&1).id("done").await?;
    let run = queue.run(1, async |job: Job<u32>| job.set_result(&"a long result"));
    run.until_idle().await.into_result()?;

    let admin = setup.build(builder().max_jobs(1).max_result_size(1).max_result_bytes(1));
    admin.counts().await?;
    admin.list(JobState::Succeeded).await?;
    admin.busiest_groups(1).await?;
    admin.pause().await?;
    admin.cancel("none").await?;
    admin.retry("none").await?;
    assert!(!admin.status("done").await?.is_result_evicted);
    assert_eq!(setup.accepted("jobs", 5), "3");
    Ok(())
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn the_probe_of_a_schedule_leaves_the_limits_alone() -> anyhow::Result<()> {
    let setup = Setup::new();
    setup.build(builder().max_jobs(3)).push(&1).id("known").await?;
    assert_eq!(setup.push_raw("jobs", "known", 0), r#"[{"state": "waiting", "is_new": false}]"#);
    assert_eq!(
        setup.push_raw("jobs", "unknown", 0),
        r#"[{"full": {"what": "jobs", "found": 1, "limit": 0}}]"#
    );
    assert_eq!(setup.accepted("jobs", 5), "2");
    Ok(())
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn queues_that_share_a_gauge_keep_their_own_limits() -> anyhow::Result<()> {
    let setup = Setup::new();
    let objects = format!(
        "select count(*) from pg_class where relnamespace = '{}'::regnamespace",
        setup.schema.name()
    );
    let before = setup.sql(&objects);
    let large = setup.build(JobQueue::builder("large").max_jobs(10));
    large.push(&0).await?;
    setup.sql("alter table mtaio.queue alter id restart with 65");
    setup.build(JobQueue::builder("small").max_jobs(3)).push(&0).await?;
    assert_eq!(setup.sql(&objects), before, "a new queue should need no DDL");

    assert_eq!(setup.accepted("large", 5), "5");
    assert_eq!(setup.accepted("small", 5), "2");
    large.counts().await?;
    assert_eq!(setup.accepted("large", 5), "4");
    Ok(())
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn only_takes_evict_results() -> anyhow::Result<()> {
    let setup = Setup::new();
    let queue = setup.queue();
    queue.push(&1).id("done").await?;
    let run = queue.run(1, async |job: Job<u32>| job.set_result(&"a long result"));
    run.until_idle().await.into_result()?;

    let strict = setup.build(builder().max_result_size(1).max_result_bytes(1));
    strict.push(&2).await?;
    assert!(!strict.status("done").await?.is_result_evicted);
    run_all(&strict).await?;
    assert!(strict.status("done").await?.is_result_evicted);
    Ok(())
}
