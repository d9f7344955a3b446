//! mtaio on both servers, configured as in the guide.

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
use crate::kinds::{Handler, Instance, Kind, TRACEPARENT, Via, WORKERS, for_each_kind, pool};
use crate::postgres_server::postgres_jobs;

impl<const N: usize> JobKind for Kind<N> {
    const NAME: &str = Self::LABEL;

    fn prepare<'a>(&self, push: Push<'a, Self>) -> Push<'a, Self> {
        push.key(self.key()).group(self.group()).header("traceparent", TRACEPARENT)
    }
}

pub(crate) struct OnPostgres {
    store: PostgresJobs,
    jobs: Jobs<Handler>,
}

impl Instance for OnPostgres {
    const WAYS: &[Via] = &[Via::Push, Via::Transaction, Via::Sql];

    async fn open(url: &str, kinds: usize) -> Outcome<Self> {
        let store = postgres_jobs(pool(url)?).await?;
        Ok(Self { jobs: register(store.clone(), kinds)?, store })
    }

    async fn start(&self, handler: Handler) -> Outcome {
        tokio::spawn(self.jobs.workers(WORKERS, handler).into_future());
        Ok(())
    }

    async fn push<const N: usize>(
        &self,
        job: Kind<N>,
        tx: Option<&mut PgTransaction<'_>>,
    ) -> Outcome {
        match tx {
            Some(tx) => _ = self.store.push_in(&mut **tx, self.jobs.push(&job)).await?,
            None => _ = self.jobs.push(&job).await?,
        }
        Ok(())
    }
}

pub(crate) struct OnRedis(Jobs<Handler>);

impl Instance for OnRedis {
    const WAYS: &[Via] = &[Via::Push];

    async fn open(url: &str, kinds: usize) -> Outcome<Self> {
        let connect = async |to: Address| {
            let stream = TcpStream::connect((to.host(), to.port())).await?;
            stream.set_nodelay(true)?;
            Ok(stream.compat())
        };
        let node = RedisNode::builder(url.parse()?).build(&Tokio::current()?, connect)?;
        Ok(Self(register(RedisJobs::new(&node), kinds)?))
    }

    async fn start(&self, handler: Handler) -> Outcome {
        tokio::spawn(self.0.workers(WORKERS, handler).into_future());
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

fn register(store: impl JobStore, kinds: usize) -> Outcome<Jobs<Handler>> {
    let mut jobs = Jobs::builder(&Tokio::current()?, store);
    for_each_kind!(N < kinds, jobs = jobs.register(handle::<N>));
    Ok(jobs.build()?)
}

async fn handle<const N: usize>(job: Job<Kind<N>>, handler: Handler) -> Outcome {
    handler.run(job.number).await
}
