//! The client. `pools.rs` picks the pool for a request's origin (`origin.rs`), and the pool (`pool.rs`) opens
//! connections with `connector.rs`.

mod builder;
mod connector;
mod error;
mod failure;
mod origin;
mod pool;
mod pools;
mod protocol;
#[cfg(feature = "tls")]
mod tls;
mod watch;

pub use self::builder::ClientBuilder;
pub use self::error::RequestError;
pub use self::pools::{Client, ResponseFuture};
