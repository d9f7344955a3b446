//! graphile_worker, with batched completions.

use std::time::Duration;

use graphile_worker::{
    IntoTaskHandlerResult, JobSpec, LocalQueueConfig, TaskHandler, WorkerContext, WorkerOptions,
    WorkerUtils,
};
use sqlx::{PgPool, PgTransaction};

use crate::Outcome;
use crate::kinds::{Handler, Instance, Kind, Via, WORKERS, for_each_kind, pool};

impl<const N: usize> TaskHandler for Kind<N> {
    const IDENTIFIER: &str = Self::LABEL;

    async fn run(self, context: WorkerContext) -> impl IntoTaskHandlerResult {
        let handler = context.get_ext::<Handler>().ok_or("the handler is missing")?;
        handler.clone().run(self.number).await
    }
}

pub(crate) struct Graphile {
    pool: PgPool,
    kinds: usize,
    utils: WorkerUtils,
}

impl Instance for Graphile {
    const WAYS: &[Via] = &[Via::Push, Via::Transaction];

    async fn open(url: &str, kinds: usize) -> Outcome<Self> {
        let pool = pool(url)?;
        let utils = WorkerUtils::new(pool.clone(), "graphile_worker");
        utils.migrate().await?;
        Ok(Self { pool, kinds, utils })
    }

    async fn start(&self, handler: Handler) -> Outcome {
        let has_backlog = handler.duration.is_zero();
        let mut options = WorkerOptions::default()
            .concurrency(WORKERS)
            .complete_job_batch_delay(Duration::from_millis(5))
            .listen_os_shutdown_signals(false)
            .add_extension(handler)
            .pg_pool(self.pool.clone());
        // A local queue speeds up a backlog, but costs the server more under a light load.
        if has_backlog {
            options = options.local_queue(LocalQueueConfig::default().with_size(WORKERS));
        }
        for_each_kind!(N < self.kinds, options = options.define_job::<Kind<N>>());
        let worker = options.init().await?;
        tokio::spawn(async move { worker.run().await });
        Ok(())
    }

    async fn push<const N: usize>(
        &self,
        job: Kind<N>,
        tx: Option<&mut PgTransaction<'_>>,
    ) -> Outcome {
        match tx {
            Some(tx) => {
                self.utils.clone().with_executor(tx).add_job(job, JobSpec::default()).await?
            }
            None => self.utils.add_job(job, JobSpec::default()).await?,
        };
        Ok(())
    }
}
