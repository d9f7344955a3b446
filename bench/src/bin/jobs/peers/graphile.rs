//! graphile_worker, in the "throughput-oriented" configuration of its guide.

use std::sync::Arc;
use std::time::Duration;

use graphile_worker::{
    IntoTaskHandlerResult, JobSpec, LocalQueueConfig, TaskHandler, WorkerContext, WorkerOptions,
    WorkerUtils,
};
use serde::{Deserialize, Serialize};
use sqlx::PgPool;

use super::{Held, Peer, Work, count};
use crate::Outcome;

pub(super) struct Graphile {
    pool: PgPool,
    utils: WorkerUtils,
}

#[derive(Clone, Deserialize, Serialize)]
struct Load(String);

impl TaskHandler for Load {
    const IDENTIFIER: &'static str = "load";

    async fn run(self, context: WorkerContext) -> impl IntoTaskHandlerResult {
        let work = context.get_ext::<Arc<Work>>().ok_or("the work is missing")?;
        work.perform(&self.0).await
    }
}

impl Peer for Graphile {
    const NAME: &str = "graphile_worker";

    async fn open(pool: PgPool) -> Outcome<Self> {
        let utils = WorkerUtils::new(pool.clone(), "graphile_worker");
        utils.migrate().await?;
        Ok(Self { pool, utils })
    }

    async fn push(&self, payloads: Vec<String>) -> Outcome {
        let spec = JobSpec::default();
        let jobs: Vec<_> = payloads.into_iter().map(|payload| (Load(payload), &spec)).collect();
        self.utils.add_jobs(&jobs).await?;
        Ok(())
    }

    async fn run(&self, held: usize, work: &Arc<Work>) -> Outcome {
        let Held { running, ahead } = Held::about(held);
        let worker = WorkerOptions::default()
            .concurrency(running)
            .poll_interval(Duration::from_millis(500))
            .complete_job_batch_delay(Duration::from_millis(5))
            .local_queue(LocalQueueConfig::default().with_size(ahead))
            .listen_os_shutdown_signals(false)
            .add_extension(Arc::clone(work))
            .define_job::<Load>()
            .pg_pool(self.pool.clone())
            .init()
            .await?;
        let stop = async {
            work.done().cancelled().await;
            worker.request_shutdown();
            Ok(())
        };
        futures::try_join!(worker.run(), stop)?;
        Ok(())
    }

    async fn unfinished(&self) -> Outcome<u64> {
        count(&self.pool, "select count(*) from graphile_worker.jobs").await
    }
}
