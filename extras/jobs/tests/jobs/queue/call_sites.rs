//! Typical uses of the API compile with anyhow, and their futures can be spawned.

use mtaio::CancellationToken;
use mtaio_jobs::{Job, JobExt, JobQueue, JobState, MemoryStore, Priority};
use mtaio_runtime::RuntimeExt;
use mtaio_sim::Sim;

use crate::support::simulated::secs;

async fn pay(order: &u32, key: String) -> anyhow::Result<String> {
    Ok(format!("{order} {}", key.len()))
}

async fn send(_charge: &str) -> anyhow::Result<()> {
    Ok(())
}

async fn export_page(cursor: u64) -> anyhow::Result<Option<u64>> {
    Ok((cursor < 3).then_some(cursor + 1))
}

async fn service(orders: JobQueue<u32>, rows: Vec<u32>, tenant: &str) -> anyhow::Result<()> {
    orders.push(&7).id("order 7").timeout(secs(600)).header("traceparent", "00-ab").await?;
    orders.push_all(rows.iter().map(|row| orders.push(row).group(tenant))).await?;
    orders.push(&8).group(tenant).priority(Priority::High).await?;
    orders.group(tenant).pause_for(secs(1)).await?;
    assert_eq!(orders.list(JobState::Waiting).limit(100).await?.jobs.len(), 4);

    let (stop, url) = (CancellationToken::new(), "https://example.org");
    let run = orders.run(32, async move |job: Job<u32>| {
        let charge =
            job.step("charge", async |step| pay(&job, step.idempotency_key()).await).await?;
        job.sleep("cooling-off", secs(60)).await?;
        let mut cursor = job.cursor::<u64>()?.unwrap_or(0);
        while let Some(next) = export_page(cursor).await? {
            cursor = next;
            job.checkpoint(&cursor).await?;
        }
        job.step("receipt", async |_| send(&charge).await).await?;
        job.set_progress(0.4);
        job.set_result(&url)?;
        anyhow::Ok(())
    });
    run.spawned().until(&stop).until_empty().await.into_result()?;

    orders.wait("order 7").await?.into_result()?;
    assert_eq!(orders.result::<String>("order 7").await?.as_deref(), Some(url));
    Ok(())
}

#[test]
fn a_service_that_uses_them_can_be_spawned() {
    Sim::run(0, |sim| async move {
        let orders = JobQueue::builder("orders").build(&sim, MemoryStore::new()).unwrap();
        sim.spawn(service(orders, vec![1, 2], "acme")).await.unwrap().unwrap();
    });
}

#[test]
fn job_ext_does_not_shadow_a_payload_method_named_stored() {
    #[derive(serde::Serialize, serde::Deserialize)]
    struct Upload(u32);

    impl Upload {
        fn stored(&self) -> u32 {
            self.0
        }
    }

    Sim::run(0, async |sim| {
        let uploads = JobQueue::builder("uploads").build(&sim, MemoryStore::new()).unwrap();
        uploads.push(&Upload(7)).id("a").await.unwrap();
        let run = uploads.run(1, async |job: Job<Upload>| job.set_result(&job.stored()));
        run.until_empty().await.into_result().unwrap();
        assert_eq!(uploads.result::<u32>("a").await.unwrap(), Some(7));
    });
}
