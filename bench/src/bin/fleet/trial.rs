//! One round of one queue, on a new server.

use std::collections::HashMap;
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::ops::Range;
use std::time::{Duration, Instant};

use futures_util::future::try_join_all;
use futures_util::{StreamExt, TryStreamExt, stream};
use mtaio_bench::postgres_server::PostgresServer;
use mtaio_bench::redis_server::RedisServer;
use mtaio_bench::system::cpu_seconds_with_children;
use serde::{Deserialize, Serialize};
use sqlx::PgPool;
use tokio::sync::mpsc::{UnboundedReceiver, unbounded_channel};
use tokio::time::{sleep, timeout};

use crate::Outcome;
use crate::counted::takes;
use crate::graphile::Graphile;
use crate::kinds::{Handler, Instance, Kind, Via, pool};
use crate::ours::{OnPostgres, OnRedis};
use crate::river::River;

const JOBS_PER_SECOND: usize = 10;

/// The warm-up lets each connection plan its statements.
const WARM_UP: Duration = Duration::from_secs(2);
const WARM_UP_JOBS_PER_INSTANCE: usize = 30;

/// How long polls take to back off after the warm-up.
const COOL_DOWN: Duration = Duration::from_secs(2);

const PATIENCE: Duration = Duration::from_mins(1);

#[derive(Clone, Copy, Deserialize, Serialize)]
pub(crate) struct Trial {
    pub(crate) queue: Queue,
    pub(crate) instances: usize,
    pub(crate) kinds: usize,
    /// Of each instance.
    pub(crate) workers: usize,
    pub(crate) load: Load,
    pub(crate) job_millis: u64,
    /// Whether mtaio's jobs have a key, a group and a header.
    pub(crate) is_keyed: bool,
    pub(crate) seconds: usize,
}

#[derive(Clone, Copy, Deserialize, Serialize)]
pub(crate) enum Queue {
    Postgres,
    BatchedPostgres,
    Redis,
    BatchedRedis,
    River,
    Graphile,
}

impl Queue {
    pub(crate) const fn batches_calls(self) -> bool {
        matches!(self, Self::BatchedPostgres | Self::BatchedRedis)
    }
}

#[derive(Clone, Copy, Deserialize, PartialEq, Serialize)]
pub(crate) enum Load {
    Steady,
    Idle,
    Backlog,
}

#[derive(Deserialize, Serialize)]
pub(crate) struct Sample {
    pub(crate) jobs: f64,
    pub(crate) seconds: f64,
    pub(crate) cpu_millis: f64,
    /// Zero for the alternatives.
    pub(crate) takes: f64,
    /// In milliseconds.
    pub(crate) pickups: Vec<(Via, f64)>,
}

impl Trial {
    pub(crate) async fn run(self) -> Outcome<Sample> {
        match self.queue {
            Queue::Postgres | Queue::BatchedPostgres => self.on_postgres::<OnPostgres>().await,
            Queue::River => self.on_postgres::<River>().await,
            Queue::Graphile => self.on_postgres::<Graphile>().await,
            Queue::Redis | Queue::BatchedRedis => {
                let server = RedisServer::start()?.ok_or("redis-server is not installed")?;
                let cpu = || cpu_seconds_with_children(server.0.process_id());
                self.measure::<OnRedis>(&server.url(), None, &cpu).await
            }
        }
    }

    async fn on_postgres<I: Instance>(self) -> Outcome<Sample> {
        let server = PostgresServer::start(&[]).await?;
        self.measure::<I>(&server.url, Some(pool(&server.url)?), &|| server.cpu_seconds()).await
    }

    async fn measure<I: Instance>(
        self,
        url: &str,
        pool: Option<PgPool>,
        cpu_seconds: &dyn Fn() -> Outcome<f64>,
    ) -> Outcome<Sample> {
        let (sender, done) = unbounded_channel();
        let mut fleet = Fleet { instances: Vec::new(), pool, done };
        for _ in 0..self.instances {
            fleet.instances.push(I::open(url, self).await?);
        }

        let first = WARM_UP_JOBS_PER_INSTANCE * self.instances;
        let backlog = if self.workers > 16 { 6_000 } else { 3_000 };
        let handler = Handler { duration: Duration::from_millis(self.job_millis), done: sender };
        if self.load == Load::Backlog {
            fleet.fill(backlog).await?;
            fleet.start(handler).await?;
            fleet.starts(first).await?;
        } else {
            fleet.start(handler).await?;
            fleet.run(0..first, WARM_UP).await?;
        }
        if self.load == Load::Idle {
            sleep(COOL_DOWN).await;
        }

        let cpu_before = cpu_seconds()?;
        let takes_before = takes();
        let began = Instant::now();
        let (jobs, pickups) = if self.load == Load::Backlog {
            let already_done = fleet.done.len();
            (fleet.starts(backlog - first).await?.len() - already_done, Vec::new())
        } else {
            let jobs = if self.load == Load::Idle { 0 } else { JOBS_PER_SECOND * self.seconds };
            (jobs, fleet.run(first..first + jobs, Duration::from_secs(self.seconds as u64)).await?)
        };
        let seconds = began.elapsed().as_secs_f64();
        let takes = (takes() - takes_before) as f64;
        let cpu_millis = (cpu_seconds()? - cpu_before) * 1e3;
        Ok(Sample { jobs: jobs as f64, seconds, cpu_millis, takes, pickups })
    }
}

