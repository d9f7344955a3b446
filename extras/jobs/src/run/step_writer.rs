//! Stores the steps of a run's jobs. Steps that complete while a call is in flight share the next call.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use mtaio::queue::Queue;
use mtaio::time::Backoff;
use mtaio_runtime::{Runtime, RuntimeExt};

use super::link::Link;
use super::renewal::Updater;
use crate::attempt::{Running, Write};
use crate::queue::Shared;
use crate::store::{StoreError, Update};

/// A batch ends when it reaches either of these.
const BATCH_STEPS: usize = 256;
const BATCH_BYTES: usize = 1 << 20;

/// The delays after failed writes.
const BACKOFF: Backoff =
    Backoff::exponential(Duration::from_millis(50)).with_max(Duration::from_secs(1));

/// Stores steps until `writes` is closed.
pub(super) async fn keep_writing(writes: &Queue<Write>, queue: &Shared, link: &Link) {
    let mut updater = Updater::default();
    while let Ok(first) = writes.get().await {
        let mut bytes = first.step.value.len();
        let mut batch = vec![first];
        while batch.len() < BATCH_STEPS && bytes < BATCH_BYTES {
            let Ok(write) = writes.try_get() else { break };
            bytes += write.step.value.len();
            batch.push(write);
        }
        let result = store(&mut batch, &mut updater, queue, link).await;
        for Write { running, step, reply } in batch {
            if running.is_over() {
                continue;
            }
            if result.is_ok() {
                running.state().steps.confirm(step);
            }
            // The handler may have stopped waiting.
            let _ = reply.send(result.clone());
        }
    }
}

/// Retries for as long as a lease lasts, because a step that isn't stored has to run again.
async fn store(
    batch: &mut Vec<Write>,
    updater: &mut Updater,
    queue: &Shared,
    link: &Link,
) -> Result<(), Arc<StoreError>> {
    let rt = &queue.info.rt;
    let retry_until = rt.now().saturating_add(queue.info.lease);
    let mut delays = BACKOFF.clamped_delays(rt);
    loop {
        batch.retain(|write| !write.running.is_over());
        match updater.send(queue, updates(batch)).await {
            Ok(()) => return Ok(()),
            Err(error) if error.is_permanent() || rt.now() >= retry_until => {
                queue.increment(|stats| &mut stats.store_errors);
                return Err(Arc::new(error));
            }
            Err(error) => link.store_failed(queue, error),
        }
        rt.sleep(delays.next_delay()).await;
    }
}

/// Makes one update for each attempt.
fn updates(batch: &[Write]) -> Vec<(Arc<Running>, Update)> {
    let mut updates = BTreeMap::new();
    for Write { running, step, .. } in batch {
        let new = || (Arc::clone(running), running.update());
        let (_, update) = updates.entry(running.start.fence).or_insert_with(new);
        // The latest of several checkpoints wins.
        update.steps.retain(|earlier| earlier.name != step.name);
        update.steps.push(step.clone());
    }
    updates.into_values().collect()
}
