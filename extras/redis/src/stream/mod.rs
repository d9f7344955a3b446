//! Consumer groups of Redis Streams as pipeline sources, with at-least-once delivery.
//!
//! The guide's [Brokers: Redis Streams] section has a complete program, the guarantees and the
//! limitations.
//!
//! [Brokers: Redis Streams]: ../../mtaio/guide/brokers/index.html#redis-streams

mod builder;
mod consumer;
mod dead;
mod durability;
mod entry;
mod error;
mod group;
mod held;
mod id;
mod keeper;
#[cfg_attr(not(feature = "tracing"), allow(unused_variables))]
mod log;
mod node;
mod publisher;
mod stats;

pub use self::builder::{ConsumerBuilder, Start};
pub use self::consumer::{Consumer, Receipt};
pub use self::dead::DeadLetter;
pub use self::entry::{Entry, FieldError};
pub use self::error::StreamError;
pub use self::node::StreamNode;
pub use self::publisher::Publisher;
pub use self::stats::StreamStats;
