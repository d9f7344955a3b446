//! A `SKIP LOCKED` queue without keys, ids, limits or wakeups, which is the ceiling.

use std::sync::Arc;

use sqlx::PgPool;

use super::{Peer, Work, count};
use crate::Outcome;

const TABLE: &str = "
    create table if not exists plain (
        id bigserial primary key,
        payload text not null,
        leased_until timestamptz not null default '-infinity'
    )";

const PUSH: &str = "insert into plain (payload) select unnest($1::text[])";

/// Deletes the finished jobs and takes the next ones in a single commit.
///
/// `for update` can lock a row that another instance has just taken. Counting the finished jobs
/// deletes them first, so that no statement waits while it holds such a lock, which could deadlock.
const TAKE: &str = "
    with finished as (delete from plain where id = any($1) returning id)
    update plain set leased_until = now() + interval '30 s'
    where id = any(array(
        select id from plain where (select count(*) from finished) >= 0 and leased_until < now()
        order by id limit $2 for update skip locked))
    returning id, payload";

pub(super) struct Plain(PgPool);

impl Peer for Plain {
    const NAME: &str = "plain `SKIP LOCKED`";

    async fn open(pool: PgPool) -> Outcome<Self> {
        sqlx::query(TABLE).execute(&pool).await?;
        Ok(Self(pool))
    }

    async fn push(&self, payloads: Vec<String>) -> Outcome {
        sqlx::query(PUSH).bind(payloads).execute(&self.0).await?;
        Ok(())
    }

    /// It stops as soon as it finds no job.
    async fn run(&self, held: usize, work: &Arc<Work>) -> Outcome {
        let mut connection = self.0.acquire().await?;
        let mut finished: Vec<i64> = Vec::new();
        loop {
            let take = sqlx::query_as(TAKE).bind(finished).bind(i64::try_from(held)?);
            let jobs: Vec<(i64, String)> = take.fetch_all(&mut *connection).await?;
            if jobs.is_empty() {
                return Ok(());
            }
            for (_, payload) in &jobs {
                work.perform(payload).await?;
            }
            finished = jobs.into_iter().map(|(id, _)| id).collect();
        }
    }

    async fn unfinished(&self) -> Outcome<u64> {
        count(&self.0, "select count(*) from plain").await
    }
}
