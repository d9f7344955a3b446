//! Leases and claims, on a model store. Redis and PostgreSQL are tested in their own crates.

#![allow(clippy::expect_used, reason = "a test may fail")]

mod acquiring;
mod every_await;
mod holding;
mod leading;
mod model;
mod once;
mod store;

use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use mtaio::lease::{HeldLease, Lease};
use mtaio_test::{Alive, Census, ms};

/// The default TTL of a lease.
const TTL: Duration = ms(10_000);
/// The default timeout of a call, and the longest time between two polls of a waiter.
const SECOND: Duration = ms(1_000);
const DAY: Duration = ms(86_400_000);

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().expect("the lock should not be poisoned")
}

async fn take(lease: &Lease) -> HeldLease {
    lease.try_acquire().await.expect("the store should reply").expect("the lease should be free")
}

async fn is_free(lease: &Lease) -> bool {
    let held = lease.try_acquire().await.expect("the store should reply");
    let Some(held) = held else { return false };
    held.release().await;
    true
}

/// What a lease protects. It panics unless it has one user at a time, with growing fencing tokens.
#[derive(Clone, Default)]
struct Resource {
    users: Census,
    fences: Arc<Mutex<Vec<u64>>>,
}

impl Resource {
    fn enter(&self, fence: u64) -> Alive {
        let user = self.users.enter();
        assert_eq!(self.users.most(), 1, "holders should not overlap");

        let last = lock(&self.fences).last().copied();
        assert!(last < Some(fence), "fencing tokens should grow: {fence} after {last:?}");
        lock(&self.fences).push(fence);
        user
    }

    fn uses(&self) -> usize {
        lock(&self.fences).len()
    }
}
