use std::fmt;
use std::sync::Arc;
#[cfg(feature = "jobs")]
use std::sync::Weak;
use std::time::Duration;

use mtaio::__private::EvictionReport;
use mtaio::ConfigError;
use mtaio::cache::{CacheNode, Invalidations, NodeError, NodeFuture, NodeWrite};

use super::builder::RedisBuilder;
use super::link::Link;
use super::stats::RedisStats;
use crate::eviction::eviction_risk;
use crate::protocol::commands::{self, Facts, Server, Sharding, in_turn};
#[cfg(feature = "jobs")]
use crate::protocol::listener::Listener;
use crate::protocol::reply;
use crate::protocol::resp::Frame;
use crate::protocol::script::{Script, ScriptNode};
use crate::transport::endpoint::Endpoint;

/// A Redis or Valkey client that implements [`CacheNode`].
///
/// Clones share one multiplexed connection, which opens on first use and reopens after a disconnect. Call
/// [`ping`](CacheNode::ping) at startup to check your settings. After repeated connection failures, calls fail
/// immediately until the next attempt is due, and report the remaining time as `retry_after`. A connection to a
/// replica is [replaced](crate#failover).
///
/// **A failover can lose recent writes**, because Redis acknowledges a write before its replicas
/// have it. [Redis: Server failover] lists what that means for each component.
///
/// # Cancel safety
///
/// A call that is dropped after it was sent may still take effect. No other call gets its reply.
///
/// After a disconnect, the new connection first kills the old one on the server. An unanswered command therefore
/// executes before all later ones, or not at all. This needs Redis 6.2 and permission for `CLIENT KILL`.
///
/// # Compare and set
///
/// [`insert_if`](#method.insert_if) is atomic. Replacing a value needs permission for `EVAL`.
///
/// # Examples
///
/// ```
/// use std::time::Duration;
/// use mtaio::cache::CacheNode;
/// use mtaio_redis::RedisNode;
///
/// # mtaio_sim::Sim::run(0, |rt| async move {
/// # let net = mtaio_sim::net::Net::new(&rt);
/// # mtaio_sim::redis::Redis::new(&rt).listen(&net.host("cache"), 6379)?;
/// # let rt = net.host("api");
/// let node = RedisNode::builder("redis://cache:6379".parse()?)
///     .timeout(Duration::from_millis(500))
///     .connect(&rt)?;
///
/// node.insert(b"ada", b"36", Some(Duration::from_mins(1))).await?;
/// assert_eq!(node.get(b"ada").await?.as_deref(), Some(&b"36"[..]));
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// # }).unwrap();
/// ```
///
/// [Redis: Server failover]: ../mtaio/guide/redis/index.html#server-failover
#[doc(alias = "multiplexed connection")]
pub struct RedisNode(Arc<Handle>);

/// Shared by all clones. When the last one is dropped, this closes the connection.
struct Handle(Arc<Link>);

impl RedisNode {
    /// Returns a builder for a node at `endpoint`.
    pub fn builder(endpoint: Endpoint) -> RedisBuilder {
        RedisBuilder::new(endpoint)
    }

    pub(crate) fn new(link: Link) -> Self {
        Self(Arc::new(Handle(Arc::new(link))))
    }

