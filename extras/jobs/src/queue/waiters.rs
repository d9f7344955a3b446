//! The calls to [`JobQueue::wait`](crate::JobQueue::wait). One task looks up the jobs for all of them, in batches.
//!
//! The task has two loops, each with at most one call in flight. One serves new waiters and jobs that this process has just
//! ended, and the other polls for the rest. After each round, a loop rests several times as long as the round took, so
//! waiters take a small share of the store's time however many there are.

use std::collections::{BTreeMap, BTreeSet};
use std::pin::pin;
use std::sync::{Arc, Mutex, Weak};
use std::time::Duration;

use event_listener::Event;
use futures_channel::oneshot;
use futures_util::future::{Either, join, select};
use mtaio::Retryable;
use mtaio_runtime::{Ambient, DynRuntime, Instant, Runtime, RuntimeExt, Task};

use super::Shared;
use crate::JobStatus;
use crate::store::{Detail, JobRecord, StoreError};
use crate::sync::lock;
use crate::validate::check_name;

/// The interval at which a job is polled starts at the minimum, and doubles up to the maximum.
const MIN_INTERVAL: Duration = Duration::from_millis(5);
const MAX_INTERVAL: Duration = Duration::from_millis(500);

/// A loop rests this many times as long as its last round took, up to its maximum.
const REST_FACTOR: u32 = 9;
const MAX_URGENT_REST: Duration = Duration::from_millis(100);
const MAX_POLL_REST: Duration = Duration::from_secs(5);

/// The read of finished jobs counts toward the rest for at most this long, or as long as the poll
/// before it. It may just be waiting for a standby, and happens once per job however long we rest.
const MAX_COUNTED_READ: Duration = Duration::from_millis(50);

/// How many jobs one call looks up. A renewal waits for at most one such call per loop.
const MAX_BATCH: usize = 250;

/// How long a waiter tolerates an unreachable store.
const MAX_OUTAGE: Duration = Duration::from_secs(30);

/// Keeps the task running. Each waiter holds it.
pub(crate) struct Poller {
    waiters: Arc<Waiters>,
    /// Set right after the poller is published, so that no lock is held while spawning.
    task: Mutex<Option<Task<()>>>,
}

struct Waiters {
    queue: Weak<Shared>,
    rt: DynRuntime,
    state: Mutex<State>,
    has_urgent: Event,
    has_checked: Event,
}

/// The id of a job, and a number that identifies its waiter.
type Ticket = (String, u64);

#[derive(Default)]
struct State {
    waiting: BTreeMap<Ticket, Waiter>,
    urgent: BTreeSet<Ticket>,
    last_number: u64,
    /// The task has ended, because the store panicked or the runtime shut down.
    is_closed: bool,
}

struct Waiter {
    reply: oneshot::Sender<Result<JobStatus, StoreError>>,
    interval: Duration,
    poll_at: Instant,
    reached_at: Instant,
}

pub(super) async fn wait(queue: &Arc<Shared>, id: &str) -> Result<JobStatus, StoreError> {
    if check_name("id", id).is_err() {
        return queue.status(id).await;
    }
    let (reply, replied) = oneshot::channel();
    let poller = poller(queue);
    let _registration = Registration { ticket: poller.waiters.add(id, reply), poller };
    replied.await.unwrap_or(Err(StoreError::RuntimeGone))
}

/// Has the waiters of these jobs look at them now, because they may have ended.
pub(super) fn wake<'a>(queue: &Shared, ids: impl IntoIterator<Item = &'a str>) {
    let Some(poller) = lock(&queue.poller).upgrade() else { return };
    let mut state = lock(&poller.waiters.state);
    let State { waiting, urgent, .. } = &mut *state;
    for id in ids {
        let of_job = waiting.range((id.to_owned(), 0)..).take_while(|((job, _), _)| job == id);
        urgent.extend(of_job.map(|(ticket, _)| ticket.clone()));
    }
    drop(state);
    poller.waiters.has_urgent.notify(1);
}

fn poller(queue: &Arc<Shared>) -> Arc<Poller> {
    let mut current = lock(&queue.poller);
    if let Some(poller) = current.upgrade() {
        return poller;
    }
    let waiters = Arc::new(Waiters {
        queue: Arc::downgrade(queue),
        rt: queue.info.rt.clone(),
        state: Mutex::default(),
        has_urgent: Event::new(),
        has_checked: Event::new(),
    });
    let closing = Closing(Arc::clone(&waiters));
    let poller = Arc::new(Poller { waiters, task: Mutex::new(None) });
    *current = Arc::downgrade(&poller);
    drop(current);
    let serve = async move {
        let Closing(waiters) = &closing;
        join(waiters.serve_urgent(), waiters.keep_polling()).await;
    };
    let spawn = || queue.info.rt.spawn_named(format!("job waiters {}", queue.info.name), serve);
    let task = Ambient::current().without_deadline().enter(spawn);
    *lock(&poller.task) = Some(task);
    poller
}

/// The jobs of a batch that have ended.
struct Finished {
    /// According to the poll.
    ids: BTreeSet<String>,
    /// The result of their durable read.
    statuses: Result<BTreeMap<String, JobStatus>, StoreError>,
    /// The time that doesn't count toward the rest. See [`MAX_COUNTED_READ`].
    extra_time: Duration,
}

impl Finished {
    /// A missing standby doesn't concern the waiters of jobs that are still running.
    fn get(&self, id: &str) -> Result<Option<&JobStatus>, &StoreError> {
        if self.ids.contains(id) { Ok(self.statuses.as_ref()?.get(id)) } else { Ok(None) }
    }
}

