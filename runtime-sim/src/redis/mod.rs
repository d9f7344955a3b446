//! A small in-memory Redis server, for simulating services that use one.
//!
//! [`Redis`] serves any byte stream, such as a [`Connection`](crate::net::Connection), so clients
//! like `mtaio-redis` run unchanged. It uses the clock of its runtime, so values expire in virtual
//! time.
//!
//! ```
//! use futures_util::{AsyncReadExt, AsyncWriteExt};
//! use mtaio_sim::net::Net;
//! use mtaio_sim::redis::Redis;
//! use mtaio_sim::Sim;
//!
//! Sim::run(1, |rt| async move {
//!     let net = Net::new(&rt);
//!     Redis::new(&rt).listen(&net.host("redis"), 6379).unwrap();
//!
//!     let mut client = net.host("api").connect("redis:6379").await.unwrap();
//!     client.write_all(b"*3\r\n$3\r\nSET\r\n$3\r\nada\r\n$2\r\n36\r\n").await.unwrap();
//!     let mut reply = [0; 5];
//!     client.read_exact(&mut reply).await.unwrap();
//!     assert_eq!(&reply, b"+OK\r\n");
//! });
//! ```
//!
//! # Commands
//!
//! | group | commands |
//! | --- | --- |
//! | strings | `GET`, `SET`, `MGET`, `MSET`, `SETNX`, `SETEX`, `PSETEX`, `GETDEL`, `APPEND`, `STRLEN`, `INCR`, `DECR`, `INCRBY`, `DECRBY` |
//! | keys | `DEL`, `UNLINK`, `EXISTS`, `TYPE`, `EXPIRE`, `PEXPIRE`, `EXPIREAT`, `PEXPIREAT`, `PERSIST`, `TTL`, `PTTL`, `KEYS`, `SCAN`, `DBSIZE`, `FLUSHDB`, `FLUSHALL` |
//! | hashes | `HSET`, `HSETNX`, `HGET`, `HMGET`, `HGETALL`, `HKEYS`, `HVALS`, `HDEL`, `HLEN`, `HEXISTS`, `HINCRBY` |
//! | lists | `LPUSH`, `RPUSH`, `LPOP`, `RPOP`, `LRANGE`, `LTRIM`, `LLEN`, `LINDEX`, `LREM` |
//! | sorted sets | `ZADD`, `ZINCRBY`, `ZREM`, `ZREMRANGEBYSCORE`, `ZRANGE` without `BYLEX`, `ZRANGEBYSCORE`, `ZRANGEBYLEX`, `ZRANK`, `ZSCORE`, `ZCARD`, `ZCOUNT`, `ZPOPMIN`, `ZPOPMAX` |
//! | streams | `XADD`, `XDEL`, `XTRIM`, `XLEN`, `XRANGE`, `XREVRANGE`, `XGROUP`, `XREADGROUP` (including `BLOCK`), `XACK`, `XPENDING`, `XCLAIM`, `XAUTOCLAIM`, `XINFO GROUPS` without `entries-read` and `lag` |
//! | channels | `PUBLISH`, `SUBSCRIBE`, `UNSUBSCRIBE` |
//! | server | `TIME`, which reads the wall clock; `INFO` and `INFO memory`, which say only that no key is evicted |
//! | connections | `PING`, `ECHO`, `HELLO`, `AUTH`, `SELECT 0`, `CLIENT` with `ID`, `INFO`, `SETNAME`, `SETINFO`, `KILL ID` and `TRACKING` with `BCAST` |
//! | scripts | `EVAL`, `EVALSHA`, `SCRIPT` with `LOAD`, `EXISTS` and `FLUSH` |
//!
//! Any other command gets an unknown-command error. Replies match Redis 7, in RESP2 and RESP3.
//!
//! # Scripts
//!
//! With the `lua` feature, the server runs scripts in a real Lua 5.1 interpreter. It has no `cjson`, `cmsgpack`, `bit`
//! or `struct`, and `math.random` returns the same numbers in each run. The feature needs a C compiler.
//!
//! Without the feature, give the server a [function](Redis::script) that implements the script. The scripts behind
//! `mtaio-redis`'s shared limits and leases need none, because the server then runs its own copies
//! of them in Rust. With the feature, it always runs the real scripts.
//!
//! As on a real server, `EVALSHA` returns the error `NOSCRIPT` until the script's source has been sent.
//!
//! To simulate errors, such as running out of memory or a missing permission, [intercept](Redis::intercept) commands.
//!
//! # Limitations
//!
//! The server has no passwords, no cluster and no persistence. A key that a client tracks is removed and reported within
//! 100 ms of its expiry; a real server with many keys can take longer. Keys and the fields of a hash are listed in
//! creation order.

