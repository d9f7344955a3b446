//! The servers, workloads and measurements that the benchmark programs share.

#![allow(clippy::disallowed_methods, reason = "it measures by the real clock")]
#![allow(missing_docs, reason = "it is not published")]

pub mod measure;
pub mod plain_load;
#[cfg(feature = "jobs")]
pub mod postgres_server;
pub mod redis_server;
pub mod system;

pub type Outcome<T = ()> = Result<T, Box<dyn std::error::Error + Send + Sync>>;
