//! Durable sleeps. A sleep is a step whose value is its wake time.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{Either, select};
use mtaio_runtime::{Instant, Runtime, RuntimeExt};

use super::running::Running;
use super::steps::{InProgress, micros};
use crate::JobError;
use crate::format::step_value;
use crate::store::StoredStep;

impl Running {
    pub(crate) async fn sleep(
        self: Arc<Self>,
        name: String,
        time: Duration,
    ) -> Result<(), JobError> {
        let pushed_at = self.push_time()?;
        // Use the store's clock, since another instance may continue the job.
        let store_time = || pushed_at.saturating_add(micros(self.age()));
        let stored = self.claim(&name).await?;
        let stored = stored.map(|stored| step_value::decode_sleep(&name, &stored)).transpose()?;
        let wake_time = match stored {
            Some(wake_time) if wake_time <= store_time() => {
                self.let_earlier_events_win(wake_time).await;
                return Ok(());
            }
            Some(wake_time) if self.claim_wake_up(wake_time).await => {
                return self.store_wake_time(name, store_time()).await;
            }
            Some(wake_time) => wake_time,
            None => {
                let wake_time = store_time().saturating_add(micros(time));
                self.store_wake_time(name, wake_time).await?;
                wake_time
            }
        };
        self.sleep_for(Duration::from_micros(wake_time.saturating_sub(store_time()))).await
    }

    async fn store_wake_time(
        self: &Arc<Self>,
        name: String,
        wake_time: u64,
    ) -> Result<(), JobError> {
        let _in_progress = InProgress::new(self);
        self.write(StoredStep::new(name, step_value::encode_sleep(wake_time))).await
    }

    /// Normally the worker drops the handler during this call. The timer is for a job that a step keeps awake, and
    /// [`JobError::AttemptOver`] is for a future that was moved out of the handler.
    async fn sleep_for(&self, time: Duration) -> Result<(), JobError> {
        if time.is_zero() {
            return Ok(());
        }
        self.check_cancellation().await?;
        let wake_at = self.now().saturating_add(time);
        loop {
            let asleep = Asleep::new(self, wake_at);
            let interrupted =
                self.wait_until(|running| running.refuses_steps() || running.state().has_ended);
            let timer = pin!(self.context.info.rt.sleep_until(wake_at));
            if let Either::Right(_) = select(pin!(interrupted), timer).await {
                return Ok(());
            }
            drop(asleep);
            if self.state().has_ended {
                return Err(JobError::AttemptOver);
            }
            self.check_cancellation().await?;
        }
    }

    /// Returns whether an operator has ended this sleep. Of several, that is the one that would have ended first.
    async fn claim_wake_up(&self, wake_time: u64) -> bool {
        if !self.state().steps.is_woken {
            return false;
        }
        self.let_earlier_events_win(wake_time).await;
        !self.refuses_steps() && std::mem::take(&mut self.state().steps.is_woken)
    }

    /// Delays a sleep that is over. When the handler starts again from the top, every branch of a `select!` may be ready, and
    /// the one that won before has to win again: a stored step, or else the sleep that ended first.
    async fn let_earlier_events_win(&self, wake_time: u64) {
        let _elapsed = Elapsed::new(self, wake_time);
        self.yield_to_sleeps_before(wake_time).await;
    }

    /// Yields at least once, and until other branches have passed all their sleeps that ended before `time`.
    pub(super) async fn yield_to_sleeps_before(&self, time: u64) {
        // Each round passes a sleep. The limit is for the loser of a race, which may be neither polled nor dropped.
        let rounds = self.state().steps.count;
        for _ in 0..=rounds {
            let now = self.now();
            self.state().steps.yielded_at = Some(now);
            self.context.info.rt.yield_now().await;
            if self.state().steps.elapsed.iter().all(|elapsed| *elapsed >= time) {
                break;
            }
        }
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
        remove_one(&mut self.0.state().steps.wake_times, &self.1);
    }
}

/// Lists a sleep that is over, and is about to return.
struct Elapsed<'a>(&'a Running, u64);

impl<'a> Elapsed<'a> {
    fn new(running: &'a Running, wake_time: u64) -> Self {
        running.state().steps.elapsed.push(wake_time);
        Self(running, wake_time)
    }
}

impl Drop for Elapsed<'_> {
    fn drop(&mut self) {
        self.0.change(|state| remove_one(&mut state.steps.elapsed, &self.1));
    }
}

fn remove_one<T: PartialEq>(list: &mut Vec<T>, value: &T) {
    if let Some(index) = list.iter().position(|item| item == value) {
        list.swap_remove(index);
    }
}
