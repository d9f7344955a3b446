//! A client library that works on every runtime: its users choose one.
//!
//! The library is the client of a small service that knows how many seats an aircraft has. It takes
//! one thing from its user: a runtime that implements `Network`. It has a cache, a connection pool,
//! a concurrency limit, timeouts, retries and a circuit breaker, and they work the same on every
//! runtime.
//!
//! ```no_run
//! use mtaio::Network;
//! use neutral_client::{Directory, DirectoryConfig};
//!
//! async fn look_up(rt: impl Network) -> Result<(), Box<dyn std::error::Error>> {
//!     let directory = Directory::connect(&rt, "127.0.0.1", 8080, DirectoryConfig::new())?;
//!     assert_eq!(directory.seats("N10156").await?, Some(55));
//!     Ok(())
//! }
//!
//! mtaio_tokio::block_on(look_up)??;
//! mtaio_smol::block_on(look_up)??;
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```
//!
//! | to | call |
//! | --- | --- |
//! | see the state of the cache, the calls and the breaker | [`Directory::stats`] |
//! | watch whether the service works | [`Directory::watch_health`] |
//! | finish the calls in flight and close the connections | [`Directory::shutdown`], or add the client to a `ResourceScope` |

mod config;
mod connect;
mod connection;
mod directory;
mod error;
mod health;
mod pool;
mod shutdown;
mod stats;

pub use self::config::DirectoryConfig;
pub use self::connect::{Connect, Tcp};
pub use self::directory::Directory;
pub use self::error::{CallError, ConnectionError, CutOff, DirectoryError};
pub use self::health::Health;
pub use self::stats::DirectoryStats;
