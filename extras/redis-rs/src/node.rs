use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use mtaio::__private::EvictionReport;
use mtaio::ConfigError;
use mtaio::cache::{CacheNode, NodeError, NodeFuture, NodeWrite};
use mtaio::callback::NoArgCallback;
use mtaio_redis::__private::commands::{self, Facts, Frame, Server, Sharding, in_turn};
use mtaio_redis::__private::{MAY_EVICT, cluster_eviction_risk, eviction_risk};
use mtaio_redis::{Script, ScriptNode};
use mtaio_runtime::Runtime;
use redis::aio::ConnectionLike;
use redis::cluster_async::ClusterConnection;
use redis::cluster_routing::{MultipleNodeRoutingInfo, RoutingInfo, SingleNodeRoutingInfo};

use crate::convert::command;
use crate::source::Source;

/// A [`CacheNode`] that uses a `redis` connection to a cluster or a single server.
///
/// Configure TLS and credentials on the connection. Clones share it. If a cluster's password can
/// change, use the `redis` crate's `set_credentials_provider`. Otherwise, a shard that reconnects
/// keeps the old password, and its calls time out for as long as other shards reply.
///
/// As with any Redis client, a failover can lose recent writes: see
/// [Redis: Server failover].
///
/// # Connections that die
///
/// [`connect`](Self::connect) takes a function that opens a connection, and calls it again in these cases:
///
/// - At least 3 consecutive calls got no reply within the [timeout](Self::with_timeout). Outside a
///   cluster, any `Err` from the connection counts as no reply, such as that of a
///   `ConnectionManager` whose login has failed.
/// - The server reports that it is a replica, as after a failover.
/// - In a cluster, a call got no reply, and [a primary has been replaced or has moved](#failover-in-a-cluster).
///
/// Reconnecting happens in the background, at most once per second. Calls use the old connection until the new one is
/// ready.
///
/// A reconnect may take longer than callers wait, but is abandoned after 10 s. The `redis` crate's
/// own `connection_timeout`, 1 s by default, also applies: raise it if connecting takes longer.
///
/// If a reconnect fails, the old connection's I/O errors say why. They quote a
/// `RedisError`, an `io::Error` or a `Box<dyn Error + Send + Sync>`, and name any other type.
///
/// # Failover in a cluster
///
/// If a primary's host vanishes without closing its connections, the `redis` crate keeps sending to
/// it until TCP times out, which takes about 15 minutes on Linux. A node from
/// [`connect`](Self::connect) detects the failover instead. With the default timeouts, a shard that
/// is in use works again within about 10 s of its replica's promotion.
///
/// The node lists the primaries with `CLUSTER SLOTS` when it connects. It lists them again after a
/// call that timed out or was dropped, at most every 2 s. If a known primary has left the list, the
/// node reconnects. A shard that is only slow or down stays in the list. A planned failover, or the
/// removal of a shard, can cause one needless reconnect.
///
/// If the list has a known host name with another IP address, the node pings the primaries. It
/// reconnects unless they all reply.
///
/// While some shards keep replying, the node only switches to a connection that reaches every shard.
/// These cases are then not repaired:
///
/// - A firewall drops the connection to one primary, and no failover happens. The node reconnects
///   only if 3 calls fail without any reply in between.
/// - A primary is replaced while another shard is down. The node follows the failover when the
///   other shard is back. A new node follows it immediately, but calls to the dead shard can then
///   stall its other calls.
/// - A server becomes a primary, vanishes and is replaced, all between two listings. After a planned
///   failover, the original primary may take over again, so that the list looks unchanged.
///
/// # Cancel safety
///
/// A call that is dropped after being sent may still take effect. After a reconnect, it may even overtake a newer
/// call.
///
/// # Compare and set
///
/// [`insert_if`](#method.insert_if) is atomic. However, a cluster connection retries commands whose reply was lost,
/// and a retried `insert_if` finds its own value and returns `false`.
///
/// # Examples
///
/// ```no_run
/// use std::time::Duration;
/// use mtaio::cache::CacheNode;
/// use mtaio_redis_rs::RedisRsNode;
/// use redis::cluster::ClusterClient;
///
/// # async fn example(rt: &impl mtaio::Runtime) -> Result<(), Box<dyn std::error::Error>> {
/// let client = ClusterClient::new(["redis://cache-1.example", "redis://cache-2.example"])?;
/// let node = RedisRsNode::connect(rt, async move || client.get_async_connection().await).await?;
///
/// node.insert(b"ada", b"36", Some(Duration::from_mins(1))).await?;
/// assert_eq!(node.get(b"ada").await?.as_deref(), Some(&b"36"[..]));
/// # Ok(())
/// # }
/// ```
///
/// [Redis: Server failover]: ../mtaio/guide/redis/index.html#server-failover
#[derive(Clone)]
pub struct RedisRsNode<C> {
    source: Arc<Source<C>>,
    timeout: Duration,
    facts: Arc<Facts>,
}

