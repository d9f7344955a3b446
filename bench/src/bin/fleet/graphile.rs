//! graphile_worker, with batched completions.

use std::time::Duration;

use graphile_worker::{
    IntoTaskHandlerResult, JobSpec, LocalQueueConfig, TaskHandler, WorkerContext, WorkerOptions,
    WorkerUtils,
};
use sqlx::{PgPool, PgTransaction};

use crate::Outcome;
use crate::kinds::{Handler, Instance, Kind, Via, for_each_kind, pool};
use crate::trial::{Load, Trial};

impl<const N: usize> TaskHandler for Kind<N> {
    const IDENTIFIER: &str = Self::LABEL;

    async fn run(self, context: WorkerContext) -> impl IntoTaskHandlerResult {
        let handler = context.get_ext::<Handler>().ok_or("the handler is missing")?;
        handler.clone().run(self.number).await
    }
}

pub(crate) struct Graphile {
    pool: PgPool,
    trial: Trial,
    utils: WorkerUtils,
}

impl Instance for Graphile {
    const WAYS: &[Via] = &[Via::Push, Via::Transaction];

    async fn open(url: &str, trial: Trial) -> Outcome<Self> {
        let pool = pool(url)?;
        let utils = WorkerUtils::new(pool.clone(), "graphile_worker");
        utils.migrate().await?;
        Ok(Self { pool, trial, utils })
    }

    async fn start(&self, handler: Handler) -> Outcome {
        let mut options = WorkerOptions::default()
            .concurrency(self.trial.workers)
            .complete_job_batch_delay(Duration::from_millis(5))
            .listen_os_shutdown_signals(false)
            .add_extension(handler)
            .pg_pool(self.pool.clone());
        // A local queue speeds up a backlog, but costs the server more under a light load.
        if self.trial.load == Load::Backlog {
            options =
                options.local_queue(LocalQueueConfig::default().with_size(self.trial.workers));
        }
        for_each_kind!(N < self.trial.kinds, options = options.define_job::<Kind<N>>());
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
