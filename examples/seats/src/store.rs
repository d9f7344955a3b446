use std::collections::BTreeMap;
use std::future::pending;
use std::pin::Pin;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use mtaio::{DynRuntime, Retryable, Runtime, RuntimeExt};
use thiserror::Error;

/// All aircraft and their seats.
const SEATS: [(&str, u32); 8] = [
    ("N10156", 55),
    ("N102UW", 182),
    ("N11106", 55),
    ("N11113", 55),
    ("N12109", 178),
    ("N14228", 149),
    ("N24211", 149),
    ("N619AA", 178),
];

/// A simulated database. It is slow and sometimes fails. Clones share its data.
#[derive(Clone)]
pub struct Store(Arc<Inner>);

/// A call to a remote store: see [`Store::remote`].
type Call = dyn Fn(String, Option<u32>) -> Calling + Send + Sync;
type Calling = Pin<Box<dyn Future<Output = Result<Option<u32>, Fault>> + Send>>;

struct Inner {
    remote: Option<Box<Call>>,
    rt: DynRuntime,
    asked: AtomicU64,
    condition: Mutex<Condition>,
    seats: Mutex<BTreeMap<String, u32>>,
}

/// The condition of a [`Store`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Condition {
    /// Every fourth call fails, and every ninth hangs.
    Usual,
    /// Every call is slow, and none fails.
    Slow,
    /// Every call fails.
    Down,
}

/// A temporary failure of the store.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
#[error("store failure")]
pub struct Fault;

impl Retryable for Fault {
    fn is_retryable(&self) -> bool {
        true
    }
}

impl Store {
    /// Creates a store that uses the clock of `rt`.
    pub fn new<R: Runtime>(rt: &R) -> Self {
        Self::create(rt, None)
    }

    /// Creates a store backed by a remote service. `call` gets an aircraft, and its new seats if
    /// they change. It returns the seats, or `None` if the aircraft doesn't exist.
    pub fn remote<R, F>(
        rt: &R,
        call: impl Fn(String, Option<u32>) -> F + Send + Sync + 'static,
    ) -> Self
    where
        R: Runtime,
        F: Future<Output = Result<Option<u32>, Fault>> + Send + 'static,
    {
        let call = move |tailnum, seats| Box::pin(call(tailnum, seats)) as Calling;
        Self::create(rt, Some(Box::new(call)))
    }

    fn create<R: Runtime>(rt: &R, remote: Option<Box<Call>>) -> Self {
        let seats = Self::tailnums().map(|(tailnum, seats)| (tailnum.to_owned(), seats)).collect();
        Self(Arc::new(Inner {
            remote,
            rt: DynRuntime::new(rt),
            asked: AtomicU64::new(0),
            condition: Mutex::new(Condition::Usual),
            seats: Mutex::new(seats),
        }))
    }

    /// All aircraft with their initial seats.
    pub fn tailnums() -> impl Iterator<Item = (&'static str, u32)> + Clone {
        SEATS.into_iter()
    }

    /// Changes its condition.
    pub fn set_condition(&self, condition: Condition) {
        *lock(&self.0.condition) = condition;
    }

    /// Changes the seats without emitting an event, as another program that uses the same database
    /// might.
    pub fn set_without_event(&self, tailnum: &str, seats: u32) {
        lock(&self.0.seats).insert(tailnum.to_owned(), seats);
    }

    /// Returns the seats of an aircraft, or `None` if it doesn't exist.
    pub(crate) async fn seats(&self, tailnum: &str) -> Result<Option<u32>, Fault> {
        if let Some(call) = &self.0.remote {
            return call(tailnum.to_owned(), None).await;
        }
        self.ask().await?;
        Ok(lock(&self.0.seats).get(tailnum).copied())
    }

    /// Changes the seats of an aircraft and returns them, or `None` if it doesn't exist.
    pub(crate) async fn change(&self, tailnum: &str, to: u32) -> Result<Option<u32>, Fault> {
        if let Some(call) = &self.0.remote {
            return call(tailnum.to_owned(), Some(to)).await;
        }
        self.ask().await?;
        Ok(lock(&self.0.seats).get_mut(tailnum).map(|seats| {
            *seats = to;
            to
        }))
    }

    async fn ask(&self) -> Result<(), Fault> {
        let asked = self.0.asked.fetch_add(1, Ordering::Relaxed) + 1;
        let condition = *lock(&self.0.condition);
        let takes = if condition == Condition::Slow { 30 } else { 1 };
        self.0.rt.sleep(Duration::from_millis(takes)).await;
        match condition {
            Condition::Usual if asked.is_multiple_of(9) => pending().await,
            Condition::Usual if asked.is_multiple_of(4) => Err(Fault),
            Condition::Usual | Condition::Slow => Ok(()),
            Condition::Down => Err(Fault),
        }
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