const DEFAULT_MAX_SIZE: usize = 8 << 20;
const DEFAULT_TIMEOUT: Duration = Duration::from_secs(2);
/// How long an eviction check waits for all shards. An `IdempotencyLayer` allows it a second.
const ALL_SHARDS_TIMEOUT: Duration = Duration::from_millis(500);

impl<C> RedisRsNode<C>
where
    C: ConnectionLike + Clone + Send + Sync + 'static,
{
    /// Opens a connection with `connect`, and reopens it whenever it [dies](Self#connections-that-die).
    ///
    /// `rt` must be tokio, which the `redis` crate requires.
    ///
    /// **Log errors inside `connect`**, since only the first attempt's is returned. If reconnecting
    /// fails, as after a password change, a call's "broken pipe" says why, but a timeout doesn't.
    ///
    /// # Examples
    ///
    /// ```no_run
    /// # use mtaio::Runtime;
    /// # use mtaio_redis_rs::RedisRsNode;
    /// # use redis::cluster::ClusterClient;
    /// # async fn example(rt: &impl Runtime) -> redis::RedisResult<()> {
    /// let client = ClusterClient::new(["redis://cache-1.example", "redis://cache-2.example"])?;
    /// let connect = async move || {
    ///     let connection = client.get_async_connection().await;
    ///     connection.inspect_err(|error| eprintln!("can't connect to Redis: {error}"))
    /// };
    /// let node = RedisRsNode::connect(rt, connect).await?;
    /// # drop(node);
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    ///
    /// Returns the error of the first connection attempt.
    ///
    /// # Cancel safety
    ///
    /// Dropping the future drops the connection.
    pub async fn connect<R, F, Fut, E>(rt: &R, connect: F) -> Result<Self, E>
    where
        R: Runtime,
        F: NoArgCallback<Future = Fut, Output = Result<C, E>> + Send + Sync + 'static,
        Fut: Future<Output = Result<C, E>> + Send + 'static,
    {
        let source = Source::connect(rt, connect).await?;
        let facts = Arc::new(Facts::new(DEFAULT_MAX_SIZE, true));
        Ok(Self { source, timeout: DEFAULT_TIMEOUT, facts })
    }

    /// Sets this handle's call timeout. Default: 2 s.
    ///
    /// If the connection has a response timeout, the shorter one applies.
    #[must_use]
    pub fn with_timeout(self, limit: Duration) -> Self {
        Self { timeout: limit, ..self }
    }

    /// Sets the maximum combined size of a key and its value, in bytes. Default: 8 MiB.
    ///
    /// The server disconnects clients that exceed its own limit, so the node reads that limit with `CONFIG GET`
    /// before it first sends more than 1 MiB.
    #[must_use]
    pub fn with_max_size(self, bytes: usize) -> Self {
        Self { facts: Arc::new(self.facts.with_max_size(bytes)), ..self }
    }

    /// Prepends `prefix` to keys, like [`RedisBuilder::key_prefix`](mtaio_redis::RedisBuilder::key_prefix). Default: none.
    ///
    /// # Errors
    ///
    /// [`ConfigError`] if `prefix` is longer than 128 bytes or contains a brace.
    pub fn with_key_prefix(self, prefix: &str) -> Result<Self, ConfigError> {
        Ok(Self { facts: Arc::new(self.facts.with_key_prefix(prefix)?), ..self })
    }

    async fn send(&self, parts: &[&[u8]]) -> Result<Frame, NodeError> {
        let command = command(parts);
        let send = async move |mut connection: C| connection.req_packed_command(&command).await;
        self.source.call(self.timeout, send).await
    }

    /// Sends a command to specific servers of a cluster.
    async fn route(
        &self,
        cluster: &ClusterConnection,
        parts: &[&[u8]],
        to: RoutingInfo,
    ) -> Result<Frame, NodeError> {
        let (command, mut cluster) = (command(parts), cluster.clone());
        let send = async move |_: C| cluster.route_command(command, to).await;
        self.source.call(self.timeout, send).await
    }

    /// Performs one step of clearing the shards of a cluster, one after the other.
    ///
    /// The cursor has one line for the `SCAN` cursor of the current shard, and then one for the
    /// address of each shard that is left.
    async fn clear_shards_step(
        &self,
        cluster: &ClusterConnection,
        prefix: &[u8],
        cursor: Option<&[u8]>,
    ) -> Result<Option<Vec<u8>>, NodeError> {
        let Some(cursor) = cursor else {
            let mut lines = self.primaries(cluster).await?;
            lines.insert(0, b"0".to_vec());
            return Ok(Some(lines.join(&b'\n')));
        };
        let lines: Vec<_> = cursor.split(|byte| *byte == b'\n').collect();
        let [scan, current, ..] = lines[..] else { return Ok(None) };
        let address = parse_address(current).ok_or_else(|| NodeError::refused("invalid cursor"))?;

        let shard = Shard { node: self, cluster, address };
        let next = commands::clear_step(&shard, prefix, Some(scan)).await?;
        let (scan, left) = match next.as_deref() {
            Some(scan) => (scan, &lines[1..]),
            None => (&b"0"[..], &lines[2..]),
        };
        Ok((!left.is_empty()).then(|| [&[scan], left].concat().join(&b'\n')))
    }

    /// The addresses of all primaries.
    async fn primaries(&self, cluster: &ClusterConnection) -> Result<Vec<Vec<u8>>, NodeError> {
        let all = RoutingInfo::MultiNode((MultipleNodeRoutingInfo::AllMasters, None));
        let pongs = self.route(cluster, &[b"PING"], all).await?;
        let Frame::Map(pongs) = pongs else {
            return Err(NodeError::protocol("the cluster connection lists no servers"));
        };
        let address = |frame: &Frame| {
            let Frame::Bulk(address) = frame else { return None };
            parse_address(address).map(|_| address.clone())
        };
        let addresses: Vec<_> = pongs.iter().step_by(2).filter_map(address).collect();
        // The connection omits unreachable servers.
        let shards = commands::shards(self).await?;
        if addresses.len() < shards {
            let text = format!("only {} of {shards} shards are reachable", addresses.len());
            return Err(NodeError::unavailable(text));
        }
        Ok(addresses)
    }

    /// Asks each primary about eviction, since one can be full while the others have room. Returns
    /// `None` if this is no cluster, or if a primary doesn't reply.
    async fn risk_of_all_shards(&self) -> Option<EvictionReport> {
        let mut cluster = self.source.cluster()?;
        let check = command(&[&b"EVAL"[..], MAY_EVICT.text().as_bytes(), b"0"]);
        let all = RoutingInfo::MultiNode((MultipleNodeRoutingInfo::AllMasters, None));
        let send = async move |_: C| cluster.route_command(check, all).await;
        let replies = self.source.call(self.timeout.min(ALL_SHARDS_TIMEOUT), send).await;
        cluster_eviction_risk(replies.ok()?)
    }
}

