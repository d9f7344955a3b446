//! Nodes: the backends that store the bytes of shared caches.

mod cache_node;
mod error;
mod fault;
mod invalidation;
mod memory;
mod records;

pub use self::cache_node::{
    CacheNode, EvictionReport, EvictionRisk, NodeFuture, NodeWrite, RecordWrite,
};
pub use self::error::NodeError;
pub use self::fault::{FaultNode, FaultNodeStats, Link, NodeFaults};
pub use self::invalidation::{Invalidation, Invalidations, Invalidator};
pub use self::memory::MemoryNode;
