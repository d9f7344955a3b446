//! Private building blocks shared by several components: wait queues, a fair semaphore, sets of futures, keyed tables
//! with their hasher, and collections that release unused memory.

mod hasher;
mod key_queues;
mod lock;
mod numbered;
mod ownership;
mod run_to_completion;
mod semaphore;
mod shards;
mod shrink;
mod signal;
mod slots;
mod sort;
mod sorted;
mod waiters;
mod wakers;

pub(crate) use self::hasher::hashed_bytes;
pub use self::hasher::{KeyedHasher, KeyedState};
pub(crate) use self::key_queues::{KeyQueues, Place};
pub(crate) use self::lock::{Held, Lock, lock};
pub(crate) use self::numbered::Numbered;
pub(crate) use self::ownership::{OwnState, Survivors, count_handles, note_losses};
pub use self::ownership::{count_handle, owns_all_handles};
pub use self::run_to_completion::RunToCompletion;
pub(crate) use self::semaphore::{Capacity, Semaphore, Supply, WaitEnd};
pub(crate) use self::shards::Shards;
pub(crate) use self::shrink::{Shrink, shrink_table, shrunk_to};
pub(crate) use self::signal::Signal;
pub(crate) use self::slots::SlotSet;
pub(crate) use self::sort::{sort_by, sort_by_key};
pub(crate) use self::sorted::{SortedMap, SortedSet};
pub(crate) use self::waiters::{Line, Waiter, poll_turn};
pub(crate) use self::wakers::{Wakes, update};
