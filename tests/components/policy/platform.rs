//! Costs that depend on the platform.

use std::hint::black_box;
use std::sync::Mutex;

use allocation_counter::measure;

/// Counts the allocations of locking a new mutex: one on macOS, and none on Linux or Windows.
pub(crate) fn mutex_allocations() -> u64 {
    let mutex = Mutex::new(());
    measure(|| drop(black_box(&mutex).lock())).count_total
}
