//! The commands behind a cache node, independent of the connection type. Shared by [`RedisNode`] and
//! `mtaio-redis-rs`.
//!
//! [`RedisNode`]: crate::RedisNode

use std::borrow::Cow;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use futures_util::future::{join_all, try_join_all};
use mtaio::ConfigError;
use mtaio::cache::{CacheNode, NodeError, NodeFuture, NodeWrite};
use mtaio_runtime::Coop;

use super::error::ConnectionError;
#[cfg(feature = "jobs")]
pub use super::listener::{Event, Listener};
use super::reply::{self, WrongServer};
pub use super::resp::Frame;
use super::script::{self, Script};

/// A connection that sends commands.
pub trait Server: Send + Sync {
    /// Sends a command and converts its reply with `read`. An error reply becomes an `Err`.
    fn request<T: Send>(
        &self,
        parts: &[&[u8]],
        read: impl FnOnce(Frame) -> Result<T, NodeError> + Send,
    ) -> impl Future<Output = Result<T, NodeError>> + Send;

    fn facts(&self) -> &Facts;

    /// Whether other servers may hold some of the keys.
    fn sharding(&self) -> Sharding;
}

/// A node's key prefix and size limits, and what the node has learned about its server.
#[derive(Debug)]
pub struct Facts {
    /// The maximum size of a key with its value, in bytes.
    max_size: usize,
    /// Whether the node may query the server's limits.
    may_ask: bool,
    /// The longest argument that the server accepts, or 0 while that is not known.
    max_argument_len: AtomicUsize,
    /// Whether the server rejects commands that span hash slots. Set by the first such error.
    needs_single_keys: AtomicBool,
    /// Whether a publisher has checked that the server keeps its streams.
    #[cfg(feature = "streams")]
    pub(crate) has_checked_streams: AtomicBool,
    key_prefix: String,
}

impl Facts {
    /// `may_ask` sets whether the node may query the server's limits.
    pub const fn new(max_size: usize, may_ask: bool) -> Self {
        let (max_argument_len, needs_single_keys) = (AtomicUsize::new(0), AtomicBool::new(false));
        Self {
            max_size,
            may_ask,
            max_argument_len,
            needs_single_keys,
            #[cfg(feature = "streams")]
            has_checked_streams: AtomicBool::new(false),
            key_prefix: String::new(),
        }
    }

    /// Returns a copy with another size limit.
    #[must_use]
    pub fn with_max_size(&self, max_size: usize) -> Self {
        Self { key_prefix: self.key_prefix.clone(), ..Self::new(max_size, self.may_ask) }
    }

    /// Returns a copy that prepends `prefix` to keys.
    pub fn with_key_prefix(&self, prefix: &str) -> Result<Self, ConfigError> {
        // Braces would change which keys share a hash slot.
        if prefix.len() > MAX_PREFIX_LEN || prefix.contains(['{', '}']) {
            let shown: String = prefix.chars().take(MAX_PREFIX_LEN).collect();
            let allowed = "at most 128 bytes without `{` or `}`";
            return Err(ConfigError::new("key_prefix", format!("{shown:?}"), allowed));
        }
        Ok(Self { key_prefix: prefix.to_owned(), ..Self::new(self.max_size, self.may_ask) })
    }

    /// Returns the name of `key` on the server.
    pub(crate) fn prefixed<'a>(&self, key: &'a [u8]) -> Cow<'a, [u8]> {
        if self.key_prefix.is_empty() {
            return Cow::Borrowed(key);
        }
        Cow::Owned([self.key_prefix.as_bytes(), key].concat())
    }

    /// Forgets the server's limit, because a new connection may reach a different server.
    pub(crate) fn forget_limit(&self) {
        self.max_argument_len.store(0, Ordering::Relaxed);
    }
}

/// Whether a server has all keys of the database, or is one shard of a cluster.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Sharding {
    /// The server has all keys.
    #[default]
    None,
    /// The server has all keys unless it reports several shards.
    Unknown,
    /// The server is in cluster mode, and has all keys only if it reports a single shard.
    Cluster,
}

/// The maximum number of keys per command. Larger commands would stall the server's other clients.
const MAX_KEYS: usize = 512;
/// Every server accepts arguments up to this length, because its limit can't be configured any lower.
const ALWAYS_ACCEPTED: usize = 1 << 20;
const MAX_PREFIX_LEN: usize = 128;

/// Sends a command, unless it is so large that the server would close the shared connection.
pub(crate) async fn ask<T: Send>(
    server: &impl Server,
    parts: &[&[u8]],
    read: impl FnOnce(Frame) -> Result<T, NodeError> + Send,
) -> Result<T, NodeError> {
    let size = parts.iter().map(|part| part.len()).max().unwrap_or_default();
    if size > ALWAYS_ACCEPTED {
        let limit = max_argument_len(server).await?;
        if size > limit {
            return Err(NodeError::TooLarge { size, limit });
        }
    }
    server.request(parts, read).await
}

