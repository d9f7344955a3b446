//! A shop's queues in the middle of a busy day, for screenshots.

use std::time::Duration;

use anyhow::Context;
use mtaio_jobs::admin::Admin;
use mtaio_jobs::{GiveUp, Job, JobExt, JobQueue, MemoryStore, Priority};
use mtaio_runtime::{DynRuntime, RuntimeExt};
use serde_json::{Value, json};

use super::stores::UNREACHABLE;
use super::{HOUR, queue};

const MINUTE: Duration = Duration::from_mins(1);
const TENANTS: [(&str, usize); 6] =
    [("acme", 140), ("globex", 37), ("initech", 12), ("umbrella", 9), ("hooli", 4), ("wayne", 2)];

async fn export(rt: DynRuntime, job: Job<Value>) -> anyhow::Result<()> {
    let number = job["export"].as_u64().context("no number")?;
    job.step("reserve quota", async |_| {
        anyhow::Ok(json!({ "reservation": format!("r-{number}") }))
    })
    .await?;
    job.step("snapshot", async |_| anyhow::Ok(format!("snap-{:x}", number * 7_919))).await?;
    for page in 1..=100 {
        rt.sleep(Duration::from_secs(1 + number % 7)).await;
        job.set_progress(f64::from(page) / 100.0);
        job.checkpoint(&json!({ "row": page * 500 })).await?;
        match (number % 9, page) {
            (0, 62) => {
                let error = format!(
                    "can't upload exports/{number}.csv: 403 Forbidden: the bucket policy denies PutObject"
                );
                return Err(GiveUp::new(error).into());
            }
            (4, 30) => return Err(job.snooze(3 * HOUR).into()),
            _ => {}
        }
    }
    Ok(job.set_result(&format!("https://files.example/exports/{number}.csv"))?)
}

/// Runs the shop for a while. The clock has to be virtual.
pub(super) async fn open(rt: &DynRuntime) -> Admin {
    let exports = JobQueue::builder("exports")
        .max_running_per_group(2)
        .build(rt, MemoryStore::new())
        .unwrap();
    let tenants = TENANTS.into_iter().flat_map(|(tenant, jobs)| [tenant].repeat(jobs));
    for (number, tenant) in (4_810_u64..).zip(tenants) {
        let value =
            json!({ "export": number, "format": "csv", "notify": format!("ops@{tenant}.example") });
        let priority = if number % 40 == 0 { Priority::High } else { Priority::Normal };
        let push =
            exports.push(&value).id(format!("export-{number}")).group(tenant).priority(priority);
        push.timeout(HOUR).header("requested-by", "dashboard").await.unwrap();
    }
    exports.group("umbrella").pause().await.unwrap();
    let (workers, clock) = (exports.clone(), rt.clone());
    rt.spawn(async move { workers.run(5, |job| export(clock.clone(), job)).await }).detach();
    rt.sleep(24 * MINUTE).await;

    let (mails, invoices) = (queue(rt, "mails"), queue(rt, "invoices"));
    for number in 0..60 {
        mails.push(&String::new()).delay(HOUR * (number % 2)).await.unwrap();
        invoices.push(&String::new()).await.unwrap();
    }
    invoices.pause().await.unwrap();
    exports.group("initech").pause_for(15 * MINUTE).await.unwrap();
    rt.sleep(Duration::from_secs(4)).await;
    let builder = Admin::builder()
        .authorize(|_| true)
        .title("Shop jobs")
        .queue(&exports)
        .queue(&mails)
        .queue(&invoices);
    builder
        .queue(&UNREACHABLE.queue(rt, "search-index"))
        .allow_actions()
        .show_payloads()
        .build()
        .unwrap()
}
