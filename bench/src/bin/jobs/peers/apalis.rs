//! apalis-postgres, with notifications and large batches, and without its extra update that marks a job as running.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use apalis::layers::WorkerBuilderExt;
use apalis::prelude::{TaskSink, WorkerBuilder, WorkerContext};
use apalis_postgres::{Config, PostgresStorage};
use sqlx::PgPool;

use super::{Held, Peer, Work, count};
use crate::Outcome;

const QUEUE: &str = "load";

pub(super) struct Apalis(PgPool);

impl Apalis {
    fn storage(&self, batch_size: usize) -> PostgresStorage<String> {
        let config = Config::default().queue(QUEUE).batch_size(batch_size).lock_tasks(false);
        PostgresStorage::new(&self.0).with_config(config)
    }
}

impl Peer for Apalis {
    const NAME: &str = "apalis-postgres";

    async fn open(pool: PgPool) -> Outcome<Self> {
        PostgresStorage::setup(&pool).await?;
        Ok(Self(pool))
    }

    async fn push(&self, payloads: Vec<String>) -> Outcome {
        Ok(self.storage(payloads.len()).push_bulk(payloads).await.map_err(|e| e.to_string())?)
    }

    async fn run(&self, held: usize, work: &Arc<Work>) -> Outcome {
        // The server still knows the worker of the last round.
        static ROUNDS: AtomicU64 = AtomicU64::new(0);
        let name = format!("worker {}", ROUNDS.fetch_add(1, Ordering::Relaxed));
        let (Held { running, ahead }, work) = (Held::about(held), Arc::clone(work));
        let worker = WorkerBuilder::new(name).backend(self.storage(ahead).with_pubsub());
        let worker =
            worker.concurrency(running).build(move |payload: String, worker: WorkerContext| {
                let work = Arc::clone(&work);
                async move {
                    work.perform(&payload).await?;
                    if work.done().is_cancelled() {
                        worker.stop()?;
                    }
                    Outcome::Ok(())
                }
            });
        Ok(worker.run().await?)
    }

    async fn unfinished(&self) -> Outcome<u64> {
        count(&self.0, "select count(*) from apalis.jobs where status <> 'Done'").await
    }
}
