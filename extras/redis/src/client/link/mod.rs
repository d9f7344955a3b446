//! The multiplexed connection that all calls share.
//!
//! A call appends its command to the shared [`State`] and waits on its [`Reply`]. One task,
//! [`drive`](connection::drive), owns the socket: it writes the queued commands in batches and hands out the replies.
//!
//! # States
//!
//! Each connection attempt starts a new *epoch*.
//!
//! | From | Event | To |
//! | --- | --- | --- |
//! | `Down` | a call arrives after the reconnect backoff, and spawns the task (earlier calls fail immediately) | `Opening` |
//! | `Opening` | the handshake succeeds | `Open` |
//! | `Open` | the server turns out to be the wrong one, such as a replica | `Draining` |
//! | `Draining` | every written command has its reply; queued ones carry over to the next epoch | `Opening` |
//! | `Opening`, `Open`, `Draining` | an I/O error, a timeout or an invalid reply; all pending calls fail | `Down` |
//! | any | the last handle is dropped | `Closed` |
//!
//! # Invariants
//!
//! - Replies are matched to calls by position alone. `calls` has one item per command, in order, and the last `queued` of
//!   them are unwritten. A dropped call keeps its item and its permit until its reply arrives.
//! - A connect may outlast its callers. A call's timeout closes the connection only if the server has had all of that
//!   time to reply.
//! - Commands are written only while `Open`, and never twice.
//! - Operations that carry an old epoch have no effect, so a stale task or call can't disturb a newer connection.
//! - A connection that is lost with pending calls becomes the `orphan`. The next handshake kills it, if the server allows
//!   that, so that its commands can't execute after newer ones.
//! - Near caches are invalidated before the calls of a lost connection fail, and before a new connection's first reply.
//! - No user code runs under the lock: calls are completed and wakers woken after it is released.

mod connection;
mod handshake;
mod state;
#[cfg(feature = "jobs")]
mod subscriptions;
mod tracking;

use std::future::poll_fn;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use mtaio::ConfigError;
use mtaio::cache::NodeError;
use mtaio::limit::{AcquireError, ConcurrencyLimiter, OwnedPermit};
use mtaio::time::timeout;
use mtaio_runtime::{DynRuntime, Runtime, TaskName};
use parking_lot::Mutex;

use self::connection::Driver;
pub(crate) use self::handshake::{exchange, without_arguments};
use self::state::{Position, Reply, State};
use self::tracking::Tracking;
use crate::client::builder::RedisBuilder;
use crate::client::stats::RedisStats;
use crate::protocol::commands::{Facts, Sharding};
use crate::protocol::error::ConnectionError;
use crate::protocol::reply::WrongServer;
use crate::protocol::resp::{Frame, encoded_len};
use crate::transport::connector::Connector;

pub(crate) struct Link {
    rt: DynRuntime,
    pub(crate) settings: RedisBuilder,
    connector: Box<dyn Connector>,
    /// Bounds the number and total size of calls in flight.
    permits: ConcurrencyLimiter,
    state: Mutex<State>,
    pub(crate) tracking: Tracking,
    #[cfg(feature = "jobs")]
    subscriptions: subscriptions::Subscriptions,
    pub(crate) facts: Facts,
    /// Whether the server was a replica at the last role check.
    is_replica: AtomicBool,
    counters: Counters,
}

#[derive(Default)]
struct Counters {
    calls: AtomicU64,
    failed: AtomicU64,
    connections: AtomicU64,
    invalidations: AtomicU64,
}

const TASK: TaskName = TaskName::new("mtaio-redis connection");
/// This many bytes of a command count as one call.
const UNIT: usize = 1 << 14;

impl Link {
    /// Validates the settings that `RedisBuilder` doesn't check itself.
    pub(crate) fn new(
        rt: &DynRuntime,
        mut settings: RedisBuilder,
        mut connector: impl Connector,
    ) -> Result<Self, ConfigError> {
        connector.set_runtime(DynRuntime::new(rt));
        // A proxy may close the connection on a command that it doesn't know.
        let facts = Facts::new(settings.max_size, !settings.endpoint.is_resp2);
        let facts = facts.with_key_prefix(&settings.key_prefix)?;
        let tracking = Tracking::new(&settings.tracked, settings.key_prefix.len())?;
        for tracked in &mut settings.tracked {
            *tracked = facts.prefixed(tracked).into_owned();
        }
        Ok(Self {
            rt: rt.clone(),
            connector: Box::new(connector),
            permits: ConcurrencyLimiter::new(rt, settings.max_in_flight)?,
            state: Mutex::new(State::new(settings.backoff.delays(rt)?)),
            tracking,
            #[cfg(feature = "jobs")]
            subscriptions: subscriptions::Subscriptions::new(),
            facts,
            is_replica: AtomicBool::new(false),
            counters: Counters::default(),
            settings,
        })
    }

    pub(crate) fn sharding(&self) -> Sharding {
        self.state.lock().sharding
    }

