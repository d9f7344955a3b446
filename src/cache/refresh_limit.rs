//! Enforces `max_refreshes`.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

/// The number of refreshes that may still start, or `None` if there is no limit.
pub(super) struct RefreshLimit(Option<Arc<AtomicUsize>>);

impl RefreshLimit {
    pub(super) fn new(max: Option<usize>) -> Self {
        Self(max.map(|max| Arc::new(AtomicUsize::new(max))))
    }

    pub(super) fn try_acquire(&self) -> Option<RefreshPermit> {
        if let Some(free) = &self.0 {
            free.try_update(Ordering::Acquire, Ordering::Relaxed, |free| free.checked_sub(1))
                .ok()?;
        }
        Some(RefreshPermit(self.0.clone()))
    }
}

/// Counts as one refresh until it is dropped.
pub(super) struct RefreshPermit(Option<Arc<AtomicUsize>>);

impl Drop for RefreshPermit {
    fn drop(&mut self) {
        if let Some(free) = &self.0 {
            free.fetch_add(1, Ordering::Release);
        }
    }
}
