//! The warning about a timeout that has outlived its runtime.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use mtaio_runtime::Sleep;

use super::timer::Timer;
use crate::log;

/// Warns that a timeout can't fire because its runtime has shut down. All clones together warn
/// only once.
#[derive(Clone, Debug, Default)]
pub(crate) struct OrphanWarning {
    is_logged: Arc<AtomicBool>,
}

impl OrphanWarning {
    /// Checks a timer whose last poll returned `Pending`.
    #[inline]
    pub(crate) fn check<T: Sleep>(&self, timer: &Timer<T>) {
        if log::IS_ON && timer.is_orphaned() {
            self.log();
        }
    }

    #[cold]
    fn log(&self) {
        if !self.is_logged.swap(true, Ordering::Relaxed) {
            log::timeout_orphaned();
        }
    }
}
