//! The shared FIFO pool as a driver, and programs that run on it in virtual time.

use std::cell::Cell;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{Either, join_all, join3, select};
use mtaio::cache::CacheNode;
use mtaio::lease::Lease;
use mtaio::time::timeout;
use mtaio::{Runtime, RuntimeExt};
use mtaio_postgres::driver::{Connection, DriverError, Param, Pool};
use mtaio_postgres::{PostgresJobs, PostgresNode};
use mtaio_sim::Sim;
use mtaio_test::callers::{Callers, Visits};
use mtaio_test::ms;
use mtaio_test::pool::{FifoPool, PoolSettings, PooledConnection};
use parking_lot::Mutex;

/// The reply to a job call that changes nothing in an empty queue.
const UNCHANGED_QUEUE: &str = r#"{"value": 0, "summary": {
    "version": 1, "has_backlog": false, "waiting": 0, "running": 0, "delayed": 0, "dead": 0,
    "remembered": 0, "is_paused": false, "groups": 0, "blocked_groups": 0}}"#;

#[derive(Clone)]
pub(super) struct Driver {
    rt: Sim,
    pool: FifoPool,
    size: usize,
    /// Like sqlx's, it covers the connect.
    acquire_timeout: Duration,
    last_abandoned: Arc<Mutex<Option<i64>>>,
}

impl Driver {
    pub(super) fn new(rt: &Sim, settings: &PoolSettings) -> Self {
        Self {
            rt: rt.clone(),
            pool: settings.build(rt),
            size: settings.size,
            acquire_timeout: ms(30_000),
            last_abandoned: Arc::default(),
        }
    }

    /// Returns the number of the write that the latest `ping` has reported as abandoned.
    pub(super) fn last_abandoned(&self) -> Option<i64> {
        *self.last_abandoned.lock()
    }
}

impl Pool for Driver {
    type Connection = Session;

    async fn acquire(&self) -> Result<Session, DriverError> {
        let acquired = timeout(&self.rt, self.acquire_timeout, self.pool.acquire()).await;
        let connection = acquired.map_err(DriverError::other)?;
        Ok(Session { connection, last_abandoned: Arc::clone(&self.last_abandoned) })
    }

    fn discard(session: Session) {
        session.connection.close();
    }

    fn max_size(&self) -> usize {
        self.size
    }
}

/// A connection to a server that grants every lease, accepts every write and finds no entry. No
/// queue is paused.
pub(super) struct Session {
    connection: PooledConnection,
    last_abandoned: Arc<Mutex<Option<i64>>>,
}

impl Connection for Session {
    async fn query(
        &mut self,
        sql: &str,
        params: &[Param<'_>],
    ) -> Result<Option<Vec<u8>>, DriverError> {
        self.connection.run_statement().await;
        if let (true, [.., Param::Int(abandoned)]) = (sql.contains("cache_begin"), params) {
            *self.last_abandoned.lock() = *abandoned;
        }

        Ok(if sql.contains("lease_hold") {
            Some(1_i64.to_be_bytes().to_vec())
        } else if sql.contains(".call(") {
            Some(UNCHANGED_QUEUE.into())
        } else {
            sql.contains("cache_write").then(|| vec![1])
        })
    }
}

/// Whether calls can be held. The tests turn that off to show that their pool would stay jammed.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Holds {
    Off,
    On,
}

impl Holds {
    pub(super) fn node(self, rt: &impl Runtime, pool: impl Pool) -> PostgresNode {
        match self {
            Self::Off => PostgresNode::new(rt, Unlimited(pool)),
            Self::On => PostgresNode::new(rt, pool),
        }
    }

    pub(super) fn jobs(
        self,
        rt: &impl Runtime,
        pool: impl Pool,
        timeout: Duration,
    ) -> PostgresJobs {
        let store = match self {
            Self::Off => PostgresJobs::builder(Unlimited(pool)).timeout(timeout).build(rt),
            Self::On => PostgresJobs::builder(pool).timeout(timeout).build(rt),
        };
        store.expect("valid settings")
    }
}

/// A pool that hides its size, so that it never seems to have a queue.
struct Unlimited<P>(P);

impl<P: Pool> Pool for Unlimited<P> {
    type Connection = P::Connection;

