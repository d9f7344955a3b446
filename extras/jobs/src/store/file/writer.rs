//! Queues the calls to a file, and decides which thread commits them.
//!
//! Calls wait in an inbox. The caller that finds the writer [idle](State::Idle) schedules a [`Drain`], which commits
//! batches until the inbox is empty. At most one drain runs at a time.
//!
//! Drains start out on the runtime's blocking pool, because the simulator and tokio's paused clock only wait for work
//! that they know about. If the pool keeps a drain waiting, the writer starts a thread of its own and uses it from then
//! on. The delay is measured on the runtime's clock, which stands still in those tests while blocking work is pending.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::pin::pin;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, mpsc};
use std::time::Duration;
use std::{mem, thread};

use futures_channel::oneshot;
use futures_util::future::{Either, select};
use mtaio_runtime::{DynRuntime, Runtime, RuntimeExt};

use super::batch::{Calls, Committer, Request};
use super::engine::{Engine, FileRows};
use crate::store::by_ledger::CallKind;
use crate::store::ledger::{Done, Ledger};
use crate::store::{QueueInfo, StoreError};
use crate::sync::lock;

/// Calls still run after their futures were dropped. Once this many abandoned calls are waiting, new client calls are
/// rejected. Other calls need no limit, because each has a caller that is waiting for it.
const MAX_ABANDONED: usize = 10_000;

/// The maximum number of calls in one transaction, which bounds the latency of the first call.
const MAX_BATCH: usize = 256;

/// The maximum number of client calls in one transaction while workers are active. A run waits for each take before it
/// sends the next, so its throughput depends on how often the writer commits.
const MAX_SHARED_BATCH: usize = 64;

/// How long the blocking pool may keep a drain waiting.
const MAX_POOL_DELAY: Duration = Duration::from_millis(10);

pub(super) struct Writer {
    inbox: Mutex<Inbox>,
    /// Locked for the duration of a drain. `None` once the store is closed.
    committer: Mutex<Option<Committer>>,
    threading: Threading,
    abandoned: Arc<AtomicUsize>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Threading {
    /// Always use the blocking pool. This is for simulated disks, which must stay deterministic.
    Pool,
    PoolOrOwnThread,
}

#[derive(Default)]
struct Inbox {
    workers: Calls,
    clients: Calls,
    state: State,
    /// The writer's dedicated thread, started on demand. It exits when this is dropped.
    thread: Option<mpsc::Sender<Drain>>,
}

#[derive(Clone, Copy, Default, PartialEq, Eq)]
enum State {
    /// The inbox is empty.
    #[default]
    Idle,
    /// A drain is waiting for a thread.
    Scheduled,
    Running,
}

/// Closes the file when dropped. It waits for a running drain, so the file can be reopened immediately.
pub(super) struct CloseOnDrop(pub(super) Arc<Writer>);

impl Drop for CloseOnDrop {
    fn drop(&mut self) {
        drop(lock(&self.0.committer).take());
    }
}

impl Writer {
    pub(super) fn new(engine: Engine, threading: Threading) -> Self {
        let committer = Mutex::new(Some(Committer::new(engine)));
        Self { inbox: Mutex::default(), committer, threading, abandoned: Arc::default() }
    }

    /// Runs `work` on a queue, and returns its result once the changes are on disk.
    pub(super) async fn call<T, F>(
        self: &Arc<Self>,
        queue: &QueueInfo,
        kind: CallKind,
        work: F,
    ) -> Result<Done<T>, StoreError>
    where
        T: Send + 'static,
        F: Fn(&mut Ledger<'_, FileRows<'_>>) -> Result<T, StoreError> + Send + 'static,
    {
        if kind == CallKind::Client && self.abandoned.load(Ordering::Relaxed) >= MAX_ABANDONED {
            return Err(StoreError::unavailable(
                "too many cancelled calls are waiting for the disk",
            ));
        }
        let (reply, mut result) = oneshot::channel();
        let (_caller, ticket) = Caller::new(&self.abandoned);
        let info = queue.clone();
        let call = Box::new(Request { info, kind, work, done: None, reply, ticket });
        let (state, thread) = {
            let mut inbox = lock(&self.inbox);
            match kind {
                CallKind::Worker => inbox.workers.push_back(call),
                CallKind::Client => inbox.clients.push_back(call),
            }
            let state = inbox.state;
            if state == State::Idle {
                inbox.state = State::Scheduled;
            }
            (state, inbox.thread.clone())
        };
        if state == State::Idle {
            let drain = Drain::new(self, &queue.rt, thread.is_some());
            match &thread {
                Some(thread) => drop(thread.send(drain)),
                None => queue.rt.spawn_blocking(Box::new(move || drain.run())),
            }
        }
        // Every waiting caller checks for a stalled pool, because the one that scheduled the drain may be cancelled.
        let waits_for_pool = state != State::Running && thread.is_none();
        drop(thread);
        if waits_for_pool && self.threading == Threading::PoolOrOwnThread {
            match select(&mut result, pin!(queue.rt.sleep(MAX_POOL_DELAY))).await {
                Either::Left((result, _)) => return result.unwrap_or(Err(StoreError::RuntimeGone)),
                Either::Right(_) => self.leave_pool(&queue.rt),
            }
        }
        result.await.unwrap_or(Err(StoreError::RuntimeGone))
    }

