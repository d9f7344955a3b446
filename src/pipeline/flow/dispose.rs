//! Drops user values on cold paths, ignoring panics in their destructors.
//!
//! Unlike [`discard`], these functions share one `catch_unwind`, so a user's crate doesn't compile
//! a copy of it for each stage.

use std::mem;
use std::pin::Pin;

use crate::contain::{contain, discard};

/// Drops `value`.
#[cold]
#[inline(never)]
pub(crate) fn dispose<T>(value: T) {
    clear(&mut Some(value));
}

/// Drops the content of `slot` in place.
#[cold]
pub(crate) fn clear(slot: &mut dyn Slot) {
    discard(contain(|| slot.clear()));
}

/// The copy of an item that a stage keeps for its error handling.
///
/// A run that is cut short drops many copies together, where a second panic would abort the
/// process. So each copy contains its own.
pub(crate) struct Kept<T>(pub(crate) Option<T>);

impl<T> Drop for Kept<T> {
    #[inline]
    fn drop(&mut self) {
        if mem::needs_drop::<T>() && self.0.is_some() {
            clear(&mut self.0);
        }
    }
}

pub(crate) trait Slot {
    fn clear(&mut self);
}

impl<T> Slot for Option<T> {
    fn clear(&mut self) {
        *self = None;
    }
}

impl<T> Slot for Pin<&mut Option<T>> {
    fn clear(&mut self) {
        self.set(None);
    }
}
