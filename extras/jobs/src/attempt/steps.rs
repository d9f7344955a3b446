//! Durable steps and the cursor of a running job.

use std::collections::BTreeSet;
use std::error::Error;
use std::future::poll_fn;
use std::pin::pin;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use futures_channel::oneshot;
use mtaio_runtime::{Coop, Instant, RuntimeExt};
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::role::Role;
use super::running::Running;
use crate::JobError;
use crate::format::idempotency_key;
use crate::format::step_value::{self, CURSOR};
use crate::queue::dead_hook::StepValues;
use crate::store::{StoreError, StoredStep};
use crate::validate::check_name;

/// How long a sleep that is over keeps its job awake without being polled. After that, it must have lost a race.
const MAX_YIELD: Duration = Duration::from_secs(1);

/// A step that is running. See [`JobExt::step`](crate::JobExt::step).
#[derive(Clone, Debug)]
pub struct Step {
    idempotency_key: String,
}

impl Step {
    /// Returns a UUID that lets another service recognize a repeated call, for example as an `Idempotency-Key` header.
    ///
    /// It is the same in all attempts and mtaio versions. It differs for each queue, job and step name, and for a later job
    /// that reuses the id.
    ///
    /// **Receivers forget keys within about a day.** So before a charge, also ask the provider
    /// whether the order is already paid.
    pub fn idempotency_key(&self) -> String {
        self.idempotency_key.clone()
    }
}

/// The steps of one attempt.
#[derive(Default)]
pub(crate) struct Steps {
    /// The steps that the store has, without the cursor.
    stored: StepValues,
    /// The names that this attempt has used.
    used: BTreeSet<String>,
    /// How many names are stored or used.
    pub(super) count: usize,
    /// The size of the names and values of all steps, including those being written, but without the cursor.
    bytes: usize,
    cursor: Option<Vec<u8>>,
    /// Writes of the cursor that the store has not confirmed. While there are any, it may have another cursor.
    unconfirmed_cursors: usize,
    /// Steps and checkpoints that are running or being written.
    in_progress: usize,
    /// The wake times of the sleeps that are pending.
    pub(super) wake_times: Vec<Instant>,
    /// The stored wake times of the sleeps that are over, and are about to return.
    pub(super) elapsed: Vec<u64>,
    /// When a branch last yielded to those sleeps.
    pub(super) yielded_at: Option<Instant>,
    /// How many steps are in the middle of polling their work.
    polling: usize,
    /// Whether an operator has ended the sleep that the job was in.
    pub(super) is_woken: bool,
}

impl Steps {
    pub(super) fn new(stored: Vec<StoredStep>, is_woken: bool) -> Self {
        let mut steps = Self { is_woken, ..Self::default() };
        for StoredStep { name, value } in stored {
            if name == CURSOR {
                steps.cursor = Some(value);
            } else {
                steps.bytes += name.len() + value.len();
                steps.stored.insert(name, value);
            }
        }
        steps.count = steps.stored.len();
        steps
    }

    pub(super) fn is_empty(&self) -> bool {
        self.stored.is_empty() && self.cursor.is_none()
    }

    pub(super) const fn is_idle(&self) -> bool {
        self.in_progress == 0
    }

    /// Whether the caller is inside a step.
    pub(super) const fn is_being_polled(&self) -> bool {
        self.polling > 0
    }

    pub(super) fn values(&self) -> StepValues {
        self.stored.clone()
    }

    pub(super) fn names(&self) -> Vec<String> {
        self.stored.keys().cloned().collect()
    }

    /// Returns when the job wakes up, if it is ready to go to sleep.
    pub(super) fn wake_time(&self) -> Option<Instant> {
        self.wake_times.iter().min().copied().filter(|_| self.is_idle())
    }

    /// Returns the earliest time to go to sleep. A branch whose sleep is over has to get to its next step first.
    pub(super) fn awake_until(&self) -> Option<Instant> {
        let yielded_at = self.yielded_at.filter(|_| !self.elapsed.is_empty());
        yielded_at.map(|at| at.saturating_add(MAX_YIELD))
    }

    /// Records that the store has confirmed a write.
    pub(crate) fn confirm(&mut self, step: StoredStep) {
        if step.name == CURSOR {
            self.cursor = Some(step.value);
            self.unconfirmed_cursors -= 1;
        } else {
            self.stored.insert(step.name, step.value);
        }
    }

    /// Marks a name as used, and returns its value if an earlier attempt has stored one.
    fn claim(&mut self, name: &str, limit: usize) -> Result<Option<Vec<u8>>, JobError> {
        if self.used.contains(name) {
            return Err(JobError::DuplicateStep { name: name.to_owned() });
        }
        let value = self.stored.get(name).cloned();
        if value.is_none() && self.count >= limit {
            return Err(JobError::TooManySteps { limit });
        }
        self.count += usize::from(value.is_none());
        self.used.insert(name.to_owned());
        Ok(value)
    }

    /// Reserves the space for a write.
    fn reserve(&mut self, step: &StoredStep, max_bytes: usize) -> Result<(), JobError> {
        let is_cursor = step.name == CURSOR;
        let cursor = self.cursor.as_ref().filter(|_| !is_cursor).map_or(0, Vec::len);
        let replaced = self.stored.get(&step.name).map_or(0, |value| step.name.len() + value.len());
        let limit = max_bytes.saturating_sub(self.bytes - replaced + cursor);
        let size = step.name.len() + step.value.len();
        if size > limit {
            return Err(JobError::TooLarge { what: step_value::describe(&step.name), size, limit });
        }
        if is_cursor {
            self.unconfirmed_cursors += 1;
        } else {
            self.bytes = self.bytes - replaced + size;
        }
        Ok(())
    }
}

