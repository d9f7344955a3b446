use std::fmt;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use mtaio_runtime::{Runtime, RuntimeExt};

use super::StoreFuture;
use super::by_ledger::{CallKind, job_store_by_ledger};
use super::error::StoreError;
use super::info::QueueInfo;
use super::ledger::{Conditions, Ledger, transact};
use super::rows::MemoryRows;
use super::signal::Signals;
use crate::sync::lock;

/// Keeps jobs in memory, for tests and simulations. Clones share the jobs.
///
/// The store behaves like a server that several processes share. It outlives those processes, and
/// leases expire by the store's clock. Confirmed calls survive [`crash`](Self::crash); everything
/// else is lost.
///
/// # Examples
///
/// ```
/// use mtaio_jobs::{JobQueue, MemoryStore};
///
/// # mtaio_sim::Sim::run(0, |rt| async move {
/// let store = MemoryStore::new();
/// let mails = JobQueue::<String>::builder("mails").build(&rt, store.clone())?;
/// mails.push(&"welcome".to_owned()).await?;
/// store.crash();
/// assert_eq!(mails.counts().await?.waiting, 1);
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// # }).unwrap();
/// ```
#[derive(Clone, Default)]
pub struct MemoryStore {
    shared: Arc<Shared>,
}

#[derive(Default)]
struct Shared {
    state: Mutex<State>,
    signals: Signals,
    sync_time: Duration,
}

#[derive(Default)]
struct State {
    rows: MemoryRows,
    crashes: u64,
}

impl MemoryStore {
    /// Creates an empty store.
    pub fn new() -> Self {
        Self::default()
    }

    /// Creates an empty store that confirms each call after a random time up to `sync_time`, as a disk does. A
    /// [`crash`](Self::crash) in the meantime undoes the call.
    pub fn with_sync_time(sync_time: Duration) -> Self {
        Self { shared: Arc::new(Shared { sync_time, ..Shared::default() }) }
    }

    /// Discards all unsynced changes. Calls in progress fail.
    pub fn crash(&self) {
        let mut state = lock(&self.shared.state);
        state.rows.crash();
        state.crashes += 1;
    }

    /// Returns how many rows the store has. Only for this crate's tests of what operations cost.
    #[doc(hidden)]
    pub fn rows(&self) -> usize {
        lock(&self.shared.state).rows.len()
    }

    /// Returns how many times a row was read, written or removed. Only for this crate's tests of what operations cost.
    #[doc(hidden)]
    pub fn row_operations(&self) -> u64 {
        lock(&self.shared.state).rows.operations()
    }

    fn call<'a, T: Send + 'a>(
        &'a self,
        info: &'a QueueInfo,
        _kind: CallKind,
        work: impl FnOnce(&mut Ledger<'_, MemoryRows>) -> Result<T, StoreError> + Send + 'a,
    ) -> StoreFuture<'a, T> {
        Box::pin(async move {
            // Let other tasks run first, as they could before a real store replies.
            info.rt.yield_now().await;
            let shared = &self.shared;
            let (done, crashes) = {
                let mut state = lock(&shared.state);
                // Rows in memory can't fail or be damaged, so there is never anything to roll back.
                (transact(&mut state.rows, info, Conditions::default(), work)?, state.crashes)
            };
            if !shared.sync_time.is_zero() {
                info.rt.sleep(random_up_to(&info.rt, shared.sync_time)).await;
            }
            {
                let mut state = lock(&shared.state);
                if state.crashes != crashes {
                    return Err(StoreError::unavailable("the store has crashed"));
                }
                state.rows.sync();
            }
            shared.signals.set(info, done.version);
            done.result
        })
    }

    fn signals(&self) -> &Signals {
        &self.shared.signals
    }
}

fn random_up_to<R: Runtime>(rt: &R, max: Duration) -> Duration {
    max.mul_f64(rt.entropy() as f64 / u64::MAX as f64)
}

job_store_by_ledger!(MemoryStore, "memory");

impl fmt::Debug for MemoryStore {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("MemoryStore").field("crashes", &lock(&self.shared.state).crashes).finish()
    }
}
