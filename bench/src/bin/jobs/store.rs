//! A fresh store of each kind, with its own file or server.

use std::fmt;
use std::sync::Arc;
use std::time::Instant;

use mtaio_bench::measure::cpu_nanos;
use mtaio_bench::plain_load::redis_jobs;
use mtaio_bench::postgres_server::PostgresServer;
use mtaio_bench::redis_server::RedisServer;
use mtaio_bench::system::{TempFolder, cpu_seconds_with_children};
use mtaio_jobs::store::JobStore;
use mtaio_jobs::{FileStore, JobQueue, MemoryStore};
use mtaio_tokio::Tokio;

use crate::Outcome;
use crate::load::Cost;

pub(crate) type Queue = JobQueue<String>;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Kind {
    Memory,
    File,
    Redis,
    Postgres,
}

impl Kind {
    pub(crate) const ALL: [Self; 4] = [Self::Memory, Self::File, Self::Redis, Self::Postgres];

    /// Returns the number of jobs in a round, which takes roughly half a second.
    pub(crate) const fn jobs(self) -> u64 {
        match self {
            Self::Memory => 20_000,
            Self::File | Self::Redis => 5_000,
            Self::Postgres => 2_000,
        }
    }
}

impl fmt::Display for Kind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Memory => "memory",
            Self::File => "file",
            Self::Redis => "Redis",
            Self::Postgres => "PostgreSQL",
        })
    }
}

/// An empty queue that shares its store with no other.
pub(crate) struct Store {
    pub(crate) queue: Queue,
    backend: Backend,
}

enum Backend {
    Memory,
    File { _folder: TempFolder },
    Redis(RedisServer),
    Postgres(PostgresServer),
}

impl Store {
    pub(crate) async fn start(kind: Kind) -> Outcome<Self> {
        let (store, backend): (Arc<dyn JobStore>, _) = match kind {
            Kind::Memory => (Arc::new(MemoryStore::new()), Backend::Memory),
            Kind::File => {
                let folder = TempFolder::new()?;
                let store = FileStore::open(folder.0.join("jobs"))?;
                (Arc::new(store), Backend::File { _folder: folder })
            }
            Kind::Redis => {
                let server = start_redis()?;
                (Arc::new(redis_jobs(&Tokio::current()?, &server.url())?), Backend::Redis(server))
            }
            Kind::Postgres => {
                let server = PostgresServer::start(&[]).await?;
                (Arc::new(server.jobs().await?), Backend::Postgres(server))
            }
        };
        Ok(Self { queue: queue(store)?, backend })
    }

    /// Measures work that returns its number of jobs. The CPU time includes the server's.
    pub(crate) async fn measure(&self, work: impl Future<Output = Outcome<u64>>) -> Outcome<Cost> {
        let server_before = self.server_cpu()?;
        let (began, before) = (Instant::now(), cpu_nanos());
        let jobs = work.await? as f64;
        let (seconds, own) = (began.elapsed().as_secs_f64(), (cpu_nanos() - before) / 1e9);
        let server = self.server_cpu()? - server_before;
        Ok(Cost {
            seconds: seconds / jobs,
            cpu_seconds: (own + server) / jobs,
            server_cpu_seconds: server / jobs,
        })
    }

    fn server_cpu(&self) -> Outcome<f64> {
        match &self.backend {
            Backend::Memory | Backend::File { .. } => Ok(0.0),
            Backend::Redis(server) => cpu_seconds_with_children(server.0.process_id()),
            Backend::Postgres(server) => server.cpu_seconds(),
        }
    }
}

/// Builds a queue with the default settings, except that it has room for the large backlogs.
pub(crate) fn queue(store: impl JobStore) -> Outcome<Queue> {
    let builder = JobQueue::builder("load").max_jobs(2_000_000);
    Ok(builder.build(&Tokio::current()?, store)?)
}

fn start_redis() -> Outcome<RedisServer> {
    Ok(RedisServer::start()?.ok_or("redis-server is not installed")?)
}
