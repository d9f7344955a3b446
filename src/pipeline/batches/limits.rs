//! The optional settings of a batch stage that depend on its items. `()` stands for "not set".

use std::hash::Hash;

/// The weight limit of a batch stage. See [`Builder::max_weight`](crate::pipeline::Builder::max_weight).
#[derive(Clone, Copy, Debug)]
#[doc(hidden)]
pub struct BatchWeight<F> {
    pub(super) max_weight: usize,
    pub(super) weigh: F,
}

/// The key of a batch stage. See [`Builder::by_key`](crate::pipeline::Builder::by_key).
#[derive(Clone, Copy, Debug)]
#[doc(hidden)]
pub struct BatchKey<F> {
    pub(super) max_keys: usize,
    pub(super) key: F,
}

#[allow(unnameable_types, reason = "internal: users only rely on its implementations")]
pub trait Weigh<T>: Send + Sync {
    const IS_SET: bool;

    fn max_weight(&self) -> usize;

    fn weigh(&self, item: &T) -> usize;
}

impl<T> Weigh<T> for () {
    const IS_SET: bool = false;

    fn max_weight(&self) -> usize {
        usize::MAX
    }

    fn weigh(&self, _: &T) -> usize {
        0
    }
}

impl<T, F: Fn(&T) -> usize + Send + Sync> Weigh<T> for BatchWeight<F> {
    const IS_SET: bool = true;

    fn max_weight(&self) -> usize {
        self.max_weight
    }

    fn weigh(&self, item: &T) -> usize {
        (self.weigh)(item)
    }
}

#[allow(unnameable_types, reason = "internal: users only rely on its implementations")]
pub trait Partition<T>: Send + Sync {
    type Key: Hash + Eq + Clone + Send + 'static;

    const IS_SET: bool;

    fn max_keys(&self) -> usize;

    fn key(&self, item: &T) -> Self::Key;
}

impl<T> Partition<T> for () {
    type Key = ();

    const IS_SET: bool = false;

    fn max_keys(&self) -> usize {
        1
    }

    fn key(&self, _: &T) {}
}

impl<T, K, F> Partition<T> for BatchKey<F>
where
    F: Fn(&T) -> K + Send + Sync,
    K: Hash + Eq + Clone + Send + 'static,
{
    type Key = K;

    const IS_SET: bool = true;

    fn max_keys(&self) -> usize {
        self.max_keys
    }

    fn key(&self, item: &T) -> K {
        (self.key)(item)
    }
}