use std::collections::BTreeMap;
use std::fmt;
use std::future::poll_fn;
use std::io;
use std::mem;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::Waker;
use std::time::UNIX_EPOCH;

use futures_io::{AsyncRead, AsyncWrite};
use mtaio_runtime::{DynRuntime, Instant, Runtime, RuntimeExt};

use self::client::Client;
use self::data::{Change, Data};
use self::session::Session;
use crate::net::Host;

#[cfg(any(test, not(feature = "lua")))]
mod built_in;
mod channels;
mod claims;
mod client;
mod data;
mod groups;
mod hashes;
mod keys;
mod lists;
#[cfg(feature = "lua")]
mod lua;
#[cfg(not(feature = "lua"))]
#[path = "no_lua.rs"]
mod lua;
mod ordered;
mod parse;
mod reply;
mod script;
mod session;
mod sorted_sets;
mod streams;
mod strings;

pub use reply::Reply;
pub use script::ScriptCall;

/// A small Redis server. Clones share the data.
///
/// To simulate a restart without persistence, create a new server. A [snapshot](Self::snapshot) simulates a
/// failover.
///
/// # Examples
///
/// ```
/// use std::time::Duration;
/// # use mtaio_runtime as mtaio;
/// use mtaio::RuntimeExt;
/// use mtaio_sim::redis::{Redis, Reply};
///
/// # mtaio_sim::Sim::run(0, |rt| async move {
/// let redis = Redis::new(&rt);
/// redis.call(&[b"SET", b"session:7", b"ada", b"EX", b"60"]);
/// assert_eq!(redis.call(&[b"GET", b"session:7"]), Reply::Bulk(b"ada".into()));
///
/// rt.sleep(Duration::from_secs(61)).await;
/// assert_eq!(redis.call(&[b"GET", b"session:7"]), Reply::Null);
/// # });
/// ```
#[derive(Clone)]
#[doc(alias = "mock")]
#[doc(alias = "fake")]
pub struct Redis {
    rt: DynRuntime,
    state: Arc<Mutex<State>>,
}

#[derive(Default)]
struct State {
    data: Data,
    sessions: BTreeMap<u64, Session>,
    last_session: u64,
    /// The blocked commands, in FIFO order.
    waiting: Vec<Waiting>,
    scripts: script::Scripts,
    intercept: Option<Arc<Intercept>>,
}

/// A command blocked waiting for new data.
struct Waiting {
    client: u64,
    command: Vec<Vec<u8>>,
}

type Intercept = dyn Fn(&[&[u8]]) -> Option<Reply> + Send + Sync;

impl Redis {
    /// Creates a server without data. Expiry follows `rt`'s clock.
    pub fn new<R: Runtime>(rt: &R) -> Self {
        Self { rt: DynRuntime::new(rt), state: Arc::default() }
    }

