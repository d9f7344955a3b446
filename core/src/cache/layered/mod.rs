//! A near cache: an in-process cache in front of a shared one.

mod builder;
mod error;
mod expired;
mod layered_cache;
mod near;
mod read;
mod refresh;
mod watch;

pub use self::builder::{LayeredCacheBuilder, LayeredSettings};
pub use self::error::LayeredError;
pub use self::layered_cache::{LayeredCache, LayeredStats};
