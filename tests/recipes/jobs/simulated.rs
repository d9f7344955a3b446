//! Runs programs as processes in the simulator, and replaces the crates that would leave it.
//!
//! Jobs follow the wall clock, which tokio can't pause.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Debug;
use std::io;
use std::ops::Range;
use std::time::Duration;

use ::mtaio_jobs::MemoryStore;
use anyhow::{Result, anyhow};
use futures::future::BoxFuture;
use mtaio::time::timeout;
use mtaio::{CancellationToken, RuntimeExt, Task};
use mtaio_sim::Sim;
use mtaio_sim::net::{Host, Net};

use crate::support::{MINUTE, SECOND, Service};

pub(crate) const HOUR: Duration = Duration::from_hours(1);

thread_local! {
    static WORLD: RefCell<Option<(Sim, Net, MemoryStore)>> = const { RefCell::new(None) };
    static FILES: RefCell<BTreeMap<[String; 2], MemoryStore>> = RefCell::default();
    static BLOCKED_ON: RefCell<Option<BoxFuture<'static, Result<()>>>> = const { RefCell::new(None) };
}

tokio::task_local! {
    static HOST: Host;
    static SIGNAL: CancellationToken;
}

pub(crate) fn simulate(scenario: impl AsyncFnOnce() -> Result<()>) {
    let outcome = Sim::run(0, async |sim| {
        WORLD.set(Some((sim.clone(), Net::new(&sim), MemoryStore::new())));
        let outcome = timeout(&sim, 100 * HOUR, scenario()).await;
        WORLD.take();
        FILES.take();
        outcome
    });
    outcome.expect("the scenario should not hang").unwrap();
}

fn world() -> (Sim, Net, MemoryStore) {
    WORLD.with_borrow(Clone::clone).expect("this should run inside `simulate`")
}

pub(crate) fn sim() -> Sim {
    world().0
}

pub(crate) fn net() -> Net {
    world().1
}

/// A store that all hosts share, as on Redis or PostgreSQL.
pub(crate) fn store() -> MemoryStore {
    world().2
}

/// Returns the stand-in for a job file. It survives a restart, but no other host sees it.
pub(crate) fn file(host: &str, path: &str) -> MemoryStore {
    let key = [host, path].map(str::to_owned);
    FILES.with_borrow_mut(|files| files.entry(key).or_default().clone())
}

pub(crate) async fn sleep(time: Duration) {
    sim().sleep(time).await;
}

pub(crate) async fn call(service: Service, argument: u64) -> Result<()> {
    service.call_on(&sim(), argument).await
}

/// Asserts that each of `items` has succeeded at `service`, and that at most `max_duplicates` calls
/// were duplicates.
#[track_caller]
pub(crate) fn assert_at_least_once(service: Service, items: Range<u64>, max_duplicates: usize) {
    let succeeded = service.succeeded();
    let distinct = BTreeSet::from_iter(succeeded.iter().copied());
    assert_eq!(distinct, BTreeSet::from_iter(items));

    let duplicates = succeeded.len() - distinct.len();
    assert!(duplicates <= max_duplicates, "{duplicates} duplicates: {succeeded:?}");
}

/// A program's `main` on a host of its own.
pub(crate) struct Process {
    host: Host,
    signal: CancellationToken,
    main: Task<Result<()>>,
}

impl Process {
    pub(crate) fn start<E: Debug>(
        host: &str,
        main: impl Future<Output = Result<(), E>> + Send + 'static,
    ) -> Self {
        let host = net().host(host).restart();
        let signal = CancellationToken::new();
        let main = async move { main.await.map_err(|error| anyhow!("{error:?}")) };
        let main = host.spawn(HOST.scope(host.clone(), SIGNAL.scope(signal.clone(), main)));
        Self { host, signal, main }
    }

    /// Starts a `main` that calls `block_on`.
    pub(crate) fn start_blocking(host: &str, main: fn() -> Result<()>) -> Self {
        Self::start(host, async move {
            main()?;
            BLOCKED_ON.take().expect("`main` should call `block_on`").await
        })
    }

    /// Stops the process for `duration`, and returns immediately.
    pub(crate) fn stall(&self, duration: Duration) {
        self.host.stall(duration);
    }

    pub(crate) fn crash(self) {
        self.host.crash();
    }

    /// Sends `SIGTERM`, and fails unless `main` succeeds well before `docker stop` would kill it.
    pub(crate) async fn shut_down(self) -> Result<()> {
        self.signal.cancel();
        self.exit_within(9 * SECOND).await
    }

    /// Returns what `main` returns.
    pub(crate) async fn exit(self) -> Result<()> {
        self.exit_within(2 * MINUTE).await
    }

    async fn exit_within(self, limit: Duration) -> Result<()> {
        let exit = timeout(&sim(), limit, self.main).await.expect("the process should exit");
        self.host.crash();
        exit?
    }
}

/// Adds `Tokio::current` to its replacement.
pub(crate) trait Current: Sized {
    fn current() -> io::Result<Self>;
}

impl Current for Host {
    fn current() -> io::Result<Self> {
        Ok(HOST.get())
    }
}

/// Adds `FileStore::open` to its replacement.
pub(crate) trait Open: Sized {
    fn open(path: &str) -> io::Result<Self>;
}

impl Open for MemoryStore {
    fn open(path: &str) -> io::Result<Self> {
        Ok(file(HOST.get().name(), path))
    }
}

pub(crate) mod mtaio_jobs {
    pub(crate) use mtaio_jobs::{MemoryStore as FileStore, *};
}

pub(crate) mod mtaio_tokio {
    pub(crate) use mtaio_sim::net::Host as Tokio;

    use super::{BLOCKED_ON, HOST, Result, SIGNAL, io};

    /// Hands the future to `Process::start_blocking`, since the simulator's thread must not block.
    pub(crate) fn block_on<F>(main: impl FnOnce(Tokio) -> F) -> io::Result<Result<()>>
    where
        F: Future<Output = Result<()>> + Send + 'static,
    {
        BLOCKED_ON.set(Some(Box::pin(main(HOST.get()))));
        Ok(Ok(()))
    }

    pub(crate) fn shutdown_signal() -> io::Result<impl Future<Output = ()> + Send + 'static> {
        Ok(SIGNAL.get().cancelled())
    }
}

pub(crate) mod mtaio_redis {
    pub(crate) use mtaio_redis::stream;
    use mtaio_redis::{Endpoint, RedisBuilder};

    pub(crate) struct RedisNode;

    impl RedisNode {
        /// Connects to the simulated host `redis`, because each process has its own `localhost`.
        pub(crate) fn builder(_localhost: Endpoint) -> RedisBuilder {
            mtaio_redis::RedisNode::builder("redis://redis".parse().unwrap())
        }
    }

    pub(crate) mod jobs {
        pub(crate) enum RedisJobs {}

        impl RedisJobs {
            /// Shares the jobs in memory, because hours of polling a simulated Redis take seconds.
            #[allow(clippy::new_ret_no_self, reason = "it has the name of the real constructor")]
            pub(crate) fn new(_node: &mtaio_redis::RedisNode) -> mtaio_jobs::MemoryStore {
                crate::jobs::simulated::store()
            }
        }
    }

    pub(crate) fn start_server() {
        let server = mtaio_sim::redis::Redis::new(&super::sim());
        server.listen(&super::net().host("redis"), 6379).unwrap();
    }
}