    /// Creates a server with a copy of the data. Later changes to one don't affect the other.
    ///
    /// To simulate a failover that loses the last writes, take a snapshot and replace the server with it later. This
    /// also simulates a restart from an RDB file. The new server keeps the [script functions](Self::script), but
    /// clients have to send all scripts again, and commands are not [intercepted](Self::intercept).
    ///
    /// # Examples
    ///
    /// ```
    /// use std::time::Duration;
    ///
    /// # use mtaio_runtime as mtaio;
    /// use mtaio::RuntimeExt;
    /// use mtaio_sim::Sim;
    /// use mtaio_sim::net::Net;
    /// use mtaio_sim::redis::{Redis, Reply};
    ///
    /// Sim::run(1, |rt| async move {
    ///     let (net, primary) = (Net::new(&rt), Redis::new(&rt));
    ///     primary.listen(&net.host("redis"), 6379).unwrap();
    ///     primary.call(&[b"SET", b"ada", b"36"]);
    ///
    ///     let replica = primary.snapshot();
    ///     primary.call(&[b"SET", b"ada", b"37"]);
    ///     rt.sleep(Duration::from_millis(100)).await;
    ///
    ///     // Closes all connections.
    ///     let host = net.host("redis").restart();
    ///     replica.listen(&host, 6379).unwrap();
    ///     assert_eq!(replica.call(&[b"GET", b"ada"]), Reply::Bulk(b"36".into()));
    /// });
    /// ```
    #[doc(alias = "failover")]
    #[doc(alias = "replica")]
    #[must_use]
    pub fn snapshot(&self) -> Self {
        let state = self.lock();
        let data = Data { keys: state.data.keys.clone(), ..Data::default() };
        let scripts = state.scripts.snapshot();
        drop(state);
        let state = State { data, scripts, ..State::default() };
        Self { rt: self.rt.clone(), state: Arc::new(Mutex::new(state)) }
    }