/// Reads those jobs that have ended, without reading the payloads and steps of the others.
async fn find_finished(queue: &Shared, ids: Vec<String>) -> Result<Finished, StoreError> {
    let rt = &queue.info.rt;
    let is_final = |job: &JobRecord| job.state.is_final();

    let began = rt.now();
    let ended = queue.records(ids, Detail::Summary).await?.into_iter().filter(is_final);
    let ids: BTreeSet<_> = ended.map(|job| job.id).collect();
    let polled = rt.now();

    // A job may have been retried or replaced in between, or a failover may have undone its end.
    let statuses = queue.durable_records(ids.iter().cloned().collect()).await.map(|records| {
        let ended = records.into_iter().filter(is_final);
        ended.map(|job| (job.id.clone(), JobStatus::new(job))).collect()
    });

    let extra_time = (rt.now() - polled).saturating_sub(MAX_COUNTED_READ.max(polled - began));
    Ok(Finished { ids, statuses, extra_time })
}

impl Waiters {
    fn add(&self, id: &str, reply: oneshot::Sender<Result<JobStatus, StoreError>>) -> Ticket {
        let now = self.rt.now();
        let mut state = lock(&self.state);
        state.last_number += 1;
        let ticket = (id.to_owned(), state.last_number);
        if !state.is_closed {
            let waiter =
                Waiter { reply, interval: Duration::ZERO, poll_at: Instant::MAX, reached_at: now };
            state.waiting.insert(ticket.clone(), waiter);
            state.urgent.insert(ticket.clone());
        }
        drop(state);
        self.has_urgent.notify(1);
        ticket
    }

    async fn serve_urgent(&self) {
        loop {
            let has_urgent = self.has_urgent.listen();
            let tickets = std::mem::take(&mut lock(&self.state).urgent);
            if tickets.is_empty() {
                has_urgent.await;
                continue;
            }
            let rest = self.check(&Vec::from_iter(tickets)).await;
            self.has_checked.notify(1);
            self.rt.sleep(rest.min(MAX_URGENT_REST)).await;
        }
    }

    async fn keep_polling(&self) {
        loop {
            let has_checked = self.has_checked.listen();
            let next = lock(&self.state).waiting.values().map(|waiter| waiter.poll_at).min();
            let mut rest = Duration::ZERO;
            if next.is_some_and(|next| next <= self.rt.now()) {
                rest = self.check(&self.nearly_due()).await;
            } else {
                let timer = pin!(self.rt.sleep_until(next.unwrap_or(Instant::MAX)));
                if let Either::Left(_) = select(timer, has_checked).await {
                    continue;
                }
            }
            self.rt.sleep(rest.clamp(MIN_INTERVAL, MAX_POLL_REST)).await;
        }
    }

    /// Returns the waiters that are at least halfway to their next poll, so that their polls come to coincide.
    fn nearly_due(&self) -> Vec<Ticket> {
        let (now, state) = (self.rt.now(), lock(&self.state));
        let due = state
            .waiting
            .iter()
            .filter(|(_, waiter)| waiter.poll_at <= now.saturating_add(waiter.interval / 2));
        due.map(|(ticket, _)| ticket.clone()).collect()
    }

    /// Looks up the jobs of these waiters, which are sorted by id. Returns how long to rest.
    async fn check(&self, tickets: &[Ticket]) -> Duration {
        let began = self.rt.now();
        let mut extra_time = Duration::ZERO;
        let jobs: Vec<_> = tickets.chunk_by(|one, other| one.0 == other.0).collect();
        for batch in jobs.chunks(MAX_BATCH) {
            let ids = batch.iter().map(|tickets| tickets[0].0.clone()).collect();
            // Only a call keeps the store open, so a caller can close it as soon as its wait is over.
            let result = match self.queue.upgrade() {
                Some(queue) => find_finished(&queue, ids).await,
                None => break,
            };
            for ticket in batch.iter().copied().flatten() {
                self.settle(ticket, result.as_ref().and_then(|ended| ended.get(&ticket.0)));
            }
            extra_time += result.map_or(Duration::ZERO, |ended| ended.extra_time);
        }
        (self.rt.now() - began).saturating_sub(extra_time).saturating_mul(REST_FACTOR)
    }

    /// Replies to a waiter, or schedules its next poll.
    fn settle(&self, ticket: &Ticket, found: Result<Option<&JobStatus>, &StoreError>) {
        let now = self.rt.now();
        let mut state = lock(&self.state);
        let Some(waiter) = state.waiting.get_mut(ticket) else { return };
        waiter.interval = (waiter.interval * 2).clamp(MIN_INTERVAL, MAX_INTERVAL);
        waiter.poll_at = now.saturating_add(waiter.interval);
        let result = match found {
            Ok(None) => return waiter.reached_at = now,
            Err(error) if error.is_retryable() && now - waiter.reached_at < MAX_OUTAGE => return,
            Ok(Some(status)) => Ok(status),
            Err(error) => Err(error),
        };
        let waiter = state.waiting.remove(ticket);
        drop(state);
        if let Some(waiter) = waiter {
            // The caller may have stopped waiting.
            let _ = waiter.reply.send(result.cloned().map_err(StoreError::duplicate));
        }
    }
}

/// Removes a waiter when its call ends or is dropped.
struct Registration {
    poller: Arc<Poller>,
    ticket: Ticket,
}

impl Drop for Registration {
    fn drop(&mut self) {
        let mut state = lock(&self.poller.waiters.state);
        state.urgent.remove(&self.ticket);
        let _waiter = state.waiting.remove(&self.ticket);
        drop(state);
    }
}

/// Fails all waiters if the task ends, so that none hangs.
struct Closing(Arc<Waiters>);

impl Drop for Closing {
    fn drop(&mut self) {
        let closed = State { is_closed: true, ..State::default() };
        let _waiters = std::mem::replace(&mut *lock(&self.0.state), closed);
    }
}
