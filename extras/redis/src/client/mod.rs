//! The client: a [builder](builder::RedisBuilder) creates a [node](node::RedisNode), whose calls
//! share one [link](link::Link) to the server.

pub(crate) mod builder;
mod connect;
mod link;
pub(crate) mod node;
pub(crate) mod sentinel;
pub(crate) mod stats;
