//! Durable steps, sleeps and the cursor of a running job.

use std::collections::{BTreeMap, BTreeSet};
use std::error::Error;
use std::pin::pin;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use futures_channel::oneshot;
use futures_util::future::{Either, select};
use mtaio_runtime::{Coop, Instant, RuntimeExt};
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::running::Running;
use super::step_writer::Write;
use crate::step_value::{self, CURSOR};
use crate::store::{Feature, StoreError, StoredStep};
use crate::validate::check_name;
use crate::{JobError, idempotency_key};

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
    pub fn idempotency_key(&self) -> String {
        self.idempotency_key.clone()
    }
}

/// The steps of one attempt.
#[derive(Default)]
pub(super) struct Steps {
    /// The steps of earlier attempts that this one has not reached yet.
    stored: BTreeMap<String, Vec<u8>>,
    /// The names that this attempt has used.
    used: BTreeSet<String>,
    /// The size of the names and values of all steps, including those being written, but without the cursor.
    bytes: usize,
    cursor: Option<Vec<u8>>,
    /// Writes of the cursor that the store has not confirmed. While there are any, it may have another cursor.
    unconfirmed_cursors: usize,
    /// Steps and checkpoints that are running or being written.
    in_progress: usize,
    /// The wake times of the sleeps that are pending.
    wake_times: Vec<Instant>,
}

impl Steps {
    pub(super) fn new(stored: Vec<StoredStep>) -> Self {
        let mut steps = Self::default();
        for StoredStep { name, value } in stored {
            if name == CURSOR {
                steps.cursor = Some(value);
            } else {
                steps.bytes += name.len() + value.len();
                steps.stored.insert(name, value);
            }
        }
        steps
    }

    /// Returns when the job wakes up, if it is ready to go to sleep.
    pub(super) fn wake_time(&self) -> Option<Instant> {
        self.wake_times.iter().min().copied().filter(|_| self.in_progress == 0)
    }

    /// Records that the store has confirmed a write.
    pub(super) fn confirm(&mut self, step: StoredStep) {
        if step.name == CURSOR {
            self.cursor = Some(step.value);
            self.unconfirmed_cursors -= 1;
        }
    }

    /// Marks a name as used, and returns its value if an earlier attempt has stored one.
    fn claim(&mut self, name: &str, limit: usize) -> Result<Option<Vec<u8>>, JobError> {
        if self.used.contains(name) {
            return Err(JobError::DuplicateStep { name: name.to_owned() });
        }
        let value = self.stored.remove(name);
        if value.is_none() && self.stored.len() + self.used.len() >= limit {
            return Err(JobError::TooManySteps { limit });
        }
        self.used.insert(name.to_owned());
        Ok(value)
    }