struct Fleet<I> {
    instances: Vec<I>,
    /// For the application's own transactions.
    pool: Option<PgPool>,
    done: UnboundedReceiver<(usize, Instant)>,
}

impl<I: Instance> Fleet<I> {
    async fn start(&self, handler: Handler) -> Outcome {
        try_join_all(self.instances.iter().map(|instance| instance.start(handler.clone()))).await?;
        Ok(())
    }

    async fn fill(&self, jobs: usize) -> Outcome {
        let push = async |number| self.push(number, Via::Push).await.map(drop);
        stream::iter(0..jobs).map(Ok).try_for_each_concurrent(256, push).await?;
        if let Some(pool) = &self.pool {
            sqlx::raw_sql("analyze").execute(pool).await?;
        }
        Ok(())
    }

    /// Pushes these jobs at random times within `period`, and returns their pickup times.
    async fn run(&mut self, numbers: Range<usize>, period: Duration) -> Outcome<Vec<(Via, f64)>> {
        let end = sleep(period);
        let pushes = try_join_all(numbers.map(async |number| {
            sleep(period.mul_f64(random("time", number, 1_000_000) as f64 / 1e6)).await;
            let via = I::WAYS[number % I::WAYS.len()];
            Outcome::Ok((number, via, self.push(number, via).await?))
        }))
        .await?;
        let starts = self.starts(pushes.len()).await?;
        end.await;

        let pickup = |(number, via, sent): (usize, Via, Instant)| {
            (via, (starts[&number] - sent).as_secs_f64() * 1e3)
        };
        Ok(pushes.into_iter().map(pickup).collect())
    }

    /// Waits until `count` more jobs have run, and returns when each of them started.
    async fn starts(&mut self, count: usize) -> Outcome<HashMap<usize, Instant>> {
        let mut starts = HashMap::new();
        while starts.len() < count {
            let next = timeout(PATIENCE, self.done.recv()).await.ok().flatten();
            let (number, started) = next.ok_or("the workers have stopped running jobs")?;
            starts.insert(number, started);
        }
        Ok(starts)
    }

    /// Pushes a job of one of the five busy kinds. Returns when the call or the commit began.
    async fn push(&self, number: usize, via: Via) -> Outcome<Instant> {
        match random("kind", number, 5) {
            0 => self.push_kind(Kind::<0>::new(number), via).await,
            1 => self.push_kind(Kind::<1>::new(number), via).await,
            2 => self.push_kind(Kind::<2>::new(number), via).await,
            3 => self.push_kind(Kind::<3>::new(number), via).await,
            _ => self.push_kind(Kind::<4>::new(number), via).await,
        }
    }

    async fn push_kind<const N: usize>(&self, job: Kind<N>, via: Via) -> Outcome<Instant> {
        let instance = &self.instances[random("instance", job.number, self.instances.len())];
        let pool = self.pool.as_ref().ok_or("this push needs PostgreSQL");
        let mut sent = Instant::now();
        match via {
            Via::Push => instance.push(job, None).await?,
            Via::Transaction => {
                let mut tx = pool?.begin().await?;
                instance.push(job, Some(&mut tx)).await?;
                sent = Instant::now();
                tx.commit().await?;
            }
            Via::Sql => {
                sqlx::query("select mtaio.push($1, $2::jsonb)")
                    .bind(Kind::<N>::LABEL)
                    .bind(serde_json::to_string(&job)?)
                    .execute(pool?)
                    .await?;
            }
        }
        Ok(sent)
    }
}

/// Returns a number below `bound`, which is the same for a job in every trial.
fn random(purpose: &str, job: usize, bound: usize) -> usize {
    BuildHasherDefault::<DefaultHasher>::default().hash_one((purpose, job)) as usize % bound
}
