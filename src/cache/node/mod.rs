//! Nodes: the backends that store the bytes of shared caches. Leases use only their error, their
//! future and their reports about eviction.

#[cfg(feature = "shared-cache")]
mod cache_node;
mod error;
mod eviction;
#[cfg(feature = "shared-cache")]
mod fault;
#[cfg(feature = "shared-cache")]
mod invalidation;
#[cfg(feature = "shared-cache")]
mod memory;
#[cfg(feature = "shared-cache")]
mod records;

pub use self::error::{NodeError, NodeFuture};
pub use self::eviction::{EvictionReport, EvictionRisk};
#[cfg(feature = "shared-cache")]
pub use self::{
    cache_node::{CacheNode, NodeWrite, RecordWrite},
    fault::{FaultNode, FaultNodeStats, Link, NodeFaults},
    invalidation::{Invalidation, Invalidations, Invalidator},
    memory::MemoryNode,
};
