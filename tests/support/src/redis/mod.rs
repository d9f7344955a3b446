//! Real Redis servers on free ports of 127.0.0.1.

mod cluster;
mod network;
mod server;

pub use self::cluster::Cluster;
pub use self::network::Network;
pub use self::server::{IS_VALKEY, Server};
