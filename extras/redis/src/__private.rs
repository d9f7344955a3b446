//! What `mtaio-redis-rs` needs from this crate. It is no public API, and any release may change it.

pub use crate::eviction::{MAY_EVICT, cluster_eviction_risk, eviction_risk};
pub use crate::protocol::commands;
