//! mtaio-postgres, configured as in its guide.

use std::sync::Arc;

use mtaio_bench::postgres_server::postgres_jobs;
use mtaio_jobs::Job;
use sqlx::PgPool;

use super::{Peer, Work};
use crate::Outcome;
use crate::store::{Queue, queue};

pub(super) struct Mtaio {
    queue: Queue,
}

impl Peer for Mtaio {
    const NAME: &str = "mtaio";

    async fn open(pool: PgPool) -> Outcome<Self> {
        Ok(Self { queue: queue(postgres_jobs(pool).await?)? })
    }

    async fn push(&self, payloads: Vec<String>) -> Outcome {
        self.queue.push_all(payloads.iter().map(|payload| self.queue.push(payload))).await?;
        Ok(())
    }

    async fn run(&self, held: usize, work: &Arc<Work>) -> Outcome {
        let run = self.queue.run(held, async |job: Job<String>| work.perform(&job).await);
        run.until(work.done()).await.into_result()?;
        Ok(())
    }

    async fn unfinished(&self) -> Outcome<u64> {
        Ok(self.queue.counts().await?.jobs())
    }
}
