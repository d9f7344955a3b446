//! Detects that a closure running under a shard lock uses its own cache, which would deadlock.

use std::cell::{Cell, RefCell};

thread_local! {
    /// The number of closures running on this thread under a shard lock. It is usually 0, in which case a lookup checks
    /// nothing else.
    static DEPTH: Cell<usize> = const { Cell::new(0) };
    /// The addresses of the caches whose shards are locked for those closures.
    static CACHES: RefCell<Vec<usize>> = const { RefCell::new(Vec::new()) };
}

/// A guard that records that this thread is running a closure under one of a cache's shard locks.
pub(crate) struct Inside;

impl Inside {
    pub(crate) fn enter<T>(shards: &[T]) -> Self {
        DEPTH.update(|depth| depth + 1);
        // During thread shutdown the list is already destroyed, so reentry goes undetected.
        let _ = CACHES.try_with(|caches| caches.borrow_mut().push(shards.as_ptr().addr()));
        Self
    }
}

impl Drop for Inside {
    fn drop(&mut self) {
        DEPTH.update(|depth| depth - 1);
        let _ = CACHES.try_with(|caches| caches.borrow_mut().pop());
    }
}

/// Whether the caller is a closure that runs with one of these shards locked.
#[inline]
pub(crate) fn is_inside<T>(shards: &[T]) -> bool {
    DEPTH.get() > 0 && is_listed(shards.as_ptr().addr())
}

#[cold]
fn is_listed(address: usize) -> bool {
    CACHES.try_with(|caches| caches.borrow().contains(&address)).unwrap_or(false)
}

/// Panics if locking one of these shards could self-deadlock.
#[inline]
pub(crate) fn refuse_reentry<T>(shards: &[T]) {
    assert!(
        !is_inside(shards),
        "a cache was used in a closure that sees its entries in place (`with`, `update`, \
         `get_or_insert_with`, `retain`): that would wait for itself"
    );
}
