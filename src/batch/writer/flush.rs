//! One wait for the items that are pending.

use std::sync::Arc;
use std::time::Duration;

use super::error::FlushError;
use super::receipt::{Losses, Receipt};
use super::shared::Shared;
use crate::sync::lock;
use crate::time::timeout;

/// Counts as a waiting caller until it has its result, or is dropped.
pub(super) struct Flush<'a, T> {
    shared: &'a Shared<T>,
    /// The number of the first item that it doesn't wait for.
    end: u64,
    receipt: Arc<Receipt<Losses>>,
}

impl<'a, T> Flush<'a, T> {
    pub(super) fn begin(shared: &'a Shared<T>) -> Self {
        let (end, receipt) = lock(&shared.state).begin_flush();
        let flush = Self { shared, end, receipt };
        shared.rescheduled.notify();
        flush
    }

    pub(super) async fn finish(self, limit: Duration) -> Result<(), FlushError> {
        if let Ok(losses) = timeout(&self.shared.rt, limit, self.receipt.issued()).await {
            return losses.check();
        }

        // The receipt is issued under this lock, so it can't arrive between the two checks.
        let state = lock(&self.shared.state);
        self.receipt.get().map_or_else(|| Err(state.unwritten_below(self.end)), Losses::check)
    }
}

impl<T> Drop for Flush<'_, T> {
    fn drop(&mut self) {
        lock(&self.shared.state).end_flush(self.end);
    }
}
