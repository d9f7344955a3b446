use std::collections::VecDeque;
use std::mem;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use futures_util::task::AtomicWaker;
use mtaio::limit::OwnedPermit;
use mtaio::time::Delays;
use mtaio_runtime::{DynRuntime, Instant};
use parking_lot::Mutex;

use super::handshake::{Greeting, Identity};
use crate::protocol::commands::Sharding;
use crate::protocol::error::ConnectionError;
use crate::protocol::reply::WrongServer;
use crate::protocol::resp::{Frame, encode};

/// The state shared by the calls and the connection task. See the [module](super) for its invariants.
pub(super) struct State {
    phase: Phase,
    epoch: u64,
    /// Wakes the task of this epoch.
    pub(super) task_waker: Arc<AtomicWaker>,
    /// The encoded commands waiting to be written, and how many there are.
    out: Vec<u8>,
    queued: usize,
    /// The calls that get the next replies, which arrive in the order of the commands.
    calls: VecDeque<PendingCall>,
    /// The number of replies in this epoch.
    replies: u64,
    /// When the handshake of the current or last connection ended.
    opened_at: Instant,
    /// When the server last replied, or when a command was written while no reply was due.
    since: Instant,
    /// The server's identifier for this connection.
    identity: Option<Identity>,
    /// A lost connection whose commands the server may still execute.
    pub(super) orphan: Option<Identity>,
    /// Whether the current or last server has all keys.
    pub(super) sharding: Sharding,
    /// The most recent error, if no reply has arrived since.
    last_error: Option<ConnectionError>,
    /// When the next connection may be opened.
    reconnect: Throttle,
    /// Throttles replacing a connection to the wrong server, because the connector may keep reaching that server.
    replacement: Throttle,
    /// The time of the last error that indicates a wrong server.
    wrong_at: Option<Instant>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Phase {
    /// There is no connection; the next call opens one.
    Down,
    /// The connection is being opened. Calls are queued.
    Opening,
    Open,
    /// The connection is being replaced: written commands still get replies, and new ones wait for the
    /// next connection.
    Draining,
    /// The node was dropped.
    Closed,
}

/// Why the task of a connection stops.
#[derive(Debug)]
pub(super) enum End {
    Failed(ConnectionError),
    /// A call has closed this connection already.
    Stale,
    /// The connection must be replaced, and all of its commands have replies.
    Drained,
}

/// Records when a call was queued, relative to the connection's replies.
#[derive(Clone, Copy, Debug)]
pub(super) struct Position {
    pub(super) epoch: u64,
    /// The number of replies that had arrived when the command was queued.
    replies: u64,
    queued_at: Instant,
}

/// After this long without a wrong-server error, the replacement backoff resets.
const QUIET: Duration = Duration::from_mins(1);

impl State {
    pub(super) fn new(delays: Delays<DynRuntime>) -> Self {
        Self {
            phase: Phase::Down,
            epoch: 0,
            task_waker: Arc::default(),
            out: Vec::new(),
            queued: 0,
            calls: VecDeque::new(),
            replies: 0,
            opened_at: Instant::ZERO,
            since: Instant::ZERO,
            identity: None,
            orphan: None,
            sharding: Sharding::None,
            last_error: None,
            reconnect: Throttle::new(delays.clone()),
            replacement: Throttle::new(delays),
            wrong_at: None,
        }
    }

    pub(super) fn is_down(&self) -> bool {
        self.phase == Phase::Down
    }

    pub(super) const fn is_connected(&self) -> bool {
        matches!(self.phase, Phase::Open | Phase::Draining)
    }

    pub(super) fn in_flight(&self) -> usize {
        self.calls.len()
    }

    /// Returns the last error and the remaining backoff, unless a connection attempt is due.
    pub(super) fn refusal(&self, now: Instant) -> Option<(ConnectionError, Duration)> {
        self.last_error.clone().zip(self.reconnect.wait(now))
    }

