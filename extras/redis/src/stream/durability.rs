//! Warns a publisher about a server that can lose its entries.

use std::sync::atomic::Ordering;

use mtaio::__private::EvictionRisk;
use mtaio::cache::NodeError;

use super::node::StreamNode;
use crate::eviction::{self, Keys, MAY_EVICT};
use crate::log;
use crate::protocol::reply;

/// Checks the server of `stream`. This happens once per node, because a program may create a
/// publisher for each entry.
pub(super) async fn check_once(node: &dyn StreamNode, stream: &str) {
    if node.has_checked().swap(true, Ordering::Relaxed) {
        return;
    }

    let keys = [stream.as_bytes()];
    match node.run(&MAY_EVICT, &keys, &[]).await.and_then(reply::integers) {
        Ok(reply) => {
            eviction::warn(stream, eviction::read(&reply, Keys::Persistent).risk);
            if eviction::is_fragile(&reply) {
                log::server_not_durable(stream);
            }
        }
        Err(NodeError::Refused { .. }) => eviction::warn(stream, EvictionRisk::Denied),
        // The next entry repeats the check.
        Err(_) => node.has_checked().store(false, Ordering::Relaxed),
    }
}