fn parse_address(address: &[u8]) -> Option<SingleNodeRoutingInfo> {
    let (host, port) = str::from_utf8(address).ok()?.rsplit_once(':')?;
    Some(SingleNodeRoutingInfo::ByAddress { host: host.to_owned(), port: port.parse().ok()? })
}

impl<C> Server for RedisRsNode<C>
where
    C: ConnectionLike + Clone + Send + Sync + 'static,
{
    async fn request<T: Send>(
        &self,
        parts: &[&[u8]],
        read: impl FnOnce(Frame) -> Result<T, NodeError> + Send,
    ) -> Result<T, NodeError> {
        read(self.send(parts).await?)
    }

    fn facts(&self) -> &Facts {
        &self.facts
    }

    fn sharding(&self) -> Sharding {
        Sharding::Unknown
    }
}

/// One primary of a cluster.
struct Shard<'a, C> {
    node: &'a RedisRsNode<C>,
    cluster: &'a ClusterConnection,
    address: SingleNodeRoutingInfo,
}

impl<C> Server for Shard<'_, C>
where
    C: ConnectionLike + Clone + Send + Sync + 'static,
{
    /// Sends keyless commands to this shard, and routes all others by key.
    async fn request<T: Send>(
        &self,
        parts: &[&[u8]],
        read: impl FnOnce(Frame) -> Result<T, NodeError> + Send,
    ) -> Result<T, NodeError> {
        if !matches!(parts.first(), Some(&(b"SCAN" | b"FLUSHDB"))) {
            return self.node.request(parts, read).await;
        }
        let route = RoutingInfo::SingleNode(self.address.clone());
        read(self.node.route(self.cluster, parts, route).await?)
    }

    fn facts(&self) -> &Facts {
        &self.node.facts
    }

    fn sharding(&self) -> Sharding {
        Sharding::None
    }
}

