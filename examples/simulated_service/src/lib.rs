//! A distributed service that is tested in one process: three [instances](instance), their Redis,
//! and the upstream [`Fleet`].
//!
//! `tests/service/simulated.rs` breaks connections, partitions the network and crashes hosts.
//! `tests/service/runtimes.rs` runs the same code on tokio and on smol.
//!
//! ```text
//! cargo test -p simulated-service
//! ```

mod fleet;
mod instance;

pub use self::fleet::Fleet;
pub use self::instance::{FailedRemoval, instance};