async fn max_argument_len(server: &impl Server) -> Result<usize, NodeError> {
    let facts = server.facts();
    if !facts.may_ask {
        return Ok(usize::MAX);
    }
    let known = facts.max_argument_len.load(Ordering::Relaxed);
    if known > 0 {
        return Ok(known);
    }
    // Redis 6 takes only one pattern. This one matches `proto-max-bulk-len` and `client-query-buffer-limit`.
    let query: [&[u8]; 3] = [b"CONFIG", b"GET", b"*-bu*-l*"];
    let frame = server.request(&query, |frame| Ok(reply::max_argument_len(&frame))).await;
    let limit = match frame {
        // Many users have no permission for `CONFIG GET`.
        Err(NodeError::Refused { .. }) => usize::MAX,
        frame => frame?,
    };
    facts.max_argument_len.store(limit, Ordering::Relaxed);
    Ok(limit)
}

pub async fn get(server: &impl Server, key: &[u8]) -> Result<Option<Vec<u8>>, NodeError> {
    check_size(server, key, b"")?;
    let limit = server.facts().max_size;
    let key = &*server.facts().prefixed(key);
    ask(server, &[b"GET", key], move |frame| reply::value(frame, limit)).await
}

/// Fetches the keys in sequential batches of up to 512, or fewer if their values don't fit into one reply.
pub async fn get_many(
    server: &impl Server,
    keys: &[&[u8]],
) -> Result<Vec<Option<Vec<u8>>>, NodeError> {
    let limit = server.facts().max_size;
    let mut values = Vec::with_capacity(keys.len());
    let mut batch_size = MAX_KEYS;
    while values.len() < keys.len() {
        let left = &keys[values.len()..];
        if server.facts().needs_single_keys.load(Ordering::Relaxed) {
            let gets: Vec<_> = left.iter().take(MAX_KEYS).map(|key| get(server, key)).collect();
            values.append(&mut try_join_all(gets).await?);
            continue;
        }
        let mut names = Vec::new();
        let mut size = 0;
        for key in left.iter().take(batch_size) {
            check_size(server, key, b"")?;
            size += key.len();
            if size > limit {
                break;
            }
            names.push(server.facts().prefixed(key));
        }
        let count = names.len();
        let mut parts: Vec<&[u8]> = vec![b"MGET"];
        parts.extend(names.iter().map(|name| &**name));
        let some = ask(server, &parts, move |frame| reply::values(frame, count, limit)).await;
        if is_cross_slot(server, &some) {
            continue;
        }
        let mut some = some?;
        batch_size = if some.len() < count { some.len() } else { MAX_KEYS.min(2 * batch_size) };
        values.append(&mut some);
    }
    Ok(values)
}

pub async fn insert(
    server: &impl Server,
    key: &[u8],
    value: &[u8],
    ttl: Option<Duration>,
) -> Result<(), NodeError> {
    check_size(server, key, value)?;
    let key = &*server.facts().prefixed(key);
    let done = |frame| reply::done(&frame);
    match ttl.map(whole_millis) {
        None => ask(server, &[b"SET", key, value], done).await,
        Some(0) => unlink(server, key).await.map(drop),
        Some(millis) => {
            let millis = millis.to_string();
            ask(server, &[b"SET", key, value, b"PX", millis.as_bytes()], done).await
        }
    }
}

/// Atomic: uses `SET NX` if `expected` is `None`, and a script otherwise.
pub async fn insert_if(
    server: &impl Server,
    key: &[u8],
    expected: Option<&[u8]>,
    value: &[u8],
    ttl: Option<Duration>,
) -> Result<bool, NodeError> {
    check_size(server, key, value)?;
    let millis = ttl.map(|ttl| whole_millis(ttl).to_string());
    check_size(server, key, expected.unwrap_or_default())?;
    let key = &*server.facts().prefixed(key);
    let Some(expected) = expected else {
        return insert_new(server, key, value, millis.as_deref()).await;
    };
    let mut eval: Vec<&[u8]> = vec![b"EVAL", script::CHANGE_IF, b"1", key, expected];
    match millis.as_deref() {
        None => eval.extend([b"SET", value]),
        Some("0") => eval.push(b"UNLINK"),
        Some(millis) => eval.extend([b"SET", value, b"PX", millis.as_bytes()]),
    }
    ask(server, &eval, |frame| reply::count(&frame)).await.map(|count| count > 0)
}

