use crate::config::{ConfigError, check};

/// The behavior when an item is put into a full queue: apply backpressure or shed load.
///
/// Each variant's field is the capacity, which must be at least 1. See [`Queue::new`](super::Queue::new) for examples.
#[doc(alias = "load shedding")]
#[doc(alias = "backpressure")]
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum Overflow {
    /// The put waits for room (backpressure).
    Block(usize),
    /// The oldest item is dropped.
    DropOldest(usize),
    /// The new item is dropped.
    DropNewest(usize),
    /// The new item replaces the existing one, so the queue has capacity 1 and always holds the latest item.
    Latest,
    /// The put fails with an error that contains the item.
    Error(usize),
}

impl Overflow {
    /// Returns the capacity.
    pub const fn capacity(self) -> usize {
        match self {
            Self::Block(n) | Self::DropOldest(n) | Self::DropNewest(n) | Self::Error(n) => n,
            Self::Latest => 1,
        }
    }

    /// Whether the buffer only keeps a current value, so that dropping an item is no loss.
    pub(crate) const fn keeps_one_value(self) -> bool {
        matches!(self, Self::Latest | Self::DropOldest(1) | Self::DropNewest(1))
    }

    /// Rejects a capacity of 0, naming the setting `field` in the error.
    pub(crate) fn check(self, field: &'static str) -> Result<(), ConfigError> {
        let is_valid = self.capacity() > 0;
        check(is_valid, field, format_args!("{self:?}"), "a capacity of 1 or more")
    }
}
