//! riverqueue, with the shortest delay between fetches. By default, that delay limits its throughput.

use std::sync::Arc;

use riverqueue::migrate::PostgresMigrator;
use riverqueue::{
    Client, FETCH_COOLDOWN_MIN, Job, JobArgs, QueueConfig, WorkContext, WorkOutcome, Workers,
};
use serde::{Deserialize, Serialize};
use sqlx::PgPool;

use super::{Peer, Work, count};
use crate::Outcome;

pub(super) struct River {
    pool: PgPool,
    /// It only inserts.
    client: Client,
}

#[derive(Clone, Debug, Deserialize, JobArgs, Serialize)]
#[river(kind = "load")]
struct Load {
    payload: String,
}

impl Peer for River {
    const NAME: &str = "riverqueue";

    async fn open(pool: PgPool) -> Outcome<Self> {
        PostgresMigrator::new(pool.clone()).migrate_up().await?;
        let client = Client::builder(pool.clone()).fetch_cooldown(FETCH_COOLDOWN_MIN).build()?;
        Ok(Self { pool, client })
    }

    async fn push(&self, payloads: Vec<String>) -> Outcome {
        self.client
            .insert_many::<Load, _>(payloads.into_iter().map(|payload| Load { payload }))
            .await?;
        Ok(())
    }

    async fn run(&self, held: usize, work: &Arc<Work>) -> Outcome {
        let (mut workers, shared) = (Workers::new(), Arc::clone(work));
        workers.add_fn(move |_: WorkContext, job: Job<Load>| {
            let work = Arc::clone(&shared);
            async move { work.perform(&job.args.payload).await.map(|()| WorkOutcome::Complete) }
        })?;
        let client = Client::builder(self.pool.clone())
            .fetch_cooldown(FETCH_COOLDOWN_MIN)
            .workers(workers)
            .queue("default", QueueConfig::new(held))
            .build()?;
        let mut run = client.start()?;
        work.done().cancelled().await;
        Ok(run.stop().await?)
    }

    async fn unfinished(&self) -> Outcome<u64> {
        count(&self.pool, "select count(*) from river_job where state <> 'completed'").await
    }
}
