//! The state and signals that a debouncer's clones and tasks share.

use std::error::Error;
use std::sync::{Arc, Mutex};

use futures_util::future::BoxFuture;
use mtaio_runtime::DynRuntime;

use super::entry::Watch;
use super::state::State;
use crate::log;
use crate::sync::{KeyedState, Signal, lock};
use crate::time::Backoff;

pub(super) type BoxError = Box<dyn Error + Send + Sync>;
pub(super) type Call<K, V> =
    dyn Fn((K, V)) -> BoxFuture<'static, Result<(), BoxError>> + Send + Sync;
pub(super) type OnError<K> = dyn Fn(&K, &(dyn Error + 'static)) + Send + Sync;

pub(super) struct Shared<K, V> {
    pub(super) rt: DynRuntime,
    pub(super) name: Option<String>,
    pub(super) f: Box<Call<K, V>>,
    pub(super) on_error: Option<Arc<OnError<K>>>,
    pub(super) backoff: Backoff,
    pub(super) hasher: KeyedState,
    pub(super) state: Mutex<State<K, V>>,
    /// Tells the running calls that a shutdown has run out of time.
    pub(super) cancelling: Signal,
    /// Tells flushes and shutdowns that a value is no longer unsaved, or a call has ended.
    pub(super) progressed: Signal,
}

impl<K, V> Shared<K, V> {
    /// Changes the state, and then wakes the timer task if the change concerns it.
    pub(super) fn update<T>(&self, change: impl FnOnce(&mut State<K, V>) -> T) -> T {
        let mut state = lock(&self.state);
        let changed = change(&mut state);
        let timer = state.agenda.to_wake.take();
        drop(state);

        if let Some(timer) = timer {
            timer.changed.notify();
        }
        changed
    }

    /// Wakes everything that waits for a key, alone or among others.
    pub(super) fn announce(&self, watch: Option<&Watch>) {
        if let Some(watch) = watch {
            watch.changed.notify();
        }
        self.progressed.notify();
    }

    /// Wakes everything that waits for any key, once no further call will start.
    pub(super) fn announce_to_all(&self) {
        let watches = lock(&self.state).watches();
        watches.iter().for_each(|watch| watch.changed.notify());
        self.progressed.notify();
    }

    /// Cancels the running calls, and starts no others.
    pub(super) fn cancel(&self) {
        self.update(State::cancel);
        self.cancelling.notify();
        self.announce_to_all();
    }

    /// Waits until no call is running, and none will start.
    pub(super) async fn idle(&self) {
        self.progressed.until(|| lock(&self.state).is_idle()).await;
    }

    /// Waits until a shutdown runs out of time.
    pub(super) async fn cancelled(&self) {
        self.cancelling.until(|| lock(&self.state).is_cancelled()).await;
    }
}

impl<K, V> Drop for Shared<K, V> {
    fn drop(&mut self) {
        let lost = lock(&self.state).unreported();
        if lost > 0 {
            log::debounced_values_lost(self.name.as_deref(), lost);
            log::print_dropped("debouncer", lost);
        }
    }
}

/// A flush in progress, which is unregistered on drop.
pub(super) struct Flush<'a, K, V> {
    shared: &'a Shared<K, V>,
    number: u64,
}

impl<'a, K, V> Flush<'a, K, V> {
    pub(super) fn begin(shared: &'a Shared<K, V>) -> Self {
        Self { shared, number: shared.update(State::begin_flush) }
    }

    pub(super) async fn ended(&self) {
        self.shared.progressed.until(|| lock(&self.shared.state).is_flushed(self.number)).await;
    }

    pub(super) fn unsaved(&self) -> Vec<Arc<K>> {
        lock(&self.shared.state).unflushed(self.number)
    }
}

impl<K, V> Drop for Flush<'_, K, V> {
    fn drop(&mut self) {
        let discarded = lock(&self.shared.state).end_flush(self.number);
        drop(discarded);
    }
}
