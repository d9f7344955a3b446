//! A field that its struct's derived `PartialEq` leaves out.

/// A number that stats carry only for their metrics, such as the age of a call.
///
/// All values are equal, so that two snapshots never differ in something that users can't read.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Uncompared<T>(pub(crate) T);

impl<T: Copy> Uncompared<T> {
    pub(crate) const fn get(self) -> T {
        self.0
    }
}

impl<T> PartialEq for Uncompared<T> {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

impl<T> Eq for Uncompared<T> {}
