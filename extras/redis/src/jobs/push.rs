//! Batches pushes: those that arrive while a call is in flight are sent together in the next call.

use std::collections::VecDeque;
use std::mem;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::UNIX_EPOCH;

use futures_channel::oneshot;
use futures_util::future::join_all;
use mtaio::__private::copy_error;
use mtaio::cache::NodeError;
use mtaio::time::until_deadline;
use mtaio_jobs::store::{NewJob, Priority, Pushed, QueueInfo, StoreError};
use mtaio_runtime::{Runtime, RuntimeExt, TaskName};
use parking_lot::Mutex;

use super::queue::Queue;
use super::reply::store_error;
use super::script::{Call, MAX_BATCH, MAX_CALL_BYTES, batches, has_same_settings, micros};
use super::store::RedisJobs;
use crate::eviction::Purpose;

const TASK: TaskName = TaskName::new("mtaio-redis pushes");

/// The minimum queue length at which abandoned pushes are purged.
const MIN_PURGE: usize = 1_024;

/// The largest integer that the server represents exactly. As microseconds since 1970, this is a date in the year 2255.
const MAX_EXACT: u128 = (1 << 53) - 1;

/// Precedes a job's start time, to distinguish it from a delay.
const AT: &str = "@";
/// The argument for a job that doesn't replace one with the same id.
const KEEP: &str = "";
/// The argument for a job that replaces one with the same id. Its maximum postponement may follow.
const REPLACE: &str = "!";

type Results = Vec<Result<Pushed, StoreError>>;

/// Whether a batch goes on after a job is rejected.
#[derive(Clone, Copy, PartialEq, Eq)]
enum OnError {
    Continue,
    Stop,
}

/// A queue's pushes that are waiting to be sent. Their number is bounded by the number of waiting callers.
#[derive(Default)]
pub(super) struct Pushes(Mutex<State>);

#[derive(Default)]
struct State {
    waiting: VecDeque<Push>,
    /// The queue length that triggers the next purge of abandoned pushes.
    purge_at: usize,
    is_calling: bool,
}

struct Push {
    job: NewJob,
    info: QueueInfo,
    reply: oneshot::Sender<Result<Pushed, StoreError>>,
}

impl Pushes {
    /// Queues a push, and returns whether a task must be spawned to send it.
    fn add(&self, push: Push) -> bool {
        let mut state = self.0.lock();
        if state.waiting.len() >= state.purge_at {
            state.waiting.retain(|push| !push.reply.is_canceled());
            state.purge_at = (2 * state.waiting.len()).max(MIN_PURGE);
        }
        state.waiting.push_back(push);
        !mem::replace(&mut state.is_calling, true)
    }

    fn take(&self) -> VecDeque<Push> {
        mem::take(&mut self.0.lock().waiting)
    }
}

/// Sends batches until no pushes are waiting.
struct Caller {
    queue: Arc<Queue>,
    is_done: bool,
}

impl Caller {
    /// Returns the next batch of pushes, which is empty when none are left.
    fn next(&mut self) -> Vec<Push> {
        let mut state = self.queue.pushes.0.lock();
        let (mut pushes, mut bytes) = (Vec::<Push>::new(), 0);
        while let Some(push) = state.waiting.front() {
            bytes += size(&push.job);
            let fits = pushes.len() < MAX_BATCH && bytes <= MAX_CALL_BYTES;
            if pushes
                .first()
                .is_some_and(|first| !fits || !has_same_settings(&first.info, &push.info))
            {
                break;
            }
            // Skip the push if its caller has stopped waiting.
            pushes.extend(state.waiting.pop_front().filter(|push| !push.reply.is_canceled()));
        }
        self.is_done = pushes.is_empty();
        state.is_calling = !self.is_done;
        pushes
    }
}

impl Drop for Caller {
    /// Handles a client panic or a runtime shutdown. The waiting pushes get no reply.
    fn drop(&mut self) {
        if !self.is_done {
            let mut state = self.queue.pushes.0.lock();
            state.is_calling = false;
            let waiting = mem::take(&mut state.waiting);
            drop(state);
            drop(waiting);
        }
    }
}

impl RedisJobs {
    pub(super) async fn push_job(
        &self,
        info: &QueueInfo,
        job: NewJob,
    ) -> Result<Pushed, StoreError> {
        let queue = self.queue(info);
        let (reply, result) = oneshot::channel();
        if queue.pushes.add(Push { job, info: info.clone(), reply }) {
            // Send from a separate task, because a batch includes other callers' pushes. Only the node's timeout
            // applies to a batch, not this caller's deadline.
            info.rt().spawn_detached(TASK, self.clone().push_waiting(info.clone(), queue));
        }
        let result = until_deadline(info.rt(), result).await.map_err(StoreError::unavailable)?;
        let dropped = "the push got no reply: the runtime shut down, or the Redis client panicked";
        result.unwrap_or_else(|_| Err(StoreError::unavailable(dropped)))
    }

