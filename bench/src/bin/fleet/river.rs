//! riverqueue, with all kinds in one queue and the shortest delay between fetches.

use riverqueue::migrate::PostgresMigrator;
use riverqueue::{
    Client, FETCH_COOLDOWN_MIN, Job, JobArgs, QueueConfig, WorkContext, WorkOutcome, Workers,
};
use sqlx::{PgPool, PgTransaction};

use crate::Outcome;
use crate::kinds::{Handler, Instance, Kind, Via, for_each_kind, pool};
use crate::trial::Trial;

impl<const N: usize> JobArgs for Kind<N> {
    const KIND: &str = Self::LABEL;
}

pub(crate) struct River {
    pool: PgPool,
    trial: Trial,
    /// It only inserts.
    client: Client,
}

impl Instance for River {
    const WAYS: &[Via] = &[Via::Push, Via::Transaction];

    async fn open(url: &str, trial: Trial) -> Outcome<Self> {
        let pool = pool(url)?;
        PostgresMigrator::new(pool.clone()).migrate_up().await?;
        let client = Client::builder(pool.clone()).fetch_cooldown(FETCH_COOLDOWN_MIN).build()?;
        Ok(Self { pool, trial, client })
    }

    async fn start(&self, handler: Handler) -> Outcome {
        let mut workers = Workers::new();
        for_each_kind!(N < self.trial.kinds, register::<N>(&mut workers, handler.clone())?);
        let client = Client::builder(self.pool.clone())
            .fetch_cooldown(FETCH_COOLDOWN_MIN)
            .workers(workers)
            .queue("default", QueueConfig::new(self.trial.workers))
            .build()?;
        client.start()?.detach();
        Ok(())
    }

    async fn push<const N: usize>(
        &self,
        job: Kind<N>,
        tx: Option<&mut PgTransaction<'_>>,
    ) -> Outcome {
        match tx {
            Some(tx) => self.client.insert(job).tx(tx).await?,
            None => self.client.insert(job).await?,
        };
        Ok(())
    }
}

fn register<const N: usize>(workers: &mut Workers, handler: Handler) -> Outcome {
    workers.add_fn(move |_: WorkContext, job: Job<Kind<N>>| {
        let run = handler.clone().run(job.args.number);
        async { run.await.map(|()| WorkOutcome::Complete) }
    })?;
    Ok(())
}
