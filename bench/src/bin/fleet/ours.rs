//! mtaio on both servers, configured as in the guide.

use mtaio_bench::postgres_server::postgres_jobs;
use mtaio_jobs::store::JobStore;
use mtaio_jobs::{Job, JobKind, Jobs, Push};
use mtaio_postgres::PostgresJobs;
use mtaio_redis::jobs::RedisJobs;
use mtaio_redis::{Address, RedisNode};
use mtaio_tokio::Tokio;
use sqlx::PgTransaction;
use tokio::net::TcpStream;
use tokio_util::compat::TokioAsyncReadCompatExt;

use crate::Outcome;
use crate::counted::Counted;
use crate::kinds::{Handler, Instance, Kind, TRACEPARENT, Via, for_each_kind, pool};
use crate::trial::Trial;

impl<const N: usize> JobKind for Kind<N> {
    const NAME: &str = Self::LABEL;
}

pub(crate) struct OnPostgres {
    store: PostgresJobs,
    kinds: Kinds,
}

impl Instance for OnPostgres {
    const WAYS: &[Via] = &[Via::Push, Via::Transaction, Via::Sql];

    async fn open(url: &str, trial: Trial) -> Outcome<Self> {
        let store = postgres_jobs(pool(url)?).await?;
        Ok(Self { kinds: Kinds::register(store.clone(), trial)?, store })
    }

    async fn start(&self, handler: Handler) -> Outcome {
        self.kinds.start(handler);
        Ok(())
    }

    async fn push<const N: usize>(
        &self,
        job: Kind<N>,
        tx: Option<&mut PgTransaction<'_>>,
    ) -> Outcome {
        match tx {
            Some(tx) => _ = self.store.push_in(&mut **tx, self.kinds.push(&job)).await?,
            None => _ = self.kinds.push(&job).await?,
        }
        Ok(())
    }
}

pub(crate) struct OnRedis(Kinds);

impl Instance for OnRedis {
    const WAYS: &[Via] = &[Via::Push];

    async fn open(url: &str, trial: Trial) -> Outcome<Self> {
        let connect = async |to: Address| {
            let stream = TcpStream::connect((to.host(), to.port())).await?;
            stream.set_nodelay(true)?;
            Ok(stream.compat())
        };
        let node = RedisNode::builder(url.parse()?).build(&Tokio::current()?, connect)?;
        Ok(Self(Kinds::register(RedisJobs::new(&node), trial)?))
    }

    async fn start(&self, handler: Handler) -> Outcome {
        self.0.start(handler);
        Ok(())
    }

    async fn push<const N: usize>(
        &self,
        job: Kind<N>,
        _: Option<&mut PgTransaction<'_>>,
    ) -> Outcome {
        self.0.push(&job).await?;
        Ok(())
    }
}

/// The job kinds, which are the same on both servers.
struct Kinds {
    jobs: Jobs<Handler>,
    trial: Trial,
}

impl Kinds {
    fn register(store: impl JobStore, trial: Trial) -> Outcome<Self> {
        let mut jobs = Jobs::builder(&Tokio::current()?, Counted(store));
        for_each_kind!(N < trial.kinds, jobs = jobs.register(handle::<N>));
        Ok(Self { jobs: jobs.build()?, trial })
    }

    fn start(&self, handler: Handler) {
        let mut workers = self.jobs.workers(self.trial.workers, handler);
        if self.trial.queue.batches_calls() {
            workers = workers.batch_calls();
        }
        tokio::spawn(workers.into_future());
    }

    fn push<'a, const N: usize>(&'a self, job: &'a Kind<N>) -> Push<'a, Kind<N>> {
        let push = self.jobs.push(job);
        if !self.trial.is_keyed {
            return push;
        }
        push.key(job.key()).group(job.group()).header("traceparent", TRACEPARENT)
    }
}

async fn handle<const N: usize>(job: Job<Kind<N>>, handler: Handler) -> Outcome {
    handler.run(job.number).await
}
