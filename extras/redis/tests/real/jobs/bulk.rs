//! Bulk actions that race with workers.

use std::sync::atomic::{AtomicU32, Ordering::SeqCst};

use futures_util::future::join;
use mtaio::RuntimeExt;
use mtaio_jobs::{Job, JobError, JobExt, JobQueue, JobState};
use mtaio_redis::jobs::RedisJobs;
use mtaio_test::ms;
use mtaio_test::redis::Server;

use crate::common::hosts::{On, on_tokio_and_smol};

on_tokio_and_smol!(an_action_on_waiting_jobs_leaves_no_job_half_done);

async fn an_action_on_waiting_jobs_leaves_no_job_half_done(on: On) {
    let server = Server::start_with(&[]);
    let store = RedisJobs::new(&on.node(&server));
    let queue = JobQueue::builder("transfers").build(&on.rt, store).expect("valid settings");
    for removes in [false, true].repeat(5) {
        queue.push_all((0..300).map(|_| queue.push(&0))).await.expect("the pushes");
        let unbalanced = AtomicU32::new(0);
        let run = queue.run(16, async |job: Job<u32>| {
            job.step("debit", async |_| Ok::<_, JobError>(unbalanced.fetch_add(1, SeqCst))).await?;
            job.step("credit", async |_| Ok::<_, JobError>(unbalanced.fetch_sub(1, SeqCst)))
                .await?;
            Ok::<_, JobError>(())
        });
        let action = async {
            on.rt.sleep(ms(10)).await;
            let waiting = queue.select(JobState::Waiting);
            if removes { waiting.remove().await } else { waiting.cancel().await }
        };

        let (report, changed) = join(run.until_empty().into_future(), action).await;
        assert_eq!(unbalanced.load(SeqCst), 0);
        assert_eq!(report.succeeded + changed.expect("the action") as u64, 300);
    }
}