impl<C> CacheNode for RedisRsNode<C>
where
    C: ConnectionLike + Clone + Send + Sync + 'static,
{
    fn get<'a>(&'a self, key: &'a [u8]) -> NodeFuture<'a, Option<Vec<u8>>> {
        in_turn(commands::get(self, key))
    }

    /// Fetches the keys in sequential batches of up to 512.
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
        Box::pin(async move {
            // While a shard is down, the keys of the others still work.
            match self.risk_of_all_shards().await {
                Some(report) => Ok(report),
                None => eviction_risk(self, key).await,
            }
        })
    }

    fn remove<'a>(&'a self, key: &'a [u8]) -> NodeFuture<'a, bool> {
        in_turn(commands::remove(self, key))
    }

    /// Clears all shards of a cluster, and fails if one of them is unreachable.
    ///
    /// A non-empty prefix requires a scan of all keys, which may miss keys that are inserted or migrated
    /// concurrently.
    fn clear<'a>(&'a self, prefix: &'a [u8]) -> NodeFuture<'a, ()> {
        in_turn(commands::clear(self, prefix))
    }

    fn clear_step<'a>(
        &'a self,
        prefix: &'a [u8],
        cursor: Option<&'a [u8]>,
    ) -> NodeFuture<'a, Option<Vec<u8>>> {
        in_turn(async move {
            match self.source.cluster() {
                Some(cluster) => self.clear_shards_step(&cluster, prefix, cursor).await,
                None => commands::clear_step(self, prefix, cursor).await,
            }
        })
    }

    /// Pings every shard of a cluster.
    fn ping(&self) -> NodeFuture<'_, ()> {
        in_turn(commands::ping(self))
    }
}

impl<C> ScriptNode for RedisRsNode<C>
where
    C: ConnectionLike + Clone + Send + Sync + 'static,
{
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
}

impl<C> fmt::Debug for RedisRsNode<C> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("RedisRsNode")
            .field("is_cluster", &self.source.is_cluster)
            .field("facts", &self.facts)
            .finish_non_exhaustive()
    }
}
