//! The task of one call.

use std::error::Error;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{Either, select};
use mtaio_runtime::{Runtime, TaskName};

use super::agenda::Ticket;
use super::entry::Retries;
use super::shared::{BoxError, Shared};
use super::state::{Ended, Save, SaveResult};
use crate::contain::{Contained, contain, discard};
use crate::log;
use crate::retryable::{GiveUp, MAX_RETRY_AFTER, Retryable};

pub(super) fn spawn<K, V>(shared: &Arc<Shared<K, V>>, save: Save<K, V>)
where
    K: Clone + Send + Sync + 'static,
    V: Clone + Send + Sync + 'static,
{
    let Save { ticket, key, value, retries } = save;
    let slot = Slot { shared: Arc::clone(shared), ticket, result: SaveResult::Dropped };

    shared.rt.spawn_detached(TaskName::new("mtaio debouncer"), async move {
        let mut slot = slot;
        slot.result = match call(&slot.shared, &*key, &*value).await {
            Some(Ok(())) => SaveResult::Saved,
            Some(Err(error)) => report(&slot.shared, &key, error, retries),
            None => SaveResult::Dropped,
        };
        discard((key, value));
    });
}

/// Records the call's result on drop, which also happens if the runtime shuts down.
struct Slot<K, V> {
    shared: Arc<Shared<K, V>>,
    ticket: Ticket,
    result: SaveResult,
}

impl<K, V> Drop for Slot<K, V> {
    fn drop(&mut self) {
        let ended = self.shared.update(|state| state.end_call(self.ticket, self.result));
        if let Some(Ended { watch, removed }) = ended {
            discard(removed);
            self.shared.announce(watch.as_deref());
        }
    }
}

/// Calls the function once. Returns `None` if a shutdown has cancelled the call.
async fn call<K: Clone, V: Clone>(
    shared: &Shared<K, V>,
    key: &K,
    value: &V,
) -> Option<Result<(), BoxError>> {
    let call = async {
        let call = (shared.f)((key.clone(), value.clone()));
        match select(call, pin!(shared.cancelled())).await {
            Either::Left((result, _)) => Some(result),
            Either::Right(_) => None,
        }
    };
    Contained::new(call).await.unwrap_or_else(|panic| {
        let error = format!("the debounced function panicked: {}", panic.message());
        discard(panic);
        Some(Err(error.into()))
    })
}

/// Passes an error to the log and the hook, and returns what it means for the value.
fn report<K, V>(shared: &Shared<K, V>, key: &K, error: BoxError, retries: Retries) -> SaveResult {
    let Shared { rt, name, on_error, backoff, .. } = shared;
    let attempt = retries.failures + 1;

    // The error's methods are user code too.
    let mut min_delay = Some(Duration::ZERO);
    discard(contain(|| {
        min_delay = classify(&*error);
        if min_delay.is_none() {
            log::debounced_call_gave_up(name.as_deref(), attempt, &*error);
        } else if attempt.is_power_of_two() {
            log::debounced_call_failed(name.as_deref(), attempt, &*error);
        }
    }));
    if let Some(hook) = on_error {
        discard(contain(|| hook(key, &*error)));
    }
    discard(error);

    let Some(min_delay) = min_delay else { return SaveResult::GaveUp };
    let mut next_delay = retries.next_delay.unwrap_or(backoff.first());
    let delay = backoff.next_delay(rt, &mut next_delay).max(min_delay);
    let retries = Retries { failures: attempt, next_delay: Some(next_delay) };
    SaveResult::Failed { retry_at: rt.now() + delay, retries }
}

/// Returns the shortest delay before a retry, or `None` if the error forbids one.
fn classify(error: &(dyn Error + 'static)) -> Option<Duration> {
    (!GiveUp::is_in(error)).then(|| error.retry_after().unwrap_or_default().min(MAX_RETRY_AFTER))
}
