//! Scripts that the server runs atomically.

use std::fmt;
use std::sync::Arc;
#[cfg(feature = "jobs")]
use std::sync::Weak;

use mtaio::cache::NodeFuture;

#[cfg(feature = "jobs")]
use super::listener::Listener;
use super::sha1::is_sha1_of;

/// A client that runs Lua scripts on Redis or Valkey.
///
/// This is all that [shared limits](crate::limit), [leases](crate::lease) and the job store need from a client. Each
/// call declares its keys, so that a cluster can route it.
///
/// [`RedisNode`] and `mtaio-redis-rs` implement this trait. To implement it for another client, call `EVALSHA`, and
/// fall back to `EVAL` on a `NOSCRIPT` error.
///
/// [`RedisNode`]: crate::RedisNode
pub trait ScriptNode: Send + Sync + 'static {
    /// Runs `script` with one key, and returns its array of integers.
    ///
    /// The future must complete within the client's timeout.
    ///
    /// # Errors
    ///
    /// [`NodeError`](mtaio::cache::NodeError) if there is no reply, or the reply is not an array of integers.
    ///
    /// # Cancel safety
    ///
    /// The server may run the script after the future was dropped.
    fn run_script<'a>(
        &'a self,
        script: &'a Script,
        key: &'a [u8],
        arguments: &'a [&'a [u8]],
    ) -> NodeFuture<'a, Vec<i64>>;

    /// Runs `script` with keys in the same hash slot, and returns its array of strings.
    ///
    /// The [job store](crate#cargo-features) uses this method.
    ///
    /// # Errors
    ///
    /// [`NodeError`](mtaio::cache::NodeError) if there is no reply, or the reply is not an array of strings.
    ///
    /// # Cancel safety
    ///
    /// The server may run the script after the future was dropped.
    fn run_text_script<'a>(
        &'a self,
        script: &'a Script,
        keys: &'a [&'a [u8]],
        arguments: &'a [&'a [u8]],
    ) -> NodeFuture<'a, Vec<Vec<u8>>>;

    /// Subscribes to a channel for as long as `listener` exists. Returns `false` if the client can't, so that the job store polls.
    #[cfg(feature = "jobs")]
    #[doc(hidden)]
    fn listen_for_wakeups(&self, channel: &[u8], listener: Weak<dyn Listener>) -> bool {
        let _unused = (channel, listener);
        false
    }
}

/// A Lua script for a [`ScriptNode`] that returns an array of integers or strings.
///
/// # Examples
///
/// ```
/// use mtaio_redis::{Script, ScriptNode};
///
/// # mtaio_sim::Sim::run(0, |rt| async move {
/// # let net = mtaio_sim::net::Net::new(&rt);
/// # mtaio_sim::redis::Redis::new(&rt).listen(&net.host("cache"), 6379)?;
/// # let rt = net.host("api");
/// # let node = mtaio_redis::RedisNode::builder("redis://cache".parse()?).connect(&rt)?;
/// const ADD: Script = Script::new(
///     "return {redis.call('INCRBY', KEYS[1], ARGV[1])}",
///     "d7922a2aff7a9b45ba63497ab343163d02503966",
/// );
///
/// # assert_ne!(ADD.sha1(), "0".repeat(40));
/// assert_eq!(node.run_script(&ADD, b"visits", &[b"3"]).await?, [3]);
/// assert_eq!(node.run_script(&ADD, b"visits", &[b"4"]).await?, [7]);
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// # }).unwrap();
/// ```
#[derive(Clone, Copy, PartialEq, Eq)]
pub struct Script {
    text: &'static str,
    sha1: &'static str,
}

/// A hash that matches no script, so that `EVALSHA` fails and the client falls back to `EVAL`.
const NO_HASH: &str = "0000000000000000000000000000000000000000";

impl Script {
    /// Creates a script from its text and the hexadecimal SHA-1 of that text, as returned by `SCRIPT LOAD`.
    ///
    /// The text, not the hash, determines which script runs. If the hash is wrong or outdated, it is replaced with
    /// zeros and the text is sent with every call. Store the script in a `const` so that the check happens at compile
    /// time.
    pub const fn new(text: &'static str, sha1: &'static str) -> Self {
        Self { text, sha1: if is_sha1_of(sha1, text) { sha1 } else { NO_HASH } }
    }

    /// Returns the text, for `EVAL`.
    pub const fn text(&self) -> &'static str {
        self.text
    }

    /// Returns the SHA-1 of the text, for `EVALSHA`.
    pub const fn sha1(&self) -> &'static str {
        self.sha1
    }
}

impl fmt::Debug for Script {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Script").field("sha1", &self.sha1).finish_non_exhaustive()
    }
}

impl<N: ScriptNode + ?Sized> ScriptNode for Arc<N> {
    fn run_script<'a>(
        &'a self,
        script: &'a Script,
        key: &'a [u8],
        arguments: &'a [&'a [u8]],
    ) -> NodeFuture<'a, Vec<i64>> {
        (**self).run_script(script, key, arguments)
    }

    fn run_text_script<'a>(
        &'a self,
        script: &'a Script,
        keys: &'a [&'a [u8]],
        arguments: &'a [&'a [u8]],
    ) -> NodeFuture<'a, Vec<Vec<u8>>> {
        (**self).run_text_script(script, keys, arguments)
    }

    #[cfg(feature = "jobs")]
    fn listen_for_wakeups(&self, channel: &[u8], listener: Weak<dyn Listener>) -> bool {
        (**self).listen_for_wakeups(channel, listener)
    }
}

/// Changes `KEYS[1]` if its value equals the first argument. The remaining arguments are the command to run on the key,
/// followed by that command's arguments. Returns 1 if the value was changed, otherwise 0.
///
/// The text is short enough to send every time, and the server compiles it once. It uses `pcall` because older
/// servers drop the code of a raised error.
pub(crate) const CHANGE_IF: &[u8] = include_bytes!("change_if.lua");
