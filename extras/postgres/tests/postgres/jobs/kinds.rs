//! An application's `Jobs`, with pushes and finishes inside its transactions.

use std::sync::Arc;
use std::time::Duration;

use mtaio::monitor::Registry;
use mtaio::with_causes;
use mtaio_jobs::store::JobStore;
use mtaio_jobs::{Job, JobExt, JobKind, Jobs, MemoryStore, Push, testing};
use mtaio_postgres::{JobsInTx, PushInTx};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use sqlx::PgPool;

use super::{PATIENCE, Setup};

const DAY: Duration = Duration::from_hours(24);

struct App {
    jobs: Jobs<Arc<Self>>,
    pool: PgPool,
    sent: Mutex<Vec<u32>>,
}

/// Pushes this many mails.
#[derive(Serialize, Deserialize)]
struct Digests(u32);

impl JobKind for Digests {
    const NAME: &str = "digests";

    fn prepare<'a>(&self, push: Push<'a, Self>) -> Push<'a, Self> {
        push.id("today")
    }
}

#[derive(Serialize, Deserialize)]
struct Mail(u32);

impl JobKind for Mail {
    const NAME: &str = "mail";
}

async fn digests(job: Job<Digests>, app: Arc<App>) -> anyhow::Result<()> {
    let mut tx = app.pool.begin().await?;
    let mails: Vec<_> = (0..job.0).map(Mail).collect();
    app.jobs.push_all_in(&mut tx, mails.iter().map(|mail| app.jobs.push(mail))).await?;
    app.jobs.finish_in(&mut tx, &job).await?;
    Ok(tx.commit().await?)
}

/// The mails from 100 on fail once, and then sleep.
async fn mail(job: Job<Mail>, app: Arc<App>) -> anyhow::Result<()> {
    if job.0 >= 100 {
        anyhow::ensure!(job.last_error().is_some(), "the provider is down");
        job.sleep("night", DAY).await?;
    }
    app.sent.lock().push(job.0);
    Ok(())
}

/// The store's type is erased, as in an application that chooses its store by a setting.
fn app(setup: &Setup<'_>, store: Arc<dyn JobStore>) -> anyhow::Result<Arc<App>> {
    let jobs = Jobs::<Arc<App>>::builder(&setup.rt, store).defaults(|queue| queue.lease(PATIENCE));
    let jobs = jobs.register(digests).register(mail).build()?;
    Ok(Arc::new(App { jobs, pool: setup.pool.clone(), sent: Mutex::default() }))
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn a_request_pushes_in_its_transaction_and_the_test_drains_the_jobs() -> anyhow::Result<()> {
    let setup = Setup::new();
    let app = app(&setup, Arc::new(setup.store.clone()))?;
    let test = tokio::spawn(async move {
        let mut tx = app.pool.begin().await?;
        app.jobs.push(&Mail(9)).in_tx(&mut tx).await?;
        tx.rollback().await?;
        let mut tx = app.pool.begin().await?;
        assert_eq!(app.jobs.push(&Digests(3)).group("acme").in_tx(&mut tx).await?, "today");
        tx.commit().await?;

        let pushed = testing::pushed(app.jobs.queue::<Digests>()?).await?;
        assert_eq!((pushed[0].value.0, pushed[0].status.group.as_deref()), (3, Some("acme")));
        assert_eq!(app.jobs.drain(app.clone()).await?.succeeded, 4);
        assert_eq!(*app.sent.lock(), [0, 1, 2]);

        let registry = Registry::new();
        app.jobs.watch(&registry)?;
        assert!(registry.render().contains("mtaio_jobs_wait_seconds_count{name=\"mail\"} 3\n"));
        anyhow::Ok(())
    });
    test.await?
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn drain_skips_a_delay_a_backoff_and_a_sleep() -> anyhow::Result<()> {
    let setup = Setup::new();
    let app = app(&setup, Arc::new(setup.store.clone()))?;
    app.jobs.push(&Mail(100)).delay(DAY).await?;
    assert_eq!(app.jobs.drain(app.clone()).await?.failed, 0);
    let summary = app.jobs.drain(app.clone()).skip_delays().await?;
    assert_eq!((summary.failed, summary.snoozed, summary.succeeded), (1, 1, 1));
    Ok(())
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn jobs_in_another_store_are_rejected() -> anyhow::Result<()> {
    let setup = Setup::new();
    let app = app(&setup, Arc::new(MemoryStore::new()))?;
    let expected = "in another store, expected a queue that was built on a `PostgresJobs`";
    let mut tx = app.pool.begin().await?;
    let error = app.jobs.push(&Mail(1)).in_tx(&mut tx).await.unwrap_err();
    assert!(error.to_string().ends_with(expected), "{error}");
    let error = app.jobs.push_all_in(&mut tx, [app.jobs.push(&Mail(1))]).await.unwrap_err();
    assert!(error.source.to_string().ends_with(expected), "{error}");
    sqlx::query("select 1").execute(&mut *tx).await?;

    let finish = async |job: Job<Mail>| {
        let mut tx = app.pool.begin().await?;
        let error = app.jobs.finish_in(&mut tx, &job).await.unwrap_err();
        assert!(with_causes(&error).ends_with(expected), "{error:?}");
        assert!(sqlx::query("select 1").execute(&mut *tx).await.is_err());
        anyhow::Ok(())
    };
    app.jobs.push(&Mail(1)).await?;
    assert_eq!(app.jobs.queue::<Mail>()?.run(1, finish).until_idle().await.succeeded, 1);
    Ok(())
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn the_store_lists_its_queues() -> anyhow::Result<()> {
    let setup = Setup::new();
    let app = app(&setup, Arc::new(setup.store.clone()))?;
    let (queue, _) = app.jobs.push(&Mail(1)).into_new_job()?;
    assert!(setup.store.queue_names(queue, 10).await?.is_empty());
    app.jobs.push(&Mail(1)).await?;
    app.jobs.push(&Digests(1)).await?;
    assert_eq!(setup.store.queue_names(queue, 10).await?, ["mail", "digests"]);
    assert_eq!(setup.store.queue_names(queue, 1).await?, ["mail"]);
    Ok(())
}