    async fn acquire(&self) -> Result<P::Connection, DriverError> {
        self.0.acquire().await
    }

    fn discard(connection: P::Connection) {
        P::discard(connection);
    }

    fn max_size(&self) -> usize {
        usize::MAX
    }
}

/// Callers of a node's `get`.
#[derive(Clone, Debug)]
pub(super) struct Program {
    pub(super) pool: PoolSettings,
    pub(super) acquire_timeout: Option<Duration>,
    pub(super) callers: Vec<Callers>,
    pub(super) burst: Option<Burst>,
    /// Whether a lease uses the same node, for as long as the first callers arrive.
    pub(super) has_lease: bool,
}

/// Calls that arrive together, and wait a second.
#[derive(Clone, Copy, Debug)]
pub(super) struct Burst {
    pub(super) at: Duration,
    pub(super) calls: usize,
}

pub(super) struct Report {
    /// In the order of the program's `callers`.
    pub(super) visits: Vec<Visits>,
    pub(super) burst_served: usize,
    pub(super) ends_with_lease: bool,
    /// When a call was last seen outside the pool.
    pub(super) last_held: Option<Duration>,
}

impl Program {
    pub(super) fn new(pool: PoolSettings, callers: impl Into<Vec<Callers>>) -> Self {
        Self { pool, acquire_timeout: None, callers: callers.into(), burst: None, has_lease: false }
    }

    /// Panics if a call is held while the pool has no queue.
    pub(super) fn run(&self, seed: u64, holds: Holds) -> Report {
        Sim::run(seed, async |rt| self.run_on(&rt, holds).await)
    }

    async fn run_on(&self, rt: &Sim, holds: Holds) -> Report {
        let mut driver = Driver::new(rt, &self.pool);
        driver.acquire_timeout = self.acquire_timeout.unwrap_or(driver.acquire_timeout);
        let pool = driver.pool.clone();
        let node = holds.node(rt, driver);

        let calls = Cell::new(0);
        let get = async |_| {
            let _call = Counted::new(&calls);
            node.get(b"key").await
        };
        let visits = join_all(self.callers.iter().map(|callers| callers.run(rt, &get)));
        let burst = async {
            let Some(Burst { at, calls }) = self.burst else { return 0 };
            rt.sleep(at).await;
            let results = join_all((0..calls).map(|_| timeout(rt, ms(1_000), get(0)))).await;
            results.iter().filter(|result| matches!(result, Ok(Ok(_)))).count()
        };
        let lease = async { self.has_lease && lead(rt, &node, self.callers[0].during).await };

        let last_held = Cell::new(None);
        let watch = async {
            let began = rt.now();
            loop {
                // A call that has been released takes a poll to reach the pool.
                rt.run_until_stalled().await;
                if calls.get() > pool.users() {
                    assert!(pool.has_queue(), "no call should be held without a queue: {self:?}");
                    last_held.set(Some(rt.now() - began));
                }
                rt.sleep(ms(7)).await;
            }
        };

        let (program, watch) = (pin!(join3(visits, burst, lease)), pin!(watch));
        let Either::Left(((visits, burst_served, ends_with_lease), _)) =
            select(program, watch).await;
        Report { visits, burst_served, ends_with_lease, last_held: last_held.get() }
    }
}

/// Keeps acquiring a lease, and returns whether it is held after `period`.
async fn lead(rt: &Sim, node: &PostgresNode, period: Duration) -> bool {
    let lease = Lease::builder(node, "leader").build(rt).expect("valid settings");
    let end = rt.now() + period;
    let has_led = Cell::new(false);
    while rt.now() < end {
        let work = async |_| {
            let is_in_time = rt.now() < end;
            rt.sleep_until(end).await;
            has_led.set(is_in_time);
        };
        // `has_led` records the outcome.
        let _ = timeout(rt, period, lease.run(work)).await;
        rt.sleep(ms(100)).await;
    }
    has_led.get()
}

/// Counts a call until it ends or is dropped.
struct Counted<'a>(&'a Cell<usize>);

impl<'a> Counted<'a> {
    fn new(calls: &'a Cell<usize>) -> Self {
        calls.set(calls.get() + 1);
        Self(calls)
    }
}

impl Drop for Counted<'_> {
    fn drop(&mut self) {
        self.0.set(self.0.get() - 1);
    }
}
