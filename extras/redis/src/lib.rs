//! Redis and Valkey for mtaio, on any runtime: shared caches and limits, leases, jobs and streams.
//!
//! ```
//! use std::time::Duration;
//! use mtaio::cache::CacheNode;
//! use mtaio_redis::RedisNode;
//! use mtaio::Network;
//!
//! async fn remember(rt: &impl Network, url: &str) -> Result<(), Box<dyn std::error::Error>> {
//!     let node = RedisNode::builder(url.parse()?).track("users:").connect(rt)?;
//!
//!     node.insert(b"users:ada", b"36", Some(Duration::from_mins(1))).await?;
//!     assert_eq!(node.get(b"users:ada").await?.as_deref(), Some(&b"36"[..]));
//!     Ok(())
//! }
//! ```
//!
//! The crate depends on no runtime: connections and background tasks use the one that you pass to
//! [`connect`](RedisBuilder::connect). Enable the `net` feature of `mtaio-tokio` or `mtaio-smol`. The guide's
//! [Redis] page covers connecting and the server's requirements.
//!
//! To coordinate instances, [`limit`] provides distributed rate and concurrency limits, and [`lease`] stores the state
//! for leader election, locks and at-most-once work.
//!
//! # Cargo features
//!
//! | feature | adds |
//! | --- | --- |
//! | `jobs` | `jobs::RedisJobs`, which stores `mtaio-jobs` queues so that several instances can share them |
//! | `streams` | the `stream` module: consumer groups for Redis Streams |
//! | `tls` | `rediss://` URLs, with the system's root certificates |
//! | `rustls` | TLS with your own `ClientConfig` and crypto provider |
//! | `tracing` | warnings about outages, key eviction, lost leases and dead letters |
//!
//! # One multiplexed connection
//!
//! All calls are pipelined over one connection, which opens on first use and reopens after a disconnect. Calls in
//! flight during a disconnect fail and are not retried, because the server may have executed them.
//! [`max_in_flight`](RedisBuilder::max_in_flight), [`max_size`](RedisBuilder::max_size) and
//! [`timeout`](RedisBuilder::timeout) bound the number of calls, the size of values and the duration of each call.
//!
//! # Failover
//!
//! After a failover the connection may lead to a server that has become a replica. The node detects this by the
//! server's errors and opens a new connection. To reach the new primary, use a host name that always points to the
//! primary, or [Sentinel](RedisBuilder::sentinels). In-flight calls still get their replies, and new calls wait for the
//! new connection.
//!
//! | Server error | What the node does |
//! | --- | --- |
//! | `READONLY`, `MASTERDOWN`, `MOVED` | replaces the connection immediately |
//! | `LOADING`, `NOREPLICAS`, `CLUSTERDOWN` | replaces it if calls still fail after the first delay of the [`backoff`](RedisBuilder::backoff), because these are often temporary |
//! | `BUSY`, `MISCONF`, `OOM`, `TRYAGAIN` and all others | keeps it: another connection would not help |
//!
//! The call that got the error always fails. If reconnecting reaches the same server, further reconnects follow the
//! `backoff`, and the error's `retry_after` is the time until the next one. The connection stays open in between, so
//! reads from a replica keep working.
//!
//! A process that only reads gets no such error. So the node also asks the server for its role after connecting and
//! every 10 s. While the server is a replica, the node also opens a probe connection at each check, and reconnects once
//! a probe reaches the primary. If the endpoint deliberately points to replicas, the connection is kept.
//!
//! # Near caches
//!
//! With [`track`](RedisBuilder::track), the server reports keys that other clients change, and
//! [`invalidations`](RedisNode::invalidations) forwards them to an in-process cache. Invalidations arrive on the same
//! connection, in order with the replies. The server reports every key with the prefix, even if this node never read
//! it, so choose a narrow prefix.
//!
//! # Clusters
//!
//! A node talks to one server, which may be a single-shard cluster or a cluster behind one endpoint. Calls for keys
//! on other shards fail, so use [`mtaio-redis-rs`] for sharded clusters.
//!
//! [Redis]: ../mtaio/guide/redis/index.html
//! [`mtaio-redis-rs`]: ../mtaio_redis_rs/index.html

#![cfg_attr(docsrs, feature(doc_cfg))]

mod client;
mod eviction;
#[cfg(feature = "jobs")]
pub mod jobs;
pub mod lease;
pub mod limit;
#[cfg_attr(not(feature = "tracing"), allow(unused_variables))]
mod log;
mod protocol;
#[cfg(feature = "streams")]
pub mod stream;
mod transport;

#[doc(hidden)]
pub mod __private;

pub use self::client::builder::RedisBuilder;
pub use self::client::node::RedisNode;
pub use self::client::sentinel::Sentinel;
pub use self::client::stats::RedisStats;
pub use self::protocol::error::ConnectionError;
pub use self::protocol::script::{Script, ScriptNode};
pub use self::transport::connector::{Connector, Encrypted};
pub use self::transport::endpoint::{Address, Endpoint};
pub use self::transport::login::Login;
#[cfg(feature = "rustls")]
pub use self::transport::tls::Tls;

#[cfg(doctest)]
#[doc = include_str!("../README.md")]
struct Readme;

#[cfg(doctest)]
#[doc = include_str!("../../../docs/components/redis.md")]
struct RedisPage;

#[cfg(doctest)]
#[doc = include_str!("../../../docs/components/leases.md")]
struct Leases;

#[cfg(all(doctest, feature = "streams"))]
#[doc = include_str!("../../../docs/components/brokers.md")]
struct Brokers;