    /// Returns the [tracked](RedisBuilder::track) keys that other clients change from now on. Up to
    /// `capacity` keys are buffered.
    ///
    /// This node's own writes are not reported, so a near cache keeps them. The exception is a value replaced by
    /// [`insert_if`](#method.insert_if), because the server treats scripts as separate clients.
    ///
    /// The server also reports keys that expire or are evicted.
    ///
    /// A disconnect is reported as [`Lost`](mtaio::cache::Invalidation::Lost), and so is the next connection,
    /// because changes may have been missed between them. A dead connection is detected by the next call, or after the
    /// sum of [`keepalive`](RedisBuilder::keepalive) and [`timeout`](RedisBuilder::timeout).
    ///
    /// A successful [`ping`](CacheNode::ping) is a barrier: all changes that were acknowledged before it
    /// have been reported.
    ///
    /// Without RESP3 or permission for `CLIENT TRACKING`, the server reports nothing. The node then emits `Lost` on
    /// every `ping` and every [`near_ttl`](RedisBuilder::near_ttl), which bounds how stale a near cache can be.
    /// [`RedisStats::is_tracking`] shows the current mode.
    ///
    /// # Examples
    ///
    /// ```
    /// use futures_util::StreamExt;
    /// use mtaio::cache::{CacheNode, Invalidation};
    /// use mtaio_redis::RedisNode;
    ///
    /// # mtaio_sim::Sim::run(0, |rt| async move {
    /// # let net = mtaio_sim::net::Net::new(&rt);
    /// # mtaio_sim::redis::Redis::new(&rt).listen(&net.host("cache"), 6379)?;
    /// # let rt = net.host("api");
    /// # let other_client = RedisNode::builder("redis://cache".parse()?).connect(&rt)?;
    /// let node = RedisNode::builder("redis://cache".parse()?).track("users:").connect(&rt)?;
    /// node.ping().await?;
    /// let mut changes = node.invalidations(10_000)?;
    ///
    /// other_client.insert(b"users:ada", b"37", None).await?;
    /// assert_eq!(changes.next().await, Some(Invalidation::Key(b"users:ada"[..].into())));
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// # }).unwrap();
    /// ```
    ///
    /// # Errors
    ///
    /// [`ConfigError`] if nothing is tracked, or if `capacity` is zero.
    pub fn invalidations(&self, capacity: usize) -> Result<Invalidations, ConfigError> {
        let tracking = &self.link().tracking;
        if !tracking.is_on() {
            return Err(ConfigError::new("track", "nothing", "a prefix of keys, or an empty one"));
        }
        let (invalidator, invalidations) = Invalidations::channel(capacity)?;
        tracking.add(invalidator);
        Ok(invalidations.limited_to(tracking.prefixes().to_vec()))
    }

    /// Returns the server's address, user and database.
    pub fn endpoint(&self) -> &Endpoint {
        &self.link().settings.endpoint
    }

    /// Returns the node's statistics.
    pub fn stats(&self) -> RedisStats {
        self.link().stats()
    }

    pub(crate) fn link(&self) -> &Arc<Link> {
        &self.0.0
    }
}

impl Server for RedisNode {
    async fn request<T: Send>(
        &self,
        parts: &[&[u8]],
        read: impl FnOnce(Frame) -> Result<T, NodeError> + Send,
    ) -> Result<T, NodeError> {
        let (answer, epoch) = self.link().call(parts).await?;
        if let Frame::Error(error) = &answer {
            let kept = reply::wrong_server(error).and_then(|why| self.link().replace(epoch, why));
            return Err(reply::refusal(error).into_node_error(kept));
        }
        let meant = read(answer);
        if let Err(NodeError::Protocol { reason }) = &meant {
            self.link().poison(epoch, reason);
        }
        meant
    }

    fn facts(&self) -> &Facts {
        &self.link().facts
    }

    fn sharding(&self) -> Sharding {
        self.link().sharding()
    }
}

impl CacheNode for RedisNode {
    /// Fails for a value that is larger than [`max_size`](RedisBuilder::max_size), without receiving it.
    fn get<'a>(&'a self, key: &'a [u8]) -> NodeFuture<'a, Option<Vec<u8>>> {
        in_turn(commands::get(self, key))
    }