    /// Moves to a dedicated thread if the pool still hasn't started the drain. If the OS refuses to start a thread, the
    /// drain stays with the pool.
    fn leave_pool(self: &Arc<Self>, rt: &DynRuntime) {
        let mut inbox = lock(&self.inbox);
        if inbox.state != State::Scheduled || inbox.thread.is_some() {
            return;
        }
        let (sender, drains) = mpsc::channel();
        let thread = thread::Builder::new().name("mtaio-jobs-file".to_owned());
        // Like a pool thread, this one survives a drain that panics.
        let run = |drain: Drain| drop(catch_unwind(AssertUnwindSafe(|| drain.run())));
        if thread.spawn(move || drains.into_iter().for_each(run)).is_ok() {
            inbox.thread = Some(sender.clone());
            drop(inbox);
            drop(sender.send(Drain::new(self, rt, true)));
        }
    }
}

impl Inbox {
    /// Takes the calls for the next transaction, workers first.
    fn next_batch(&mut self, had_workers: bool) -> Calls {
        let is_shared = had_workers || !self.workers.is_empty();
        let max_clients = if is_shared { MAX_SHARED_BATCH } else { MAX_BATCH };
        let workers = self.workers.len().min(MAX_BATCH - MAX_SHARED_BATCH);
        let clients = self.clients.len().min(max_clients);
        self.workers.drain(..workers).chain(self.clients.drain(..clients)).collect()
    }

    /// Puts back the calls that didn't fit in a transaction.
    fn requeue(&mut self, calls: Calls) {
        for call in calls.into_iter().rev() {
            match call.kind() {
                CallKind::Worker => self.workers.push_front(call),
                CallKind::Client => self.clients.push_front(call),
            }
        }
    }
}

/// Commits batches until the inbox is empty.
///
/// If it panics, or is dropped by a runtime that shuts down, the waiting calls fail and the writer is idle again.
struct Drain {
    writer: Arc<Writer>,
    rt: DynRuntime,
    is_on_own_thread: bool,
    is_done: bool,
}

impl Drain {
    fn new(writer: &Arc<Writer>, rt: &DynRuntime, is_on_own_thread: bool) -> Self {
        let (writer, rt) = (Arc::clone(writer), rt.clone());
        Self { writer, rt, is_on_own_thread, is_done: false }
    }

    fn run(mut self) {
        {
            let mut inbox = lock(&self.writer.inbox);
            if self.is_superseded(&inbox) {
                return;
            }
            inbox.state = State::Running;
        }
        let mut committer = lock(&self.writer.committer);
        let Some(committer) = committer.as_mut() else { return };
        let (mut calls, mut had_workers) = (Calls::new(), false);
        loop {
            {
                let mut inbox = lock(&self.writer.inbox);
                inbox.requeue(calls);
                calls = inbox.next_batch(had_workers);
                if calls.is_empty() {
                    inbox.state = State::Idle;
                    self.is_done = true;
                    return;
                }
            }
            had_workers = calls.front().is_some_and(|call| call.kind() == CallKind::Worker);
            committer.commit(&mut calls, &self.rt);
        }
    }

    /// Returns whether the writer moved to its own thread while this drain was waiting in the pool.
    const fn is_superseded(&self, inbox: &Inbox) -> bool {
        !self.is_on_own_thread && inbox.thread.is_some()
    }
}

impl Drop for Drain {
    fn drop(&mut self) {
        if self.is_done {
            return;
        }
        let mut inbox = lock(&self.writer.inbox);
        if self.is_superseded(&inbox) {
            return;
        }
        inbox.state = State::Idle;
        let calls = (mem::take(&mut inbox.workers), mem::take(&mut inbox.clients));
        drop(inbox);
        drop(calls);
    }
}

/// Counts a call as abandoned from when its [`Caller`] is dropped until the call has been committed.
pub(super) struct Ticket {
    _shared: Arc<Abandoned>,
}

/// Held by the future that waits for a call.
struct Caller(Arc<Abandoned>);

/// Undoes the caller's increment once the ticket is gone too.
struct Abandoned(Arc<AtomicUsize>);

impl Caller {
    fn new(count: &Arc<AtomicUsize>) -> (Self, Ticket) {
        let shared = Arc::new(Abandoned(Arc::clone(count)));
        (Self(Arc::clone(&shared)), Ticket { _shared: shared })
    }
}

impl Drop for Caller {
    fn drop(&mut self) {
        self.0.0.fetch_add(1, Ordering::Relaxed);
    }
}

impl Drop for Abandoned {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::Relaxed);
    }
}
