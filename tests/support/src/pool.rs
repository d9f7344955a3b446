//! A connection pool whose queue can get as long as callers wait.
//!
//! Like those of sqlx and deadpool, it is FIFO, and it connects in the caller's future. So a call
//! that gets its slot just before its caller leaves takes the connect with it, and a busy pool
//! stays empty after an outage.

use std::future::pending;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use mtaio_runtime::{DynRuntime, Instant, Runtime, RuntimeExt};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use crate::callers::Callers;

/// A pool and its server.
#[derive(Clone, Debug)]
pub struct PoolSettings {
    pub size: usize,
    pub connect: Duration,
    pub statement: Duration,
    /// When the server is silent, measured from the pool's creation.
    pub outage: Range<Duration>,
    pub silence: Silence,
}

/// What happens to a connect or a statement that starts during the outage.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Silence {
    /// It continues afterwards, as when the server was frozen.
    Stalls,
    /// It never ends, as when the server has vanished.
    Swallows,
}

impl PoolSettings {
    /// Returns callers that keep the queue as long as they wait, once an outage has filled it. Each
    /// then has a slot for half the time of a connect.
    pub fn jamming_callers(&self, leave_after: Duration, during: Duration) -> Callers {
        Callers { every: self.connect / (2 * self.size as u32), leave_after, during }
    }

    pub fn build(&self, rt: &impl Runtime) -> FifoPool {
        FifoPool(Arc::new(Shared {
            rt: DynRuntime::new(rt),
            settings: self.clone(),
            created: rt.now(),
            slots: Arc::new(Semaphore::new(self.size)),
            idle: AtomicUsize::new(0),
            users: AtomicUsize::new(0),
        }))
    }
}

/// A pool that starts without connections. Clones share it.
#[derive(Clone)]
pub struct FifoPool(Arc<Shared>);

struct Shared {
    rt: DynRuntime,
    settings: PoolSettings,
    created: Instant,
    slots: Arc<Semaphore>,
    idle: AtomicUsize,
    users: AtomicUsize,
}

impl FifoPool {
    /// Waits for a slot, and connects unless a connection is idle.
    pub async fn acquire(&self) -> PooledConnection {
        let user = User::new(&self.0);
        let slot = Arc::clone(&self.0.slots).acquire_owned().await.expect("it is never closed");

        let take = |idle: usize| idle.checked_sub(1);
        if self.0.idle.try_update(Ordering::SeqCst, Ordering::SeqCst, take).is_err() {
            self.0.round_trip(self.0.settings.connect).await;
        }
        PooledConnection { user, is_open: true, _slot: slot }
    }

    /// Returns the number of calls that have a slot, or wait for one.
    pub fn users(&self) -> usize {
        self.0.users.load(Ordering::SeqCst)
    }

    pub fn has_queue(&self) -> bool {
        self.users() > self.0.settings.size
    }
}

impl Shared {
    async fn round_trip(&self, latency: Duration) {
        let PoolSettings { outage, silence, .. } = &self.settings;
        if outage.contains(&(self.rt.now() - self.created)) {
            match silence {
                Silence::Stalls => self.rt.sleep_until(self.created + outage.end).await,
                Silence::Swallows => pending().await,
            }
        }
        self.rt.sleep(latency).await;
    }
}

/// Dropping it returns it to the pool.
pub struct PooledConnection {
    user: User,
    is_open: bool,
    _slot: OwnedSemaphorePermit,
}

impl PooledConnection {
    pub async fn run_statement(&mut self) {
        let pool = &self.user.0;
        pool.round_trip(pool.settings.statement).await;
    }

    /// Frees the slot, whose next user has to connect.
    pub fn close(mut self) {
        self.is_open = false;
    }
}

impl Drop for PooledConnection {
    fn drop(&mut self) {
        self.user.0.idle.fetch_add(usize::from(self.is_open), Ordering::SeqCst);
    }
}

/// Counts a call in [`FifoPool::users`].
struct User(Arc<Shared>);

impl User {
    fn new(pool: &Arc<Shared>) -> Self {
        pool.users.fetch_add(1, Ordering::SeqCst);
        Self(Arc::clone(pool))
    }
}

impl Drop for User {
    fn drop(&mut self) {
        self.0.users.fetch_sub(1, Ordering::SeqCst);
    }
}