/// A step for the keeper to store.
pub(crate) struct Write {
    pub(crate) running: Arc<Running>,
    pub(crate) step: StoredStep,
    /// Dropped without a reply if the attempt is over.
    pub(crate) reply: oneshot::Sender<Result<(), Arc<StoreError>>>,
}

impl Running {
    pub(crate) async fn step<V, E, Fut>(
        self: Arc<Self>,
        name: String,
        work: impl FnOnce(Step) -> Fut,
    ) -> Result<V, JobError>
    where
        Fut: Future<Output = Result<V, E>>,
        V: Serialize + DeserializeOwned,
        E: Into<Box<dyn Error + Send + Sync>>,
    {
        let pushed_at = self.push_time()?;
        if let Some(stored) = self.claim(&name).await? {
            return step_value::decode(&name, &stored);
        }
        let _in_progress = InProgress::new(&self);
        let idempotency_key =
            idempotency_key::of_step(self.context.info.name(), &self.start.id, pushed_at, &name);
        let mut work = pin!(work(Step { idempotency_key }));
        let mut heartbeat = self.heartbeat();
        let polled = poll_fn(|cx| {
            if let Some(heartbeat) = &mut heartbeat {
                let _ = heartbeat.as_mut().poll(cx);
            }
            let _polling = Polling::new(&self);
            work.as_mut().poll(cx)
        });
        let value = match polled.await {
            Ok(value) => value,
            Err(error) => return Err(JobError::Step { name, source: error.into() }),
        };
        let encoded = self.encode_step(&name, &value)?;
        self.write(StoredStep::new(name, encoded)).await?;
        Ok(value)
    }

    pub(crate) async fn checkpoint(self: Arc<Self>, value: Vec<u8>) -> Result<(), JobError> {
        self.check_cancellation().await?;
        let _in_progress = InProgress::new(&self);
        let is_unchanged = {
            let steps = &self.state().steps;
            steps.unconfirmed_cursors == 0 && steps.cursor.as_ref() == Some(&value)
        };
        if is_unchanged && !self.is_over() {
            Coop::new().await;
            return Ok(());
        }
        self.write(StoredStep::new(CURSOR, value)).await
    }

    pub(crate) fn cursor(&self) -> Option<Vec<u8>> {
        self.state().steps.cursor.clone()
    }

    pub(super) fn stored(&self, name: &str) -> Option<Vec<u8>> {
        self.state().steps.stored.get(name).cloned()
    }

    pub(crate) fn encode_step<V: Serialize + ?Sized>(
        &self,
        name: &str,
        value: &V,
    ) -> Result<Vec<u8>, JobError> {
        step_value::encode(name, value, self.context.settings.max_step_bytes)
            .inspect_err(|_| self.record_unstored_value())
    }

    /// Returns the job's push time in microseconds since 1970.
    pub(super) fn push_time(&self) -> Result<u64, StoreError> {
        let missing = || StoreError::refused("it took the job without setting `pushed_at`");
        let pushed_at = self.pushed_at.ok_or_else(missing)?;
        Ok(micros(pushed_at.duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default()))
    }

    /// Uses a name, and returns its stored value. A step that a cancellation prevents leaves its name unused.
    pub(super) async fn claim(&self, name: &str) -> Result<Option<Vec<u8>>, JobError> {
        check_name("step name", name)?;
        let is_stored = self.state().steps.stored.contains_key(name);
        if !is_stored && !self.is_over() {
            self.check_cancellation().await?;
        }
        if self.is_over() {
            return Err(JobError::AttemptOver);
        }

        let stored = self.state().steps.claim(name, self.context.settings.max_steps)?;
        if let Some(stored) = &stored {
            self.check_owner(name, stored)?;
        }
        Ok(stored)
    }

    /// Has the keeper store a step, and waits for the confirmation.
    pub(super) async fn write(self: &Arc<Self>, mut step: StoredStep) -> Result<(), JobError> {
        if self.role == Role::Undoing && step.name != CURSOR {
            step_value::add_undo_tag(&mut step.value);
        }
        let reserved = self.state().steps.reserve(&step, self.context.settings.max_step_bytes);
        reserved.inspect_err(|_| self.record_unstored_value())?;

        let (reply, replied) = oneshot::channel();
        // If the run has ended, this drops `reply`.
        drop(self.context.writes.try_put(Write { running: Arc::clone(self), step, reply }));
        if let Ok(result) = replied.await {
            return result.map_err(JobError::Store);
        }
        // Let the worker drop the handler, so that it can't catch the error and carry on.
        self.context.info.rt.yield_now().await;
        Err(JobError::AttemptOver)
    }
}

pub(super) fn micros(time: Duration) -> u64 {
    u64::try_from(time.as_micros()).unwrap_or(u64::MAX)
}

/// Keeps the job from going to sleep.
pub(super) struct InProgress<'a>(&'a Running);

impl<'a> InProgress<'a> {
    pub(super) fn new(running: &'a Running) -> Self {
        running.state().steps.in_progress += 1;
        Self(running)
    }
}

impl Drop for InProgress<'_> {
    fn drop(&mut self) {
        let ended_at = (self.0.role == Role::Undoable).then(|| self.0.now());
        self.0.change(|state| {
            state.steps.in_progress -= 1;
            state.step_polled_at = ended_at;
        });
    }
}

/// Marks the time during which a step polls its work.
struct Polling<'a>(&'a Running);

impl<'a> Polling<'a> {
    fn new(running: &'a Running) -> Self {
        running.state().steps.polling += 1;
        Self(running)
    }
}

impl Drop for Polling<'_> {
    fn drop(&mut self) {
        self.0.state().steps.polling -= 1;
    }
}