    /// Reserves the space for a write.
    fn reserve(&mut self, step: &StoredStep, max_bytes: usize) -> Result<(), JobError> {
        let is_cursor = step.name == CURSOR;
        let cursor = self.cursor.as_ref().filter(|_| !is_cursor).map_or(0, Vec::len);
        let limit = max_bytes.saturating_sub(self.bytes + cursor);
        let size = step.name.len() + step.value.len();
        if size > limit {
            return Err(JobError::TooLarge { what: step_value::describe(&step.name), size, limit });
        }
        if is_cursor {
            self.unconfirmed_cursors += 1;
        } else {
            self.bytes += size;
        }
        Ok(())
    }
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
        let pushed_at = self.require_steps()?;
        if let Some(stored) = self.claim(&name)? {
            return step_value::decode(&name, &stored);
        }
        let _in_progress = InProgress::new(&self);
        let idempotency_key =
            idempotency_key::of_step(self.context.info.name(), &self.start.id, pushed_at, &name);
        let value = match work(Step { idempotency_key }).await {
            Ok(value) => value,
            Err(error) => return Err(JobError::Step { name, source: error.into() }),
        };
        let encoded = self.encode_step(&name, &value)?;
        self.write(StoredStep::new(name, encoded)).await?;
        Ok(value)
    }

    pub(crate) async fn sleep(
        self: Arc<Self>,
        name: String,
        time: Duration,
    ) -> Result<(), JobError> {
        let pushed_at = self.require_steps()?;
        // Use the store's clock, since another instance may continue the job.
        let store_time = || pushed_at.saturating_add(micros(self.age()));
        let wake_time = match self.claim(&name)? {
            Some(stored) => step_value::decode_sleep(&name, &stored)?,
            None => {
                let _in_progress = InProgress::new(&self);
                let wake_time = store_time().saturating_add(micros(time));
                self.write(StoredStep::new(name, step_value::encode_sleep(wake_time))).await?;
                wake_time
            }
        };
        let left = Duration::from_micros(wake_time.saturating_sub(store_time()));
        if left.is_zero() {
            return Ok(());
        }
        let _asleep = Asleep::new(&self, self.now().saturating_add(left));
        // Normally the worker drops the handler now. The timer is for a job that a step keeps awake, and the error is for a
        // future that was moved out of the handler.
        let over = pin!(self.wait_until(|running| running.state().is_over));
        match select(over, self.context.info.rt.sleep(left)).await {
            Either::Left(_) => Err(JobError::AttemptOver),
            Either::Right(_) => Ok(()),
        }
    }

    pub(crate) async fn checkpoint(self: Arc<Self>, value: Vec<u8>) -> Result<(), JobError> {
        self.require_steps()?;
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

    pub(crate) fn cursor(&self) -> Result<Option<Vec<u8>>, JobError> {
        self.require_steps()?;
        Ok(self.state().steps.cursor.clone())
    }

    pub(crate) fn encode_step<V: Serialize + ?Sized>(
        &self,
        name: &str,
        value: &V,
    ) -> Result<Vec<u8>, JobError> {
        step_value::encode(name, value, self.context.settings.max_step_bytes)
    }

    /// Checks that the store supports steps, and returns the job's push time in microseconds since 1970.
    fn require_steps(&self) -> Result<u64, StoreError> {
        self.context.features.require(Feature::Steps)?;
        let pushed_at =
            self.pushed_at.ok_or(StoreError::Unsupported { feature: Feature::Steps })?;
        Ok(micros(pushed_at.duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default()))
    }

    fn claim(&self, name: &str) -> Result<Option<Vec<u8>>, JobError> {
        check_name("step name", name)?;
        if self.is_over() {
            return Err(JobError::AttemptOver);
        }
        self.state().steps.claim(name, self.context.settings.max_steps)
    }

    /// Has the keeper store a step, and waits for the confirmation.
    async fn write(self: &Arc<Self>, step: StoredStep) -> Result<(), JobError> {
        self.state().steps.reserve(&step, self.context.settings.max_step_bytes)?;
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

fn micros(time: Duration) -> u64 {
    u64::try_from(time.as_micros()).unwrap_or(u64::MAX)
}

/// Keeps the job from going to sleep.
struct InProgress<'a>(&'a Running);

impl<'a> InProgress<'a> {
    fn new(running: &'a Running) -> Self {
        running.state().steps.in_progress += 1;
        Self(running)
    }
}

impl Drop for InProgress<'_> {
    fn drop(&mut self) {
        self.0.change(|state| state.steps.in_progress -= 1);
    }
}

/// Asks the worker to put the job to sleep until this time.
struct Asleep<'a>(&'a Running, Instant);

impl<'a> Asleep<'a> {
    fn new(running: &'a Running, wake_at: Instant) -> Self {
        running.change(|state| state.steps.wake_times.push(wake_at));
        Self(running, wake_at)
    }
}

impl Drop for Asleep<'_> {
    fn drop(&mut self) {
        let times = &mut self.0.state().steps.wake_times;
        if let Some(index) = times.iter().position(|time| *time == self.1) {
            times.swap_remove(index);
        }
    }
}
