//! What happens between an attempt's last failure and the write that makes its job a dead job.
//!
//! The `on_dead` hook runs before that write, so that a crash can't skip it. But the job may have been cancelled, or finished
//! in a transaction of the handler's, so the store is asked first.

use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt;
use mtaio::time::{Backoff, Deadline};
use mtaio_runtime::{Panic, RuntimeExt};

use super::outcome::{Outcome, Tally};
use super::running::Running;
use crate::log;
use crate::queue::Shared;
use crate::queue::dead_hook::BoundHook;
use crate::store::{End, Hold, Update};

const HOOK_TIMEOUT: Duration = Duration::from_secs(30);

/// How long to wait for a transaction that would finish the job. After that, it is assumed to roll back.
const MAX_TRANSACTION_WAIT: Duration = Duration::from_secs(30);

/// The delays between requests to the store.
const BACKOFF: Backoff =
    Backoff::exponential(Duration::from_millis(10)).with_max(Duration::from_secs(1));

pub(super) struct Dying {
    pub(super) queue: Arc<Shared>,
    pub(super) running: Arc<Running>,
    pub(super) hook: Option<BoundHook>,
    pub(super) attempt: u32,
    pub(super) error: String,
}

impl Dying {
    /// Calls the hook and returns `dead`, or returns the outcome that the job really has. It never fails or hangs.
    pub(super) async fn conclude(self, dead: Outcome) -> Outcome {
        let (name, id, attempt) = (&self.queue.info.name, &self.running.start.id, self.attempt);
        let (end, tally) = match self.ask_store().await {
            Hold::Finished => {
                log::succeeded(name, id, attempt);
                (Some(self.running.success()), Tally::Succeeded)
            }
            Hold::Cancelled if !self.running.role.is_undo() => {
                self.running.log_cancellation(attempt);
                (Some(End::GivenBack), Tally::Cancelled)
            }
            Hold::Lost => {
                log::lost(name, id, attempt);
                (None, Tally::Lost)
            }
            Hold::Held | Hold::Cancelled | Hold::Finishing => {
                log::dead(name, id, attempt, &self.error);
                if let Err(error) = self.call_hook().await {
                    log::hook_failed(name, id, &error);
                }
                return dead;
            }
        };
        Outcome { end, tally: Some(tally), ..dead }
    }

    /// Asks whether the attempt still holds its job, for as long as its lease lasts.
    async fn ask_store(&self) -> Hold {
        let Self { queue, running, .. } = self;
        let update = Update { renews: false, is_last: true, ..Update::new(running.start.clone()) };
        // Without a hook, the store can wait for the transaction by itself.
        let max_wait = if self.hook.is_some() { MAX_TRANSACTION_WAIT } else { Duration::ZERO };
        let began = running.now();
        let mut delays = BACKOFF.clamped_delays(&queue.info.rt);
        loop {
            let sent_at = running.now();
            match queue.store.update(&queue.info, vec![update.clone()]).await.as_deref() {
                Ok([Hold::Finishing]) if sent_at - began < max_wait => {}
                Ok(&[hold]) => {
                    running.record_reply(&update, sent_at, hold);
                    return hold;
                }
                _ => queue.increment(|stats| &mut stats.store_errors),
            }
            if running.has_lost_its_lease() {
                return Hold::Lost;
            }
            queue.info.rt.sleep(delays.next_delay()).await;
        }
    }

    async fn call_hook(&self) -> Result<(), String> {
        let Some(hook) = &self.hook else { return Ok(()) };
        let rt = &self.queue.info.rt;
        let (error, steps) = (self.error.clone(), self.running.state().steps.values());
        let limited = Deadline::after(rt, HOOK_TIMEOUT);
        let call = limited.run(rt, async move { hook(error, steps).await });
        match AssertUnwindSafe(call).catch_unwind().await {
            Ok(result) => result.unwrap_or_else(|elapsed| Err(elapsed.to_string())),
            Err(panic) => Err(format!("panicked: {}", Panic::new(panic))),
        }
    }
}
