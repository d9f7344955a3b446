//! Tells a flush how its items ended, and shutdowns how the task ended.

use std::sync::{Arc, Mutex};

use super::error::{Cause, FlushError};
use crate::sync::{Line, Waiter, Wakes, lock};

/// Discards up to some point.
#[derive(Clone, Default)]
pub(super) struct Losses {
    pub(super) discarded: u64,
    /// The cause of the last discard.
    pub(super) cause: Option<Cause>,
}

impl Losses {
    pub(super) fn add(&mut self, items: usize, cause: &Cause) {
        if items > 0 {
            self.discarded += items as u64;
            self.cause = Some(Arc::clone(cause));
        }
    }

    pub(super) fn check(self) -> Result<(), FlushError> {
        match self.discarded {
            0 => Ok(()),
            discarded => Err(FlushError::new(0, discarded, self.cause)),
        }
    }
}

/// Records a result at the moment that it is known. So its caller is woken only once, and the
/// result doesn't depend on later items, however late the caller is polled.
pub(super) struct Receipt<V>(Mutex<Slot<V>>);

struct Slot<V> {
    value: Option<V>,
    line: Line,
}

impl<V: Clone> Receipt<V> {
    pub(super) const fn new(value: Option<V>) -> Self {
        Self(Mutex::new(Slot { value, line: Line::new() }))
    }

    pub(super) fn issue(&self, value: V, wakes: &mut Wakes) {
        let mut slot = lock(&self.0);
        slot.value = Some(value);
        slot.line.end(wakes);
    }

    pub(super) fn get(&self) -> Option<V> {
        lock(&self.0).value.clone()
    }

    pub(super) fn issued(&self) -> impl Future<Output = V> {
        Waiter::new(&self.0, |slot| &mut slot.line).until(|slot, _, _| slot.value.clone())
    }
}
