use std::sync::atomic::AtomicBool;

use mtaio::cache::NodeFuture;

use crate::protocol::commands::{Frame, Server, ask, eval, in_turn};
use crate::protocol::script::Script;

/// A client that supports streams.
///
/// It is implemented only by [`RedisNode`](crate::RedisNode) and, for clusters,
/// [`mtaio_redis_rs::RedisRsNode`].
///
/// [`mtaio_redis_rs::RedisRsNode`]: ../../mtaio_redis_rs/struct.RedisRsNode.html
pub trait StreamNode: Send + Sync + 'static {
    #[doc(hidden)]
    fn command<'a>(&'a self, parts: &'a [&'a [u8]]) -> NodeFuture<'a, Frame>;

    #[doc(hidden)]
    fn run<'a>(
        &'a self,
        script: &'a Script,
        keys: &'a [&'a [u8]],
        arguments: &'a [&'a [u8]],
    ) -> NodeFuture<'a, Frame>;

    /// Whether a publisher has checked this node's server.
    #[doc(hidden)]
    fn has_checked(&self) -> &AtomicBool;
}

impl<S: Server + 'static> StreamNode for S {
    fn command<'a>(&'a self, parts: &'a [&'a [u8]]) -> NodeFuture<'a, Frame> {
        in_turn(ask(self, parts, Ok))
    }

    fn run<'a>(
        &'a self,
        script: &'a Script,
        keys: &'a [&'a [u8]],
        arguments: &'a [&'a [u8]],
    ) -> NodeFuture<'a, Frame> {
        in_turn(eval(self, script, keys, arguments, Ok))
    }

    fn has_checked(&self) -> &AtomicBool {
        &self.facts().has_checked_streams
    }
}