    /// Fetches the keys in sequential batches of up to 512, or fewer if a reply would exceed 64 MiB. The result holds
    /// all values, each up to [`max_size`](RedisBuilder::max_size).
    ///
    /// If the server sets `client-output-buffer-limit` for normal clients, it disconnects on larger replies. In that
    /// case, request fewer keys per call.
    ///
    /// A server in cluster mode gets one command for each key, all pipelined.
    fn get_many<'a>(&'a self, keys: &'a [&'a [u8]]) -> NodeFuture<'a, Vec<Option<Vec<u8>>>> {
        in_turn(commands::get_many(self, keys))
    }

    /// The TTL is rounded down to milliseconds and capped at 100 years.
    fn insert<'a>(
        &'a self,
        key: &'a [u8],
        value: &'a [u8],
        ttl: Option<Duration>,
    ) -> NodeFuture<'a, ()> {
        in_turn(commands::insert(self, key, value, ttl))
    }

    /// Atomic: uses `SET NX` if `expected` is `None`, and a script otherwise.
    ///
    /// The script needs permission for `EVAL`, `GET`, `SET` and `UNLINK`. If the key is
    /// [tracked](RedisBuilder::track), the change is also reported to this node, because the server treats scripts as
    /// separate clients.
    ///
    /// On a full server, a mismatch still returns `false`, and replacing a value succeeds if the new one has a TTL.
    ///
    /// The TTL is rounded as in `insert`. [`max_size`](RedisBuilder::max_size) applies to `expected` and `value`, but
    /// not to the current value, which is never transferred.
    fn insert_if<'a>(
        &'a self,
        key: &'a [u8],
        expected: Option<&'a [u8]>,
        value: &'a [u8],
        ttl: Option<Duration>,
    ) -> NodeFuture<'a, bool> {
        in_turn(commands::insert_if(self, key, expected, value, ttl))
    }

    /// Pipelines the writes into one round trip.
    fn write_many<'a>(
        &'a self,
        writes: &'a [NodeWrite<'a>],
    ) -> NodeFuture<'a, Vec<Result<bool, NodeError>>> {
        in_turn(commands::write_many(self, writes))
    }

    fn has_atomic_insert_if(&self) -> bool {
        true
    }

    fn record_risk<'a>(&'a self, key: &'a [u8]) -> NodeFuture<'a, EvictionReport> {
        Box::pin(eviction_risk(self, key))
    }

    fn remove<'a>(&'a self, key: &'a [u8]) -> NodeFuture<'a, bool> {
        in_turn(commands::remove(self, key))
    }

    /// Without a prefix or [`key_prefix`](RedisBuilder::key_prefix), this flushes the whole database. Otherwise it
    /// scans all keys, with the call timeout applying to each step. Keys that are inserted concurrently may remain.
    ///
    /// On one shard of a sharded cluster, this clears that shard and then fails, because keys remain on the others.
    fn clear<'a>(&'a self, prefix: &'a [u8]) -> NodeFuture<'a, ()> {
        in_turn(commands::clear(self, prefix))
    }

    fn clear_step<'a>(
        &'a self,
        prefix: &'a [u8],
        cursor: Option<&'a [u8]>,
    ) -> NodeFuture<'a, Option<Vec<u8>>> {
        in_turn(commands::clear_step(self, prefix, cursor))
    }

    fn ping(&self) -> NodeFuture<'_, ()> {
        in_turn(async {
            commands::ping(self).await?;
            self.link().tracking.invalidate_if_untracked();
            Ok(())
        })
    }
}

impl ScriptNode for RedisNode {
    fn run_script<'a>(
        &'a self,
        script: &'a Script,
        key: &'a [u8],
        arguments: &'a [&'a [u8]],
    ) -> NodeFuture<'a, Vec<i64>> {
        in_turn(commands::run_script(self, script, key, arguments))
    }

    fn run_text_script<'a>(
        &'a self,
        script: &'a Script,
        keys: &'a [&'a [u8]],
        arguments: &'a [&'a [u8]],
    ) -> NodeFuture<'a, Vec<Vec<u8>>> {
        in_turn(commands::run_text_script(self, script, keys, arguments))
    }

    #[cfg(feature = "jobs")]
    fn listen_for_wakeups(&self, channel: &[u8], listener: Weak<dyn Listener>) -> bool {
        self.link().subscribe(channel, listener);
        true
    }
}

impl Clone for RedisNode {
    fn clone(&self) -> Self {
        Self(Arc::clone(&self.0))
    }
}

impl Drop for Handle {
    fn drop(&mut self) {
        self.0.close();
    }
}

impl fmt::Debug for RedisNode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("RedisNode")
            .field("endpoint", self.endpoint())
            .field("stats", &self.stats())
            .finish_non_exhaustive()
    }
}
