//! A [`CacheNode`](mtaio::cache::CacheNode) for Redis, Valkey and Redis Cluster, backed by the [`redis`] crate.
//!
//! ```no_run
//! use std::time::Duration;
//! use mtaio::Runtime;
//! use mtaio::cache::{DistributedCache, LayeredCache};
//! use mtaio_redis_rs::RedisRsNode;
//! use redis::cluster::ClusterClient;
//!
//! async fn users(rt: &impl Runtime) -> Result<LayeredCache<u32, String>, Box<dyn std::error::Error>> {
//!     let client = ClusterClient::new(["redis://cache-1.example", "redis://cache-2.example"])?;
//!     let node = RedisRsNode::connect(rt, async move || client.get_async_connection().await).await?;
//!
//!     let shared = DistributedCache::builder().node("cache", node).namespace("users").build(rt)?;
//!     // Without reports of changes, this is the maximum age of a value in the process.
//!     Ok(LayeredCache::builder(&shared).local_ttl(Duration::from_secs(1)).build()?)
//! }
//! ```
//!
//! | connection | from |
//! | --- | --- |
//! | a cluster | `redis::cluster::ClusterClient::get_async_connection` |
//! | one server | `redis::Client::get_multiplexed_async_connection` |
//!
//! [`RedisRsNode::connect`] takes a function that opens one, and calls it again if the connection dies.
//!
//! # Compared with `mtaio-redis`
//!
//! [`mtaio-redis`] connects to a single server, works on any runtime, and supports client-side caching. This crate
//! supports sharded clusters. Both store the same data, so you can switch between them.
//!
//! [`mtaio-redis`]: ../mtaio_redis/index.html

mod convert;
mod failure;
mod node;
mod primaries;
mod rules;
mod source;

pub use self::node::RedisRsNode;

#[cfg(doctest)]
#[doc = include_str!("../README.md")]
struct Readme;
