//! Lets the simulator see the panics that are caught on its thread.

use std::cell::{Cell, RefCell};
use std::mem::{self, ManuallyDrop};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

thread_local! {
    /// `None` outside a simulation.
    /// It has no destructor, so that those of other thread-locals can use it.
    static LOG: ManuallyDrop<RefCell<Option<Vec<Arc<LoggedPanic>>>>> =
        const { ManuallyDrop::new(RefCell::new(None)) };
    static SKIP_NEXT: Cell<bool> = const { Cell::new(false) };
}

/// A guard that logs each [`Panic`](super::Panic) created on this thread, until the guard is dropped.
#[derive(Debug)]
pub struct PanicLog {
    outer: Option<Vec<Arc<LoggedPanic>>>,
}

/// An entry of a [`PanicLog`].
#[derive(Debug)]
pub struct LoggedPanic {
    message: String,
    is_lost: AtomicBool,
    is_resumed: AtomicBool,
}

impl PanicLog {
    /// Starts logging.
    pub fn start() -> Self {
        Self { outer: LOG.with(|log| log.replace(Some(Vec::new()))) }
    }

    /// Removes and returns the entries that were logged since the last call.
    pub fn take() -> Vec<Arc<LoggedPanic>> {
        LOG.with(|log| log.borrow_mut().as_mut().map(mem::take).unwrap_or_default())
    }

    /// Leaves the next panic out of the log, because the caller has already reported it.
    pub fn skip_next() {
        SKIP_NEXT.set(true);
    }

    pub(super) fn push(message: &str) -> Option<Arc<LoggedPanic>> {
        if SKIP_NEXT.replace(false) {
            return None;
        }
        LOG.with(|log| {
            let mut log = log.borrow_mut();
            let log = log.as_mut()?;
            log.push(Arc::new(LoggedPanic {
                message: message.into(),
                is_lost: false.into(),
                is_resumed: false.into(),
            }));
            log.last().cloned()
        })
    }
}

impl Drop for PanicLog {
    fn drop(&mut self) {
        LOG.with(|log| log.replace(self.outer.take()));
    }
}

impl LoggedPanic {
    /// Returns the panic message.
    pub fn message(&self) -> &str {
        &self.message
    }

    /// Returns whether the panic ended a task whose handle was detached, or dropped without being awaited.
    pub fn is_lost(&self) -> bool {
        self.is_lost.load(Ordering::Relaxed)
    }

    /// Returns whether the panic was resumed, so that whoever catches it next logs it again.
    pub fn is_resumed(&self) -> bool {
        self.is_resumed.load(Ordering::Relaxed)
    }

    pub(super) fn mark_resumed(&self) {
        // If the next entry is skipped, this one stays the panic's only entry.
        self.is_resumed.store(!SKIP_NEXT.get(), Ordering::Relaxed);
    }

    pub(super) fn mark_lost(&self) {
        self.is_lost.store(true, Ordering::Relaxed);
    }
}