    /// Starts an epoch. Returns the previous waker, which must be dropped outside the lock.
    pub(super) fn begin(&mut self) -> Arc<AtomicWaker> {
        self.begin_epoch();
        mem::take(&mut self.task_waker)
    }

    /// Begins the epoch after `epoch`, whose connection is drained. Waiting commands are kept.
    pub(super) fn begin_after(&mut self, epoch: u64) -> Result<u64, End> {
        self.check(epoch)?;
        self.begin_epoch();
        Ok(self.epoch)
    }

    fn begin_epoch(&mut self) {
        self.phase = Phase::Opening;
        self.epoch += 1;
        self.replies = 0;
        self.identity = None;
    }

    /// Fails unless `epoch` is the current connection.
    pub(super) fn check(&self, epoch: u64) -> Result<(), End> {
        let is_over = matches!(self.phase, Phase::Down | Phase::Closed);
        if self.epoch == epoch && !is_over { Ok(()) } else { Err(End::Stale) }
    }

    pub(super) fn open(&mut self, epoch: u64, greeting: Greeting, now: Instant) -> Result<(), End> {
        self.check(epoch)?;
        self.phase = Phase::Open;
        self.identity = greeting.identity;
        self.sharding = greeting.sharding;
        self.orphan = None;
        self.opened_at = now;
        self.since = now;
        Ok(())
    }

    /// Queues a command.
    pub(super) fn queue(
        &mut self,
        parts: &[&[u8]],
        permit: OwnedPermit,
        reply: &Arc<Reply>,
        now: Instant,
    ) -> Position {
        encode(&mut self.out, parts);
        self.queued += 1;
        self.calls.push_back(PendingCall { reply: Some(Arc::clone(reply)), permit: Some(permit) });
        Position { epoch: self.epoch, replies: self.replies, queued_at: now }
    }

    /// Queues a `PING` whose reply is ignored.
    pub(super) fn ping(&mut self, epoch: u64, now: Instant) -> Result<(), End> {
        self.check(epoch)?;
        encode(&mut self.out, &[b"PING"]);
        self.queued += 1;
        self.calls.push_back(PendingCall { reply: None, permit: None });
        self.since = now;
        Ok(())
    }

    /// Ready when there are commands to write.
    pub(super) fn poll_queued(&self, epoch: u64) -> Poll<Result<(), End>> {
        self.check(epoch)?;
        match self.phase {
            Phase::Draining if self.awaiting_reply() == 0 => Poll::Ready(Err(End::Drained)),
            Phase::Open if self.queued > 0 => Poll::Ready(Ok(())),
            _ => Poll::Pending,
        }
    }

    /// Swaps the waiting commands with an empty buffer.
    pub(super) fn take_queued(
        &mut self,
        epoch: u64,
        out: &mut Vec<u8>,
        now: Instant,
    ) -> Result<(), End> {
        self.check(epoch)?;
        if self.phase == Phase::Open {
            if self.awaiting_reply() == 0 {
                self.since = now;
            }
            mem::swap(&mut self.out, out);
            self.queued = 0;
        }
        Ok(())
    }

    /// The number of commands that were written and have no reply yet.
    fn awaiting_reply(&self) -> usize {
        self.calls.len() - self.queued
    }

    /// Returns when the server went silent, and whether a reply is due.
    pub(super) fn silence(&self) -> (Instant, bool) {
        (self.since, self.awaiting_reply() > 0)
    }

    /// Dequeues the pending calls that the next `count` replies answer. Returns fewer if some replies are unsolicited.
    pub(super) fn deliver(
        &mut self,
        epoch: u64,
        count: usize,
        now: Instant,
    ) -> Result<Vec<PendingCall>, End> {
        self.check(epoch)?;
        let count = count.min(self.awaiting_reply());
        self.replies += count as u64;
        self.since = now;
        self.last_error = None;
        Ok(self.calls.drain(..count).collect())
    }

