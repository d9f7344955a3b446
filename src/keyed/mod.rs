//! Per-key components: a circuit breaker per host, a policy per tenant, a limiter per user.
//!
//! [`PerKey`] creates a key's component on the first lookup, and removes it once the key has been idle for a while.
//!
//! ```
//! use mtaio::keyed::PerKey;
//! use mtaio::policy::CircuitBreaker;
//!
//! # mtaio_sim::Sim::run(0, |rt| async move {
//! let breakers = PerKey::<String, _>::builder(&rt)
//!     .build(|rt, _host| CircuitBreaker::builder(rt).build())?;
//!
//! let call = async { Ok::<_, std::io::Error>(200) };
//! assert_eq!(breakers.get("api.example.com")?.run(call).await.unwrap(), 200);
//! # Ok::<(), mtaio::ConfigError>(())
//! # }).unwrap();
//! ```
//!
//! `rt` is your program's [runtime handle], such as `Tokio::current()?` from `mtaio-tokio`.
//!
//! For a rate limit per key, a [`KeyedRateLimiter`](crate::limit::KeyedRateLimiter) takes less memory.
//!
//! To save each key's newest value once that value has stopped changing, as an autosave does, use a
//! [`Debouncer`](crate::batch::Debouncer).
//!
//! Components are local to the process: each instance of a service has its own circuit breaker for a host.
//!
//! [runtime handle]: ../../mtaio/guide/runtimes/index.html

mod builder;
mod in_use;
mod order;
mod per_key;

pub use self::builder::PerKeyBuilder;
pub use self::in_use::InUse;
pub use self::order::Notice;
pub use self::per_key::{KeyPart, PerKey};
