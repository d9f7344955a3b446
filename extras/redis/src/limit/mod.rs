//! Distributed rate and concurrency limits on Redis or Valkey.
//!
//! ```
//! use std::time::Duration;
//! use mtaio::limit::Rate;
//! use mtaio::Network;
//! use mtaio_redis::limit::{Fallback, SharedConcurrencyLimiter, SharedRateLimiter};
//! use mtaio_redis::RedisNode;
//!
//! async fn call_partner(rt: &impl Network, url: &str) -> Result<(), Box<dyn std::error::Error>> {
//!     let node = RedisNode::builder(url.parse()?).connect(rt)?;
//!
//!     // 100 calls per second and bursts of 10, across all instances.
//!     let rate = SharedRateLimiter::builder(&node, "partner", Rate::per_second(100)?, 10)
//!         .fallback(Fallback::Local(Rate::per_second(25)?))
//!         .build(rt)?;
//!     rate.acquire().await?;
//!
//!     // 8 concurrent calls, across all instances.
//!     let calls = SharedConcurrencyLimiter::builder(&node, "partner", 8).build(rt)?;
//!     let permit = calls.acquire().await?;
//!     drop(permit);
//!     Ok(())
//! }
//! ```
//!
//! | To limit | Use |
//! | --- | --- |
//! | calls per second | [`SharedRateLimiter`], a token bucket |
//! | calls per second for each user or tenant | [`SharedRateLimiter::for_key`] |
//! | calls per second from each tenant's plan | [`SharedRateLimiter::for_key_with`] |
//! | concurrent calls | [`SharedConcurrencyLimiter`], a semaphore |
//!
//! Both implement [`Limiter`](mtaio::limit::Limiter), so you can use them in [policies](mtaio::policy).
//! Instances share a limit by using the same name, and if their settings differ, the lowest apply. The client can be
//! any [`ScriptNode`](crate::ScriptNode); for a sharded cluster, use `mtaio-redis-rs`.
//!
//! # While the server is unreachable
//!
//! A caller waits for the server for up to the limiter's `timeout`. After that, the [`Fallback`] applies to all
//! callers, and the limiter retries the server once per second until it replies. An error reply, such as a missing
//! permission, also counts as an outage. The limiter's `last_error` returns the cause.
//!
//! If the server loses its data, all buckets are full again: a restart may admit one extra burst.
//!
//! The shared limit resumes once the node has reconnected, which can take several seconds. To
//! export outages and the fallback's decisions as metrics, pass the limiter's `stats` to
//! `Registry::watch`.
//!
//! # Waiters that are not polled
//!
//! A stream such as `pages.map(fetch).buffered(4)` doesn't poll its calls while your loop's body
//! runs. Such a call may be the first *waiter* in a limiter's queue. If that waiter isn't polled
//! for about 100 ms after a wakeup, but a later waiter is, the limiter skips all idle waiters. So
//! they don't block the limiter.
//!
//! A skipped waiter returns to its place in the queue when it is polled again, which can cost
//! another round trip. If its `max_wait` or deadline has passed by then, the waiter fails with
//! `AcquireError::Elapsed`. A waiter that is skipped repeatedly gets more time to react, so it is
//! served even if it is polled only once a second.
//!
//! If the loop's body uses the same limiter, the body can wait 100 ms for every item, or fail if
//! its `max_wait` is shorter. Keep every call polled, as a pipeline does.

mod adjust;
mod agreement;
mod bucket;
mod builder;
mod call_timeout;
mod concurrency;
mod handover;
mod keys;
mod lease;
mod queue;
mod rate;
mod server;

pub use self::builder::{Fallback, SharedConcurrencyLimiterBuilder, SharedRateLimiterBuilder};
pub use self::concurrency::{SharedConcurrencyLimiter, SharedPermit};
pub use self::rate::SharedRateLimiter;
pub use self::server::SharedLimitStats;
