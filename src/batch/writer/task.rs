//! The task that makes all calls, one at a time.

use std::error::Error;
use std::future::poll_fn;
use std::mem;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{BoxFuture, Either, select};
use mtaio_runtime::{Coop, DynRuntime, Instant, Runtime, TaskName};

use super::error::{Loss, Stopped};
use super::failure::{CallError, Failure};
use super::shared::Shared;
use super::state::{Fate, State, Step};
use super::warnings::{LOG_INTERVAL, Moment};
use crate::contain::{Contained, contain, discard};
use crate::log::{self, LogLimit};
use crate::sync::{Signal, Wakes, lock};
use crate::time::{Delays, timeout};

type Call = BoxFuture<'static, Result<(), CallError>>;
pub(super) type Write<T> = dyn Fn(Vec<T>) -> Call + Send;
pub(super) type OnDiscard<T> = dyn FnMut(Vec<T>, &(dyn Error + 'static)) + Send;

/// The user's functions.
pub(super) struct Sink<T> {
    pub(super) write: Box<Write<T>>,
    pub(super) on_discard: Option<Box<OnDiscard<T>>>,
}

pub(super) fn spawn<T: Clone + Send + 'static>(shared: &Arc<Shared<T>>, sink: Sink<T>) {
    let task = WriterTask {
        shared: Arc::clone(shared),
        sink: Some(sink),
        sent: Vec::new(),
        delays: shared.limits.backoff.checked_delays(&shared.rt),
        has_seen_shutdown: false,
        failure_log: LogLimit::new(LOG_INTERVAL),
    };
    shared.rt.spawn_detached(TaskName::new("mtaio batch writer"), task.run());
}

struct WriterTask<T> {
    shared: Arc<Shared<T>>,
    /// `None` only while the task is being dropped.
    sink: Option<Sink<T>>,
    /// The pending items that have been in a call, oldest first. They fit into one batch.
    sent: Vec<T>,
    delays: Delays<DynRuntime>,
    has_seen_shutdown: bool,
    failure_log: LogLimit,
}

impl<T: Clone> WriterTask<T> {
    async fn run(mut self) {
        let shared = Arc::clone(&self.shared);
        // Calls are polled first, so one that has succeeded by the deadline counts as written.
        let work = async {
            select(pin!(self.write_batches()), pin!(watch(&shared))).await;
        };
        // Cancelling a call at the deadline runs its destructor, which may panic.
        discard(Contained::new(work).await);
    }

    async fn write_batches(&mut self) {
        loop {
            let seen = self.shared.rescheduled.version();
            let now = self.shared.rt.now();
            let step = lock(&self.shared.state).step(now);

            match step {
                Step::Call { count, new, timeout } => {
                    self.sent.extend(new);
                    match finish_call(self.begin_call(count), &self.shared, timeout).await {
                        Ok(()) => self.succeed(count),
                        Err(error) => self.fail(count, error),
                    }
                }
                Step::Wait(due) => wait(&self.shared.rt, &self.shared.rescheduled, seen, due).await,
                Step::Stop => return,
            }
            Coop::new().await;
        }
    }

    fn begin_call(&self, count: usize) -> Result<Call, CallError> {
        let Some(sink) = &self.sink else { unreachable!("the task is running") };
        let begin = || (sink.write)(self.sent[..count].to_vec());
        contain(|| self.shared.run_sink(begin)).map_err(CallError::panicked)
    }
}

impl<T> WriterTask<T> {
    fn succeed(&mut self, count: usize) {
        let now = self.shared.rt.now();
        self.delays.reset();

        // Dropped first, so that a flush that has returned holds no item any more.
        drop_each(self.take_oldest(count));
        self.update(|state, wakes| state.mark_written(now, count, wakes));
    }

    /// The backoff doesn't start over after a discard, since an outage may continue.
    fn fail(&mut self, count: usize, error: CallError) {
        let now = self.shared.rt.now();
        let failure = error.failure();

        if let Some(loss) = self.judge(now, count, &failure) {
            self.discard_oldest(now, count, loss, &error, &failure);
        } else if !failure.is_refusal && self.failure_log.admits(now) {
            log::batch_write_failed(self.shared.name.as_deref(), &*failure.cause);
        }

        // Nobody was promised these items, and one of them may block all others.
        let abandoned = lock(&self.shared.state).abandoned();
        if abandoned > 0 && !failure.is_refusal {
            self.discard_oldest(now, abandoned, Loss::OutOfTime, &error, &failure);
        }
        discard(error);
    }

    fn discard_oldest(
        &mut self,
        now: Instant,
        count: usize,
        loss: Loss,
        error: &CallError,
        failure: &Failure,
    ) {
        let items = self.take_oldest(count);
        self.hand_over(items, &*error.error);
        self.update(|state, wakes| state.mark_discarded(count, loss, &failure.cause, wakes));
        if self.shared.log_losses(Moment::Running(now)).is_some() {
            self.shared.alerted.notify();
        }
    }

    /// Records a failed call and begins its backoff, if any. Returns why its items are discarded.
    fn judge(&mut self, now: Instant, count: usize, failure: &Failure) -> Option<Loss> {
        let fate = if failure.is_refusal {
            lock(&self.shared.state).refuse(now, count, failure)
        } else {
            let delay = self.next_delay();
            lock(&self.shared.state).fail(now, count, failure, delay)
        };

        match fate {
            Fate::Keep => None,
            Fate::Discard(loss) => Some(loss),
            Fate::DiscardAndBackOff(loss) => {
                let delay = self.next_delay();
                lock(&self.shared.state).back_off(now, delay);
                Some(loss)
            }
        }
    }

    /// Draws the next backoff. It starts over once, when a shutdown has begun.
    fn next_delay(&mut self) -> Duration {
        if !self.has_seen_shutdown && lock(&self.shared.state).is_closed() {
            self.has_seen_shutdown = true;
            self.delays.reset();
        }
        self.delays.next_delay()
    }

    fn take_oldest(&mut self, count: usize) -> Vec<T> {
        let later = self.sent.split_off(count);
        mem::replace(&mut self.sent, later)
    }

    /// Passes items to the hook. That comes before they are counted, so callers wait for the hook.
    fn hand_over(&mut self, items: Vec<T>, error: &(dyn Error + 'static)) {
        match self.sink.as_mut().and_then(|sink| sink.on_discard.as_mut()) {
            Some(hook) => discard(contain(|| hook(items, error))),
            None => drop_each(items),
        }
    }

    /// Changes the state, and wakes callers. A waker that panics must not end the task.
    fn update(&self, change: impl FnOnce(&mut State<T>, &mut Wakes)) {
        let mut wakes = Wakes::default();
        change(&mut lock(&self.shared.state), &mut wakes);
        discard(contain(|| wakes.wake()));
    }
}

/// This also runs if the runtime shuts down and drops the task.
impl<T> Drop for WriterTask<T> {
    fn drop(&mut self) {
        self.reject_new_items();
        self.shared.log_losses(Moment::Stopping);
        let error = self.discard_pending_items();
        self.drop_sink();
        self.wake_callers(error);
    }
}

/// The steps of the destructor.
impl<T> WriterTask<T> {
    fn reject_new_items(&self) {
        if !lock(&self.shared.state).is_closed() {
            // This is the last chance to log, and a writer in a static may get items for long
            // after.
            log::batch_writer_orphaned(self.shared.name.as_deref());
        }
        self.update(State::stop);
    }

    /// Logs the items, passes them to the hook, and returns the reason.
    fn discard_pending_items(&mut self) -> Stopped {
        let mut items = mem::take(&mut self.sent);
        let mut state = lock(&self.shared.state);
        items.extend(state.take_unsent());
        let error = Stopped(state.failure());
        let total = state.discarded() + items.len() as u64;
        drop(state);

        if !items.is_empty() {
            log::batch_discarded(self.shared.name.as_deref(), items.len() as u64, total, &error);
            self.hand_over(items, &error);
        }
        error
    }

    /// The functions may hold a pool that the program closes as soon as the shutdown returns.
    fn drop_sink(&mut self) {
        if let Some(Sink { write, on_discard }) = self.sink.take() {
            discard(write);
            discard(on_discard);
        }
    }

    /// Ends every write, flush and shutdown.
    fn wake_callers(&self, error: Stopped) {
        let cause = error.into_cause();
        self.update(|state, wakes| state.finish(&cause, &self.shared.stopped, wakes));
    }
}

async fn finish_call<T>(
    call: Result<Call, CallError>,
    shared: &Shared<T>,
    limit: Duration,
) -> Result<(), CallError> {
    let mut call = call?;
    let call = poll_fn(move |cx| shared.run_sink(|| call.as_mut().poll(cx)));
    let call = timeout(&shared.rt, limit, call);
    let finished = async {
        match select(pin!(call), pin!(replaced(shared))).await {
            Either::Left((Ok(result), _)) => result,
            Either::Left((Err(elapsed), _)) => Err(CallError::transient(elapsed)),
            Either::Right(_) => Err(CallError::transient("a shutdown cancelled a call that hung")),
        }
    };
    Contained::new(finished).await.unwrap_or_else(|panic| Err(CallError::panicked(panic)))
}

/// Returns when a shutdown replaces the running call.
async fn replaced<T>(shared: &Shared<T>) {
    loop {
        let seen = shared.alerted.version();
        let due = lock(&shared.state).replaced_at();
        if due.is_some_and(|due| due <= shared.rt.now()) {
            return;
        }
        wait(&shared.rt, &shared.alerted, seen, due).await;
    }
}

/// Logs losses, and returns when a shutdown runs out of time. It runs beside the calls, so that
/// one that hangs delays neither.
async fn watch<T>(shared: &Shared<T>) {
    loop {
        let seen = shared.alerted.version();
        let now = shared.rt.now();
        let deadline = lock(&shared.state).deadline();
        if deadline.is_some_and(|deadline| deadline <= now) {
            return;
        }

        let log_due = shared.log_losses(Moment::Running(now));
        wait(&shared.rt, &shared.alerted, seen, deadline.into_iter().chain(log_due).min()).await;
    }
}

/// Waits for a notification after the version `seen`, or until `due`.
async fn wait(rt: &DynRuntime, signal: &Signal, seen: u64, due: Option<Instant>) {
    let changed = signal.changed_since(seen);
    match due {
        Some(due) => drop(select(changed, pin!(rt.sleep_until(due))).await),
        None => changed.await,
    }
}

/// Drops the items one by one, since a second panic in a `Vec`'s destructor aborts the process.
fn drop_each<T>(items: Vec<T>) {
    items.into_iter().for_each(discard);
}
