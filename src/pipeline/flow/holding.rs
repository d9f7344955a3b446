//! How many items a pipeline can hold while it waits for more.

use crate::config::{ConfigError, check};

/// An upper bound on the source items that get no outcome unless more items arrive. A limit on the
/// items in flight must be above it, or the stages and the intake could wait for each other.
#[derive(Clone, Copy)]
pub(crate) struct Holding {
    /// The source items in batches that have no time limit, and aren't full.
    in_batches: usize,
    /// The most source items that one output of the stages so far stands for.
    items_per_value: usize,
    has_transform: bool,
}

impl Default for Holding {
    fn default() -> Self {
        Self { in_batches: 0, items_per_value: 1, has_transform: false }
    }
}

impl Holding {
    /// Adds a stage that can hold this many of its inputs.
    pub(crate) const fn hold(&mut self, values: usize) {
        let items = values.saturating_mul(self.items_per_value);
        self.in_batches = self.in_batches.saturating_add(items);
    }

    /// Adds a stage that merges up to this many inputs into one output.
    pub(crate) const fn merge(&mut self, values: usize) {
        self.items_per_value = self.items_per_value.saturating_mul(values);
    }

    /// Adds a transform, which may absorb any number of items before it has an output.
    pub(crate) const fn add_transform(&mut self) {
        self.has_transform = true;
    }

    /// Rejects a limit under which a run could hang.
    pub(crate) fn check_max_in_flight(&self, items: usize) -> Result<(), ConfigError> {
        let require = |is_valid, allowed| check(is_valid, "max_in_flight", items, allowed);
        require(items > 0, "1 or more")?;
        require(!self.has_transform, "no limit, since a transform may wait for more items")?;
        require(items > self.in_batches, "enough items to fill every batch that has no `within`")
    }
}
