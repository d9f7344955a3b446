//! Redis or Valkey as the store of [`mtaio::lease`]: leader election, distributed locks and
//! at-most-once work.
//!
//! A [`RedisNode`](crate::RedisNode) is a [`LeaseStore`](mtaio::lease::LeaseStore). Wrap any other
//! [`ScriptNode`](crate::ScriptNode) in [`RedisLeases`].
//!
//! ```
//! use mtaio::Runtime;
//! use mtaio::lease::Lease;
//! use mtaio_redis::RedisNode;
//!
//! async fn rebuild(rt: &impl Runtime, node: &RedisNode) -> Result<(), Box<dyn std::error::Error>> {
//!     let lease = Lease::builder(node, "index").build(rt)?;
//!     lease.run(async |_fence| { /* One instance at a time rebuilds the index. */ }).await?;
//!     Ok(())
//! }
//! ```
//!
//! To allow a few holders at a time, use a [`SharedConcurrencyLimiter`](crate::limit::SharedConcurrencyLimiter).

mod store;

pub use self::store::RedisLeases;
