//! Checks that run on each kind of cache node.

pub mod histories;
pub mod node_contract;
pub mod promises;
pub mod slow_loads;