    fn push_waiting(
        self,
        info: QueueInfo,
        queue: Arc<Queue>,
    ) -> impl Future<Output = ()> + Send + 'static {
        let mut caller = Caller { queue, is_done: false };
        async move {
            // Yield so that concurrent pushes can join the batch.
            info.rt().yield_now().await;
            loop {
                let pushes = caller.next();
                if pushes.is_empty() {
                    return;
                }
                self.push_together(&caller.queue, pushes).await;
            }
        }
    }

    async fn push_together(&self, queue: &Queue, mut pushes: Vec<Push>) {
        match self.send(queue, &pushes).await {
            Ok(results) => send_results(pushes, results),
            Err(error @ (NodeError::Elapsed(_) | NodeError::Unavailable { .. })) => {
                // Fail the waiting pushes too. Otherwise each later batch would wait for its own timeout before
                // failing.
                pushes.extend(queue.pushes.take());
                fail(pushes, error);
            }
            Err(error) if pushes.len() == 1 => fail(pushes, error),
            // One bad push may have failed the whole batch, so retry each push separately.
            Err(_) => {
                let alone = pushes.into_iter().map(|push| async {
                    let push = vec![push];
                    match self.send(queue, &push).await {
                        Ok(results) => send_results(push, results),
                        Err(error) => fail(push, error),
                    }
                });
                join_all(alone).await;
            }
        }
    }

    async fn send(&self, queue: &Queue, pushes: &[Push]) -> Result<Results, NodeError> {
        let jobs: Vec<&NewJob> = pushes.iter().map(|push| &push.job).collect();
        self.push_batch(queue, &pushes[0].info, &jobs, OnError::Continue).await
    }

    /// Pushes jobs in order, up to the first error.
    pub(super) async fn push_jobs(
        &self,
        info: &QueueInfo,
        jobs: &[NewJob],
    ) -> Result<Results, StoreError> {
        let queue = self.queue(info);
        let jobs: Vec<&NewJob> = jobs.iter().collect();
        let mut left = VecDeque::from(batches(&jobs, |job| size(job)));
        let mut results = Vec::with_capacity(jobs.len());
        while let Some(batch) = left.pop_front() {
            match self.push_batch(&queue, info, batch, OnError::Stop).await {
                Ok(some) => results.extend(some),
                // Any job of the batch may have been stored, so there is no result for each.
                Err(
                    error @ (NodeError::Elapsed(_)
                    | NodeError::Unavailable { .. }
                    | NodeError::Protocol { .. }),
                ) => {
                    return Err(store_error(error));
                }
                Err(error) if batch.len() == 1 => results.push(Err(store_error(error))),
                // Find the job that was rejected.
                Err(_) => batch.chunks(1).rev().for_each(|job| left.push_front(job)),
            }
            if results.last().is_some_and(Result::is_err) {
                break;
            }
        }
        Ok(results)
    }

    async fn push_batch(
        &self,
        queue: &Queue,
        info: &QueueInfo,
        jobs: &[&NewJob],
        on_error: OnError,
    ) -> Result<Results, NodeError> {
        let mut call = Call::new("push", info);
        call.flag(!queue.is_checked.load(Ordering::Relaxed)).flag(on_error == OnError::Stop);
        let is_brief = !jobs.iter().copied().any(has_options);
        call.flag(is_brief);
        for job in jobs {
            call.bytes(&job.id).bytes(&job.payload).duration(job.remember);
            if !is_brief {
                add_options(&mut call, job);
            }
        }
        let mut reply = self.run(queue, info, &call, Purpose::Other).await?;
        let mut stored = Vec::with_capacity(jobs.len());
        for _ in jobs {
            stored.push(reply.pushed());
            if on_error == OnError::Stop && stored.last().is_some_and(Result::is_err) {
                break;
            }
        }
        let counts = reply.counts().map_err(|error| NodeError::protocol(error.to_string()))?;
        if stored.iter().any(|stored| matches!(stored, Ok((true, _)))) {
            queue.is_checked.store(true, Ordering::Relaxed);
        }
        let pushed = |(is_new, state)| {
            let mut pushed = Pushed::new(is_new, counts);
            pushed.state = state;
            pushed
        };
        Ok(stored.into_iter().map(|stored| stored.map(pushed)).collect())
    }
}

const fn size(job: &NewJob) -> usize {
    job.payload.len() + job.attributes.len()
}

/// Whether [`add_options`] would add anything but defaults. Each argument costs the server time.
fn has_options(job: &NewJob) -> bool {
    job.key.is_some()
        || job.at.is_some()
        || !job.delay.is_zero()
        || !job.attributes.is_empty()
        || job.group.is_some()
        || job.priority != Priority::Normal
        || job.replace.is_some()
}

fn add_options(call: &mut Call, job: &NewJob) {
    call.bytes(job.key.as_deref().unwrap_or_default());
    match job.at.map(|at| at.duration_since(UNIX_EPOCH).unwrap_or_default()) {
        Some(at) => call.bytes(format!("{AT}{}", at.as_micros().min(MAX_EXACT))),
        None => call.duration(job.delay),
    };
    call.bytes(&job.attributes);
    call.bytes(job.group.as_deref().unwrap_or_default()).priority(job.priority);
    match job.replace.map(|replace| replace.max_postponement) {
        None => call.bytes(KEEP),
        Some(None) => call.bytes(REPLACE),
        Some(Some(limit)) => call.bytes(format!("{REPLACE}{}", micros(limit))),
    };
}

fn send_results(pushes: Vec<Push>, results: Results) {
    for (push, result) in pushes.into_iter().zip(results) {
        let _gone = push.reply.send(result);
    }
}

/// Reports `error` to each push. A batch of several pushes only gets here if the server is unavailable.
fn fail(mut pushes: Vec<Push>, error: NodeError) {
    let last = pushes.pop();
    for push in pushes {
        let _gone = push.reply.send(Err(StoreError::unavailable(copy_error(&error))));
    }
    if let Some(push) = last {
        let _gone = push.reply.send(Err(store_error(error)));
    }
}