    /// Whether the current connection has had `limit` to reply to a call, and has sent no reply.
    ///
    /// The time that the call has waited for a permit or for the handshake doesn't count. Otherwise
    /// a call that is about to time out would close a connection that has just opened.
    pub(super) fn is_silent_for(&self, limit: Duration, place: &Position, now: Instant) -> bool {
        let has_no_reply = (self.epoch, self.replies) == (place.epoch, place.replies);
        let sendable_at = place.queued_at.max(self.opened_at);
        self.is_connected() && has_no_reply && now - sendable_at >= limit
    }

    /// Replaces connection `epoch` because it leads to the wrong server. If the backoff doesn't allow that yet, returns
    /// the remaining delay.
    pub(super) fn replace(
        &mut self,
        epoch: u64,
        reason: WrongServer,
        now: Instant,
    ) -> Result<(), Duration> {
        if self.phase != Phase::Open || self.epoch != epoch {
            return Ok(());
        }
        if self.wrong_at.is_none_or(|last| now - last > QUIET) {
            self.replacement.restart(now);
            if reason == WrongServer::Possible {
                self.replacement.delay(now);
            }
        }
        self.wrong_at = Some(now);
        if let Some(kept) = self.replacement.wait(now) {
            return Err(kept);
        }
        self.replacement.delay(now);
        self.phase = Phase::Draining;
        Ok(())
    }

    /// Ends connection `epoch` and returns its calls. Reconnecting is immediate, unless the previous connection
    /// failed too.
    pub(super) fn fail(
        &mut self,
        epoch: u64,
        error: &ConnectionError,
        now: Instant,
    ) -> Result<VecDeque<PendingCall>, End> {
        self.check(epoch)?;
        self.phase = Phase::Down;
        let identity = self.identity.take();
        if !self.calls.is_empty() && identity.is_some() {
            self.orphan = identity;
        }
        match self.last_error.replace(error.clone()) {
            None => self.reconnect.restart(now),
            Some(_) => self.reconnect.delay(now),
        }
        self.out.clear();
        self.queued = 0;
        Ok(mem::take(&mut self.calls))
    }

    /// Closes the link permanently.
    pub(super) fn close(&mut self) {
        self.phase = Phase::Closed;
    }
}

/// Spaces attempts according to a backoff.
struct Throttle {
    /// The full sequence of delays.
    all: Delays<DynRuntime>,
    left: Delays<DynRuntime>,
    due: Instant,
}

impl Throttle {
    fn new(all: Delays<DynRuntime>) -> Self {
        Self { left: all.clone(), all, due: Instant::ZERO }
    }

    /// Resets the backoff, and makes the next attempt due immediately.
    fn restart(&mut self, now: Instant) {
        self.left = self.all.clone();
        self.due = now;
    }

    fn delay(&mut self, now: Instant) {
        self.due = now.saturating_add(self.left.next().unwrap_or_default());
    }

    /// The time until the next attempt, if it is not due.
    fn wait(&self, now: Instant) -> Option<Duration> {
        self.due.checked_duration_since(now).filter(|wait| !wait.is_zero())
    }
}

/// A command awaiting its reply.
pub(super) struct PendingCall {
    /// `None` if the reply is ignored.
    reply: Option<Arc<Reply>>,
    /// Held until the reply arrives, even if the call was dropped.
    permit: Option<OwnedPermit>,
}

/// The reply and the epoch of its connection.
type CallResult = Result<(Frame, u64), ConnectionError>;

impl PendingCall {
    pub(super) fn complete(self, result: CallResult) {
        drop(self.permit);
        if let Some(reply) = self.reply {
            *reply.result.lock() = Some(result);
            reply.waker.wake();
        }
    }
}

/// The slot that receives a call's reply.
#[derive(Default)]
pub(super) struct Reply {
    result: Mutex<Option<CallResult>>,
    waker: AtomicWaker,
}

impl Reply {
    pub(super) fn poll(&self, cx: &Context<'_>) -> Poll<CallResult> {
        self.waker.register(cx.waker());
        self.result.lock().take().map_or(Poll::Pending, Poll::Ready)
    }
}