    /// Replaces a Lua script with a function. `EVAL` calls it by the script's text, and `EVALSHA` by its
    /// SHA-1 in hex.
    ///
    /// The script counts as loaded. To test how a client handles `NOSCRIPT`, call `SCRIPT FLUSH` afterwards.
    ///
    /// Like a script, the function runs atomically. It must access the server only through its argument: any other call
    /// would deadlock.
    ///
    /// # Examples
    ///
    /// ```
    /// use mtaio_sim::Sim;
    /// use mtaio_sim::redis::{Redis, Reply};
    ///
    /// Sim::run(1, |rt| async move {
    ///     let redis = Redis::new(&rt);
    ///     let (text, sha1) = (
    ///         "return redis.call('INCRBY', KEYS[1], ARGV[1])",
    ///         "8cd00688c05c46bde4a2e60658ef20a2e5c0b248",
    ///     );
    ///     redis.script(text, sha1, |script| {
    ///         let (key, by) = (script.keys()[0], script.arguments()[0]);
    ///         script.call(&[b"INCRBY", key, by])
    ///     });
    ///     for expected in [21, 42] {
    ///         let reply = redis.call(&[b"EVALSHA", sha1.as_bytes(), b"1", b"sum", b"21"]);
    ///         assert_eq!(reply, Reply::Integer(expected));
    ///     }
    /// });
    /// ```
    pub fn script<F>(&self, text: &str, sha1: &str, function: F)
    where
        F: Fn(&mut ScriptCall<'_>) -> Reply + Send + Sync + 'static,
    {
        let replaced = self.lock().scripts.insert(text, sha1, Arc::new(function));
        drop(replaced);
    }

    /// Calls `f` with each command that a client sends. If it returns a reply, the client gets that, and the command is
    /// not executed.
    ///
    /// # Examples
    ///
    /// ```
    /// use mtaio_sim::redis::{Redis, Reply};
    /// use mtaio_sim::Sim;
    ///
    /// Sim::run(1, |rt| async move {
    ///     let full = "OOM command not allowed when used memory > 'maxmemory'.";
    ///     Redis::new(&rt).intercept(|command| (command[0] == b"SET").then(|| Reply::Error(full.into())));
    /// });
    /// ```
    #[doc(alias = "fault injection")]
    pub fn intercept(&self, f: impl Fn(&[&[u8]]) -> Option<Reply> + Send + Sync + 'static) {
        let replaced = self.lock().intercept.replace(Arc::new(f));
        drop(replaced);
    }

    /// Executes a command without a connection, such as `redis.call(&[b"GET", b"ada"])`. Use it to
    /// prepare and check the data of a scenario. It never blocks, even with `BLOCK`.
    pub fn call(&self, command: &[&[u8]]) -> Reply {
        self.execute(None, command).unwrap_or(Reply::NullArray)
    }

    /// Listens on a simulated host's port, and serves clients until the host crashes.
    ///
    /// # Errors
    ///
    /// The errors of [`Host::listen`].
    pub fn listen(&self, host: &Host, port: u16) -> io::Result<()> {
        let (redis, rt, listener) = (self.clone(), host.clone(), host.listen(port)?);
        let accepting = async move {
            while let Ok((connection, client)) = listener.accept().await {
                let redis = redis.clone();
                let serving = async move { drop(redis.serve_at(connection, Some(client)).await) };
                rt.spawn_named("redis client", serving).detach();
            }
        };
        host.spawn_named("redis", accepting).detach();
        Ok(())
    }

    /// Serves one client until it closes the connection.
    ///
    /// # Errors
    ///
    /// Any I/O error from the connection, or `InvalidData` if the client sends something other than RESP commands.
    ///
    /// # Cancel safety
    ///
    /// Dropping the future closes the connection. Commands that were read have taken effect.
    pub async fn serve<S: AsyncRead + AsyncWrite + Unpin>(&self, stream: S) -> io::Result<()> {
        self.serve_at(stream, None).await
    }

    /// Serves the client with this address.
    async fn serve_at<S: AsyncRead + AsyncWrite + Unpin>(
        &self,
        mut stream: S,
        address: Option<SocketAddr>,
    ) -> io::Result<()> {
        let mut client = Client::new(self, address);
        poll_fn(|cx| client.poll(&mut stream, cx)).await
    }

    /// Executes a command, and sends the changed keys to the clients that track them. Returns `None` if the client has
    /// to wait; its reply then arrives through its session.
    fn execute(&self, mut by: Option<u64>, command: &[&[u8]]) -> Option<Reply> {
        let now = (self.rt.now() - Instant::ZERO).as_millis() as u64;
        let time = self.rt.wall_clock().duration_since(UNIX_EPOCH).unwrap_or_default();
        let mut guard = self.lock();
        let state = &mut *guard;
        (state.data.now, state.data.time) = (now, time);
        let session = by.and_then(|id| state.sessions.get(&id));
        state.data.has_resp3 = session.is_some_and(|session| session.has_resp3);
        let reply = match state.scripts.call(&mut state.data, command) {
            Some(reply) => {
                // Real servers treat a script as a separate client.
                by = None;
                reply
            }
            None => {
                let known = by.and_then(|id| session::call(&mut state.sessions, id, command));
                known.unwrap_or_else(|| state.data.call(command))
            }
        };
        let reply = match by {
            Some(client) if reply == Reply::NullArray && groups::waits(command).is_some() => {
                state.wait(client, command);
                None
            }
            _ => Some(reply),
        };
        let changes = mem::take(&mut state.data.changes);
        let mut woken: Vec<Waker> = state
            .sessions
            .iter_mut()
            .filter_map(|(id, session)| {
                session.note_expiries(&state.data, &changes);
                session.report(&changes, by == Some(*id))
            })
            .collect();
        woken.extend(state.serve_waiting(&changes));
        woken.extend(state.data.channels.deliver(&mut state.sessions));
        drop(guard);
        woken.into_iter().for_each(Waker::wake);
        reply
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl State {
    fn wait(&mut self, client: u64, command: &[&[u8]]) {
        if let Some(session) = self.sessions.get_mut(&client) {
            session.is_waiting = true;
            let command = command.iter().map(|word| word.to_vec()).collect();
            self.waiting.push(Waiting { client, command });
        }
    }

    /// Retries the commands that are blocked on the changed keys. Returns the wakers of the clients that got a reply.
    fn serve_waiting(&mut self, changes: &[Change]) -> Vec<Waker> {
        let mut woken = Vec::new();
        if self.waiting.is_empty() || changes.is_empty() {
            return woken;
        }
        let is_changed = |word: &Vec<u8>| {
            changes.iter().any(|change| match change {
                Change::Key(key) | Change::Expired(key) => key == word,
                Change::All => true,
            })
        };
        for waiting in mem::take(&mut self.waiting) {
            let Some(session) = self.sessions.get_mut(&waiting.client) else { continue };
            let command: Vec<&[u8]> = waiting.command.iter().map(Vec::as_slice).collect();
            self.data.has_resp3 = session.has_resp3;
            let reply = match waiting.command.iter().any(is_changed) {
                true => self.data.call(&command),
                false => Reply::NullArray,
            };
            match reply {
                Reply::NullArray => self.waiting.push(waiting),
                reply => woken.extend(session.end_wait(&reply)),
            }
        }
        woken
    }
}

impl fmt::Debug for Redis {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Redis").finish_non_exhaustive()
    }
}
