//! Concurrent pushes share calls. A queue has one push in flight, and those that arrive meanwhile form the next.

use std::collections::hash_map::Entry;
use std::collections::{HashMap, VecDeque};
use std::sync::Arc;

use futures_channel::oneshot;
use mtaio::__private::copy_error;
use mtaio_jobs::store::{NewJob, Pushed, QueueInfo, StoreError};
use mtaio_runtime::Runtime;
use parking_lot::Mutex;

use super::client::Client;
use super::reply::PushResult;
use super::request::{self, Request};

/// The limits of one call. A single job may be larger.
const MAX_JOBS: usize = 1_000;
const MAX_BYTES: usize = 4 << 20;

/// Replacing a job takes the server as long as storing this many new ones.
const REPLACEMENT_COST: usize = 16;

type Results = Vec<Result<Pushed, StoreError>>;

/// The waiting callers, by queue and settings. An entry exists for as long as its [`Sender`] runs.
#[derive(Default)]
pub(super) struct Pushes(Mutex<HashMap<String, VecDeque<Caller>>>);

struct Caller {
    jobs: Vec<NewJob>,
    reply: oneshot::Sender<Result<Results, StoreError>>,
}

/// The room that is left in a call.
struct Room {
    jobs: usize,
    bytes: usize,
}

impl Room {
    const EMPTY_CALL: Self = Self { jobs: MAX_JOBS, bytes: MAX_BYTES };

    /// Reserves room for these jobs, and returns whether they fit. The first jobs of a call always do.
    fn admit(&mut self, jobs: &[NewJob]) -> bool {
        let bytes = jobs.iter().map(request::size).sum();
        let cost = jobs.iter().map(|job| job.replace.map_or(1, |_| REPLACEMENT_COST)).sum();
        let fits = self.jobs == MAX_JOBS || (cost <= self.jobs && bytes <= self.bytes);
        if fits {
            self.jobs = self.jobs.saturating_sub(cost);
            self.bytes = self.bytes.saturating_sub(bytes);
        }
        fits
    }
}

/// Pushes jobs in order. The results end with the first error.
pub(super) async fn push_all(
    client: &Arc<Client>,
    queue: &QueueInfo,
    jobs: Vec<NewJob>,
) -> Result<Results, StoreError> {
    let mut results = Vec::with_capacity(jobs.len());
    let mut jobs = jobs.into_iter().peekable();
    while let Some(first) = jobs.peek() {
        if let Err(error) = request::check_size(first) {
            results.push(Err(error));
            break;
        }
        let mut room = Room::EMPTY_CALL;
        let next = || jobs.next_if(|job| room.admit(std::slice::from_ref(job)));
        let chunk = std::iter::from_fn(next).collect();
        let pushed = submit(client, queue, chunk).await.map_err(|_| StoreError::RuntimeGone)?;
        results.extend(pushed?);
        if results.last().is_some_and(Result::is_err) {
            break;
        }
    }
    Ok(results)
}

fn submit(
    client: &Arc<Client>,
    queue: &QueueInfo,
    jobs: Vec<NewJob>,
) -> oneshot::Receiver<Result<Results, StoreError>> {
    let (reply, receiver) = oneshot::channel();
    let key = request::queue(queue).to_string();
    let mut waiting = client.pushes.0.lock();
    match waiting.entry(key.clone()) {
        Entry::Occupied(mut callers) => callers.get_mut().push_back(Caller { jobs, reply }),
        Entry::Vacant(entry) => {
            entry.insert([Caller { jobs, reply }].into());
            drop(waiting);
            let sender = Sender { client: Arc::clone(client), key: Some(key) };
            let name = "postgres jobs push".into();
            client.database.rt.spawn_detached(name, sender.run(queue.clone()));
        }
    }
    receiver
}

/// The task that sends the pushes of one entry. Because it is a task, a caller that is dropped doesn't affect the others.
struct Sender {
    client: Arc<Client>,
    /// `None` once it has removed its entry.
    key: Option<String>,
}

impl Sender {
    async fn run(mut self, queue: QueueInfo) {
        while let Some(callers) = self.next_call() {
            let request = Request::push(callers.iter().map(|caller| caller.jobs.as_slice()));
            match self.client.call::<Vec<Option<PushResult>>>(&queue, request).await {
                Ok(reply) => {
                    let (counts, mut results) = (reply.summary.counts(), reply.value.into_iter());
                    for caller in callers {
                        let own = results.by_ref().take(caller.jobs.len()).flatten();
                        let own = own.map(|result| result.with_counts(counts)).collect();
                        let _ = caller.reply.send(Ok(own));
                    }
                }
                // Fail the waiting pushes too. Otherwise each later batch would wait for its own timeout.
                Err(error) => {
                    for caller in callers.into_iter().chain(self.remove_entry()) {
                        let _ = caller.reply.send(Err(duplicate(&error)));
                    }
                }
            }
        }
    }

    /// Takes the callers that fit into one call. If there are none, it removes the entry.
    fn next_call(&mut self) -> Option<Vec<Caller>> {
        let key = self.key.as_ref()?;
        let mut entries = self.client.pushes.0.lock();
        let waiting = entries.get_mut(key)?;
        waiting.retain(|caller| !caller.reply.is_canceled());
        let mut room = Room::EMPTY_CALL;
        let count = waiting.iter().take_while(|caller| room.admit(&caller.jobs)).count();
        if count == 0 {
            entries.remove(key);
            self.key = None;
            return None;
        }
        Some(waiting.drain(..count).collect())
    }

    fn remove_entry(&mut self) -> VecDeque<Caller> {
        self.key.take().and_then(|key| self.client.pushes.0.lock().remove(&key)).unwrap_or_default()
    }
}

/// If the runtime drops the task, this wakes the callers.
impl Drop for Sender {
    fn drop(&mut self) {
        self.remove_entry();
    }
}

fn duplicate(error: &StoreError) -> StoreError {
    match error {
        StoreError::NoSpace { reason } => StoreError::NoSpace { reason: reason.clone() },
        StoreError::Refused { reason } => StoreError::refused(reason.clone()),
        StoreError::Damaged { reason } => StoreError::damaged(reason.clone()),
        &StoreError::Newer { found, supported } => StoreError::Newer { found, supported },
        StoreError::Unavailable { source } => StoreError::unavailable(copy_error(&**source)),
        other => StoreError::unavailable(copy_error(other)),
    }
}