/// Inserts a value if the key has none, and returns whether it did. It needs no script.
async fn insert_new(
    server: &impl Server,
    key: &[u8],
    value: &[u8],
    millis: Option<&str>,
) -> Result<bool, NodeError> {
    let mut set: Vec<&[u8]> = vec![b"SET", key, value, b"NX"];
    match millis {
        None => {}
        // The value would expire immediately, so only check whether the key exists.
        Some("0") => return exists(server, key).await.map(|exists| !exists),
        Some(millis) => set.extend([b"PX", millis.as_bytes()]),
    }
    match ask(server, &set, |frame| reply::done_or_not(&frame)).await {
        // A full server rejects `SET NX` even if the key exists and nothing would be written.
        Err(NodeError::Full { .. }) if matches!(exists(server, key).await, Ok(true)) => Ok(false),
        inserted => inserted,
    }
}

async fn exists(server: &impl Server, key: &[u8]) -> Result<bool, NodeError> {
    ask(server, &[b"EXISTS", key], |frame| reply::count(&frame)).await.map(|count| count > 0)
}

/// Pipelines the writes into one round trip.
pub async fn write_many(
    node: &impl CacheNode,
    writes: &[NodeWrite<'_>],
) -> Result<Vec<Result<bool, NodeError>>, NodeError> {
    Ok(join_all(writes.iter().map(|write| write.run(node))).await)
}

pub async fn remove(server: &impl Server, key: &[u8]) -> Result<bool, NodeError> {
    check_size(server, key, b"")?;
    unlink(server, &server.facts().prefixed(key)).await
}

async fn unlink(server: &impl Server, key: &[u8]) -> Result<bool, NodeError> {
    ask(server, &[b"UNLINK", key], |frame| reply::count(&frame)).await.map(|count| count > 0)
}

/// Removes all keys with this prefix, step by step.
pub async fn clear(node: &impl CacheNode, prefix: &[u8]) -> Result<(), NodeError> {
    let mut cursor = None;
    while let Some(next) = node.clear_step(prefix, cursor.as_deref()).await? {
        cursor = Some(next);
    }
    Ok(())
}

/// Removes the keys with this prefix that one `SCAN` finds, and returns the next cursor. The last
/// step fails if other shards have such keys too.
pub async fn clear_step(
    server: &impl Server,
    prefix: &[u8],
    cursor: Option<&[u8]>,
) -> Result<Option<Vec<u8>>, NodeError> {
    check_size(server, prefix, b"")?;
    let prefix = server.facts().prefixed(prefix);
    if prefix.is_empty() {
        ask(server, &[b"FLUSHDB", b"ASYNC"], |frame| reply::done(&frame)).await?;
        return check_sharding(server).await.map(|()| None);
    }

    let pattern = beginning_with(&prefix);
    let count = MAX_KEYS.to_string();
    let limit = server.facts().max_size;
    let cursor = cursor.unwrap_or(b"0");
    let scan: [&[u8]; 6] = [b"SCAN", cursor, b"MATCH", &pattern, b"COUNT", count.as_bytes()];
    let (next, keys) = ask(server, &scan, move |frame| reply::scanned(frame, limit)).await?;
    for keys in keys.chunks(MAX_KEYS) {
        unlink_all(server, keys).await?;
    }

    if next == b"0" { check_sharding(server).await.map(|()| None) } else { Ok(Some(next)) }
}

async fn unlink_all(server: &impl Server, keys: &[Vec<u8>]) -> Result<(), NodeError> {
    if !server.facts().needs_single_keys.load(Ordering::Relaxed) {
        let mut parts: Vec<&[u8]> = vec![b"UNLINK"];
        parts.extend(keys.iter().map(Vec::as_slice));
        let count = ask(server, &parts, |frame| reply::count(&frame)).await;
        if !is_cross_slot(server, &count) {
            return count.map(drop);
        }
    }
    let unlinks: Vec<_> = keys.iter().map(|key| unlink(server, key)).collect();
    try_join_all(unlinks).await.map(drop)
}

/// Runs a script that returns integers.
pub async fn run_script(
    server: &impl Server,
    script: &Script,
    key: &[u8],
    arguments: &[&[u8]],
) -> Result<Vec<i64>, NodeError> {
    eval(server, script, &[&server.facts().prefixed(key)], arguments, reply::integers).await
}

/// Runs a script that returns strings. Rejects arguments above the size limit, which could not be read back.
pub async fn run_text_script(
    server: &impl Server,
    script: &Script,
    keys: &[&[u8]],
    arguments: &[&[u8]],
) -> Result<Vec<Vec<u8>>, NodeError> {
    for argument in arguments {
        check_size(server, b"", argument)?;
    }
    let limit = server.facts().max_size;
    let names: Vec<_> = keys.iter().map(|key| server.facts().prefixed(key)).collect();
    let keys: Vec<&[u8]> = names.iter().map(|name| &**name).collect();
    eval(server, script, &keys, arguments, move |frame| reply::strings(frame, limit)).await
}

/// Runs a script by its hash, or by its text if the server does not know it.
pub(crate) async fn eval<T: Send>(
    server: &impl Server,
    script: &Script,
    keys: &[&[u8]],
    arguments: &[&[u8]],
    read: impl Fn(Frame) -> Result<T, NodeError> + Copy + Send,
) -> Result<T, NodeError> {
    let count = keys.len().to_string();
    let mut parts: Vec<&[u8]> = Vec::with_capacity(keys.len() + arguments.len() + 3);
    parts.extend([b"EVALSHA", script.sha1().as_bytes(), count.as_bytes()]);
    parts.extend(keys);
    parts.extend(arguments);
    match ask(server, &parts, read).await {
        Err(NodeError::Refused { reason }) if reason.starts_with("NOSCRIPT") => {
            (parts[0], parts[1]) = (b"EVAL", script.text().as_bytes());
            ask(server, &parts, read).await
        }
        frame => frame,
    }
}

pub async fn ping(server: &impl Server) -> Result<(), NodeError> {
    ask(server, &[b"PING"], |frame| reply::pong(&frame)).await
}

/// Whether a command failed because its keys span hash slots. If so, later commands use one key each.
fn is_cross_slot<T>(server: &impl Server, frame: &Result<T, NodeError>) -> bool {
    let is_refused =
        matches!(frame, Err(NodeError::Refused { reason }) if reason.starts_with("CROSSSLOT"));
    if is_refused {
        server.facts().needs_single_keys.store(true, Ordering::Relaxed);
    }
    is_refused
}

/// Returns the number of shards in the server's cluster, or 0 if it isn't reported.
pub async fn shards(server: &impl Server) -> Result<usize, NodeError> {
    ask(server, &[b"CLUSTER", b"INFO"], |frame| reply::shards(&frame)).await
}

/// Fails if the server is one of several shards.
async fn check_sharding(server: &impl Server) -> Result<(), NodeError> {
    let sharding = server.sharding();
    if sharding == Sharding::None {
        return Ok(());
    }
    match shards(server).await {
        Ok(0 | 1) => Ok(()),
        Ok(shards) => Err(NodeError::refused(format!(
            "only one of {shards} shards was cleared; {}",
            reply::CLUSTER_REMEDY
        ))),
        // Most servers aren't in cluster mode, or don't allow the command.
        Err(NodeError::Refused { .. }) if sharding == Sharding::Unknown => Ok(()),
        Err(error) => Err(error),
    }
}

/// Converts an error reply.
pub fn refused(error: &[u8]) -> NodeError {
    reply::refusal(error).into_node_error(None)
}

/// Whether the error is a reply from the server.
pub fn is_reply(error: &NodeError) -> bool {
    match error {
        NodeError::Unavailable { source, .. } => {
            matches!(source.downcast_ref(), Some(ConnectionError::NotReady(_)))
        }
        NodeError::Elapsed(_) | NodeError::Panicked(_) => false,
        _ => true,
    }
}

/// Whether the server has replied that it is a replica.
pub fn is_from_replica(error: &NodeError) -> bool {
    let NodeError::Unavailable { source, .. } = error else { return false };
    let Some(ConnectionError::NotReady(text)) = source.downcast_ref() else { return false };
    reply::wrong_server(text.as_bytes()) == Some(WrongServer::Certain)
}

fn check_size(server: &impl Server, key: &[u8], value: &[u8]) -> Result<(), NodeError> {
    let (size, limit) = (key.len().saturating_add(value.len()), server.facts().max_size);
    if size > limit { Err(NodeError::TooLarge { size, limit }) } else { Ok(()) }
}

/// Boxes a call. It yields periodically, so that a loop of calls that fail immediately doesn't starve other tasks.
pub fn in_turn<'a, T>(
    call: impl Future<Output = Result<T, NodeError>> + Send + 'a,
) -> NodeFuture<'a, T> {
    Box::pin(async move {
        Coop::new().await;
        call.await
    })
}

fn whole_millis(ttl: Duration) -> u128 {
    const MAX_TTL_MILLIS: u128 = 100 * 365 * 24 * 60 * 60 * 1_000;

    ttl.as_millis().min(MAX_TTL_MILLIS)
}

/// A pattern for all keys that begin with `prefix`, with special characters escaped.
fn beginning_with(prefix: &[u8]) -> Vec<u8> {
    let mut pattern = Vec::with_capacity(prefix.len() + 1);
    for &byte in prefix {
        if b"*?[]\\^-".contains(&byte) {
            pattern.push(b'\\');
        }
        pattern.push(byte);
    }
    pattern.push(b'*');
    pattern
}
