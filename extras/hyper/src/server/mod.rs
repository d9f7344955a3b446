//! The server. A connection passes through these files in order:
//!
//! - `accept.rs` accepts it from `listener.rs`, and drains it at shutdown.
//! - `connections.rs` counts it against the limit, and for the metrics in `stats.rs`.
//! - `connection.rs` runs hyper on it, and `respond.rs` calls the user's service.
//! - `body.rs` times out the body of a request.
//! - `tracked.rs` reports its reads, writes and response bodies to `activity.rs`.
//! - `watchdog.rs` closes it based on that activity.

mod accept;
mod activity;
mod body;
mod builder;
mod connection;
mod connections;
mod error;
mod listener;
mod respond;
mod stats;
mod tracked;
mod watchdog;

pub use self::accept::Server;
pub use self::body::RequestBody;
pub use self::builder::ServerBuilder;
pub use self::error::{BindError, BodyError, DrainTimeout};
pub use self::respond::Peer;
