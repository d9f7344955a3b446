//! Building blocks for several of the planted bugs. They are correct; the bugs misuse them.

use std::collections::VecDeque;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Mutex, MutexGuard};
use std::task::{Context, Waker};
use std::time::Duration;

use mtaio::{Runtime, RuntimeExt};

/// The version of a program.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Code {
    /// With the mistake.
    Buggy,
    /// Without the mistake.
    Fixed,
}

impl Code {
    pub const fn is_fixed(self) -> bool {
        matches!(self, Self::Fixed)
    }
}

pub const fn ms(count: u64) -> Duration {
    Duration::from_millis(count)
}

/// Waits for a moment, as for a database, a log file or a metric. Other tasks can run in between.
pub async fn pause<R: Runtime>(rt: &R) {
    rt.yield_now().await;
}

/// A mutex that is never held across an await.
#[derive(Debug, Default)]
pub struct Locked<T>(Mutex<T>);

impl<T> Locked<T> {
    pub const fn new(value: T) -> Self {
        Self(Mutex::new(value))
    }

    pub fn lock(&self) -> MutexGuard<'_, T> {
        self.0.lock().unwrap()
    }
}

/// The wakers of waiting tasks, first in, first out.
#[derive(Debug, Default)]
pub struct Waiters(Locked<VecDeque<Waker>>);

impl Waiters {
    pub fn register(&self, cx: &Context<'_>) {
        self.0.lock().push_back(cx.waker().clone());
    }

    /// Wakes the first waker. A task that registered twice has two wakers here, so code that relies
    /// on this method alone is wrong. Some of the bugs do.
    pub fn wake_one(&self) {
        let first = self.0.lock().pop_front();
        if let Some(waker) = first {
            waker.wake();
        }
    }

    pub fn wake_all(&self) {
        let all = std::mem::take(&mut *self.0.lock());
        all.into_iter().for_each(Waker::wake);
    }
}

/// A slot for the waker of the last poll.
#[derive(Debug, Default)]
pub struct Slot(Locked<Option<Waker>>);

impl Slot {
    pub fn register(&self, cx: &Context<'_>) {
        *self.0.lock() = Some(cx.waker().clone());
    }

    /// Keeps the first waker. This is the mistake of three bugs.
    pub fn register_if_empty(&self, cx: &Context<'_>) {
        self.0.lock().get_or_insert_with(|| cx.waker().clone());
    }

    pub fn wake(&self) {
        let waker = self.0.lock().take();
        if let Some(waker) = waker {
            waker.wake();
        }
    }
}

/// A number that tasks share.
#[derive(Debug, Default)]
pub struct Number(AtomicU64);

impl Number {
    pub fn get(&self) -> u64 {
        self.0.load(Ordering::SeqCst)
    }

    pub fn set(&self, value: u64) {
        self.0.store(value, Ordering::SeqCst);
    }

    /// Adds one and returns the previous value.
    pub fn count(&self) -> u64 {
        self.0.fetch_add(1, Ordering::SeqCst)
    }

    /// Subtracts one.
    pub fn take(&self) {
        self.0.fetch_sub(1, Ordering::SeqCst);
    }
}

/// Runs `body` beside a periodic timer, so that the simulation never stalls.
pub async fn beside_a_ticker<R: Runtime>(rt: R, body: impl Future<Output = ()>) {
    let clock = rt.clone();
    let ticker = rt.spawn_named("ticker", async move {
        loop {
            clock.sleep(ms(10)).await;
        }
    });
    body.await;
    drop(ticker);
}