    /// Sends a command. Returns the reply, which may be an error, and the epoch of its connection.
    ///
    /// If the future is dropped after the command was queued, the command may still be executed, and its
    /// reply is discarded.
    pub(crate) async fn call(self: &Arc<Self>, parts: &[&[u8]]) -> Result<(Frame, u64), NodeError> {
        self.counters.calls.fetch_add(1, Ordering::Relaxed);
        let limit = self.settings.timeout;
        let mut place = None;
        let result = timeout(&self.rt, limit, self.ask(parts, &mut place)).await;
        let result = result.unwrap_or_else(|elapsed| {
            let now = self.rt.now();
            let is_silent = |place: &Position| self.state.lock().is_silent_for(limit, place, now);
            if !elapsed.is_inherited()
                && let Some(Position { epoch, .. }) = place.filter(is_silent)
            {
                self.fail(epoch, &ConnectionError::Silent { limit });
            }
            Err(elapsed.into())
        });
        if result.is_err() {
            self.counters.failed.fetch_add(1, Ordering::Relaxed);
        }
        result
    }

    async fn ask(
        self: &Arc<Self>,
        parts: &[&[u8]],
        place: &mut Option<Position>,
    ) -> Result<(Frame, u64), NodeError> {
        let units = u32::try_from(encoded_len(parts) / UNIT).unwrap_or(u32::MAX);
        let weight = units.saturating_add(1).min(self.permits.limit());
        let permit =
            self.permits.acquire_many_owned(weight).await.map_err(|error| match error {
                AcquireError::Elapsed(elapsed) => elapsed.into(),
                other => NodeError::unavailable(other),
            })?;
        let reply = Arc::new(Reply::default());
        *place = Some(self.queue(parts, permit, &reply)?);
        poll_fn(|cx| reply.poll(cx)).await.map_err(|error| error.into_node_error(None))
    }

    /// Queues a command, and spawns the connection task if there is none.
    fn queue(
        self: &Arc<Self>,
        parts: &[&[u8]],
        permit: OwnedPermit,
        reply: &Arc<Reply>,
    ) -> Result<Position, NodeError> {
        let now = self.rt.now();
        let mut state = self.state.lock();
        let mut begun = None;
        if state.is_down() {
            if let Some((error, retry_after)) = state.refusal(now) {
                drop(state);
                return Err(error.into_node_error(Some(retry_after)));
            }
            begun = Some(state.begin());
        }
        let place = state.queue(parts, permit, reply, now);
        let task_waker = Arc::clone(&state.task_waker);
        drop(state);
        if begun.is_some() {
            let driver = Driver::new(Arc::clone(self), place.epoch, task_waker);
            self.rt.spawn_detached(TASK, connection::drive(driver));
        } else {
            task_waker.wake();
        }
        Ok(place)
    }

    /// Closes connection `epoch` after a reply of the wrong type, because later replies may be out of step.
    pub(crate) fn poison(&self, epoch: u64, reason: &str) {
        self.fail(epoch, &ConnectionError::Garbage(reason.into()));
    }

    /// Replaces connection `epoch` because it leads to the wrong server. If the backoff doesn't allow that yet, returns
    /// the remaining delay.
    pub(crate) fn replace(&self, epoch: u64, reason: WrongServer) -> Option<Duration> {
        let now = self.rt.now();
        self.change(|state| state.replace(epoch, reason, now)).err()
    }

    /// Closes the connection, after the last handle of the node was dropped.
    pub(crate) fn close(&self) {
        self.change(State::close);
        #[cfg(feature = "jobs")]
        self.subscriptions.close();
    }

    /// Ends the connection `epoch` with an error, which all of its calls get.
    fn fail(&self, epoch: u64, error: &ConnectionError) {
        let now = self.rt.now();
        let Ok(calls) = self.change(|state| state.fail(epoch, error, now)) else { return };
        // Invalidate before failing the calls, since their callers may read the near cache again.
        self.tracking.lost();
        for call in calls {
            call.complete(Err(error.clone()));
        }
    }

    /// Changes the state and wakes the connection task.
    fn change<T>(&self, change: impl FnOnce(&mut State) -> T) -> T {
        let mut state = self.state.lock();
        let result = change(&mut state);
        let task_waker = Arc::clone(&state.task_waker);
        drop(state);
        task_waker.wake();
        result
    }

    pub(crate) fn stats(&self) -> RedisStats {
        let state = self.state.lock();
        let (is_connected, in_flight) = (state.is_connected(), state.in_flight());
        drop(state);
        let count = |counter: &AtomicU64| counter.load(Ordering::Relaxed);
        RedisStats {
            calls: count(&self.counters.calls),
            failed: count(&self.counters.failed),
            connections: count(&self.counters.connections),
            invalidations: count(&self.counters.invalidations),
            in_flight,
            is_connected,
            is_tracking: is_connected && self.tracking.is_reported(),
            is_replica: is_connected && self.is_replica.load(Ordering::Relaxed),
        }
    }
}
