//! A field that its struct's derived `PartialEq` leaves out.

use std::fmt;

/// A number that stats carry only for their metrics, such as the age of a call.
///
/// All values are equal, so that two snapshots never differ in something that users can't read.
#[derive(Clone, Copy, Default)]
pub(crate) struct Uncompared<T>(pub(crate) T);

impl<T: Copy> Uncompared<T> {
    pub(crate) const fn get(self) -> T {
        self.0
    }
}

impl<T: fmt::Debug> fmt::Debug for Uncompared<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

impl<T> PartialEq for Uncompared<T> {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

impl<T> Eq for Uncompared<T> {}
