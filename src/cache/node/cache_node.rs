use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;

use super::error::{NodeError, NodeFuture};
use super::eviction::{EvictionReport, EvictionRisk};

/// A backend that stores bytes under keys, in this process ([`MemoryNode`](super::MemoryNode)) or on another machine.
///
/// A node is a cache: it may drop a key at any time, and must drop it when its time to live runs out. Futures are
/// boxed, so that the trait can be used as `Arc<dyn CacheNode>`.
///
/// # Requirements for implementations
///
/// - A future does nothing before its first poll.
/// - Dropping a future at any point must not deliver its reply to another call.
/// - A write that was dropped or failed may or may not take effect. If it does, it must take effect before any later
///   call on the same handle.
/// - A call returns a [`NodeError`] if its result is unknown, and so does a write that is not confirmed. It may take
///   arbitrarily long, since callers set a timeout.
/// - Keys and values are arbitrary bytes, and may be empty.
/// - A node that wraps another should also forward the methods that have defaults.
///
/// # Examples
///
/// A node that counts reads:
///
/// ```
/// use std::sync::atomic::{AtomicU64, Ordering};
/// use std::time::Duration;
/// use mtaio::cache::{CacheNode, MemoryNode, NodeFuture};
///
/// struct Counted { node: MemoryNode, reads: AtomicU64 }
///
/// impl CacheNode for Counted {
///     fn get<'a>(&'a self, key: &'a [u8]) -> NodeFuture<'a, Option<Vec<u8>>> {
///         self.reads.fetch_add(1, Ordering::Relaxed);
///         self.node.get(key)
///     }
///
///     fn insert<'a>(&'a self, key: &'a [u8], value: &'a [u8], ttl: Option<Duration>) -> NodeFuture<'a, ()> {
///         self.node.insert(key, value, ttl)
///     }
///
///     fn insert_if<'a>(
///         &'a self,
///         key: &'a [u8],
///         expected: Option<&'a [u8]>,
///         value: &'a [u8],
///         ttl: Option<Duration>,
///     ) -> NodeFuture<'a, bool> {
///         self.node.insert_if(key, expected, value, ttl)
///     }
///
///     fn has_atomic_insert_if(&self) -> bool {
///         self.node.has_atomic_insert_if()
///     }
///
///     fn remove<'a>(&'a self, key: &'a [u8]) -> NodeFuture<'a, bool> {
///         self.node.remove(key)
///     }
///
///     fn clear<'a>(&'a self, prefix: &'a [u8]) -> NodeFuture<'a, ()> {
///         self.node.clear(prefix)
///     }
///
///     fn ping(&self) -> NodeFuture<'_, ()> {
///         self.node.ping()
///     }
/// }
/// ```
pub trait CacheNode: Send + Sync + 'static {
    /// Returns the value of `key`.
    fn get<'a>(&'a self, key: &'a [u8]) -> NodeFuture<'a, Option<Vec<u8>>>;

    /// Returns the values of `keys`, in order, or the first error. Default: one `get` at a time.
    fn get_many<'a>(&'a self, keys: &'a [&'a [u8]]) -> NodeFuture<'a, Vec<Option<Vec<u8>>>> {
        Box::pin(async move {
            let mut values = Vec::with_capacity(keys.len());
            for key in keys {
                values.push(self.get(key).await?);
            }
            Ok(values)
        })
    }

    /// Stores `value` under `key` for `ttl`. If `ttl` is `None`, the value is kept for as long as the backend allows. A
    /// `ttl` of zero removes `key`.
    fn insert<'a>(
        &'a self,
        key: &'a [u8],
        value: &'a [u8],
        ttl: Option<Duration>,
    ) -> NodeFuture<'a, ()>;

    /// Stores `value` if the current value of `key` is `expected`, where `None` means no value. Returns
    /// whether it did. Loads and repairs use this, so that they don't overwrite newer values.
    ///
    /// Use the backend's atomic operation. If it has none, read and then write, and return `false`
    /// from [`has_atomic_insert_if`](Self::has_atomic_insert_if). That can overwrite what was
    /// written in between.
    fn insert_if<'a>(
        &'a self,
        key: &'a [u8],
        expected: Option<&'a [u8]>,
        value: &'a [u8],
        ttl: Option<Duration>,
    ) -> NodeFuture<'a, bool>;

    /// Like [`insert_if`](Self::insert_if), for a record whose loss would make work run twice. A
    /// node that controls its own eviction keeps the record, or fails with [`NodeError::Full`].
    #[doc(hidden)]
    fn insert_record<'a>(&'a self, write: RecordWrite<'a>) -> NodeFuture<'a, bool> {
        self.insert_if(write.key, write.expected, write.value, Some(write.ttl))
    }

    /// Asks the server of `key` whether it may evict [records](Self::insert_record).
    #[doc(hidden)]
    fn record_risk<'a>(&'a self, _key: &'a [u8]) -> NodeFuture<'a, EvictionReport> {
        Box::pin(async { Ok(EvictionRisk::Impossible.into()) })
    }

    /// Returns whether [`insert_if`](Self::insert_if) is atomic across all clients.
    ///
    /// Only then can a cache extend the life of a tag without the risk of undoing its invalidation.
    /// On other nodes, tagged values may expire early.
    fn has_atomic_insert_if(&self) -> bool;

    /// Performs several writes and returns their results in order, or a single error if all of them failed. The default
    /// implementation makes one call per write, concurrently.
    ///
    /// A [`DistributedCache`](crate::cache::DistributedCache) writes through this method, up to
    /// [`node_calls`](crate::cache::DistributedCacheBuilder::node_calls) at a time, and repairs through
    /// [`insert_if`](Self::insert_if). A remote backend should pipeline the writes, so that they take one round trip.
    fn write_many<'a>(
        &'a self,
        writes: &'a [NodeWrite<'a>],
    ) -> NodeFuture<'a, Vec<Result<bool, NodeError>>> {
        Box::pin(async move { Ok(join_all(writes.iter().map(|write| write.run(self))).await) })
    }

    /// Removes `key`. Returns whether it had a value.
    fn remove<'a>(&'a self, key: &'a [u8]) -> NodeFuture<'a, bool>;

    /// Removes all keys that begin with `prefix`; with an empty prefix, all keys.
    fn clear<'a>(&'a self, prefix: &'a [u8]) -> NodeFuture<'a, ()>;

    /// Performs one short step of a [`clear`](Self::clear). Returns the cursor for the next step,
    /// or `None` after the last one. The first step gets no cursor.
    ///
    /// A [`DistributedCache`](crate::cache::DistributedCache) applies its timeout to each step, so
    /// implement this if the backend has to scan its keys. The default implementation calls `clear`
    /// as a single step.
    fn clear_step<'a>(
        &'a self,
        prefix: &'a [u8],
        cursor: Option<&'a [u8]>,
    ) -> NodeFuture<'a, Option<Vec<u8>>> {
        let _ = cursor;
        Box::pin(async move { self.clear(prefix).await.map(|()| None) })
    }

    /// Checks whether the node responds. If the backend reports [invalidations](super::Invalidations), a successful
    /// ping guarantees that all earlier changes have been reported.
    fn ping(&self) -> NodeFuture<'_, ()>;
}

/// A write to a [`CacheNode`], for [`write_many`](CacheNode::write_many).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct NodeWrite<'a> {
    /// The key.
    pub key: &'a [u8],
    /// Its new value.
    pub value: &'a [u8],
    /// The time to live.
    pub ttl: Option<Duration>,
    /// The key's expected current value, as in [`insert_if`](CacheNode::insert_if). `None` means that any value is
    /// replaced, as with [`insert`](CacheNode::insert).
    pub expected: Option<Option<&'a [u8]>>,
}

impl NodeWrite<'_> {
    /// Performs this write with `node`'s [`insert`](CacheNode::insert) or [`insert_if`](CacheNode::insert_if) method.
    /// Returns whether the value was stored.
    ///
    /// # Errors
    ///
    /// Any error from `node`.
    ///
    /// # Cancel safety
    ///
    /// As cancel safe as `node`'s method. If the future is dropped, the write may have been made.
    pub async fn run<N: CacheNode + ?Sized>(&self, node: &N) -> Result<bool, NodeError> {
        let Self { key, value, ttl, expected } = *self;
        match expected {
            Some(expected) => node.insert_if(key, expected, value, ttl).await,
            None => node.insert(key, value, ttl).await.map(|()| true),
        }
    }
}

/// The arguments of [`CacheNode::insert_record`].
#[doc(hidden)]
#[derive(Clone, Copy, Debug)]
pub struct RecordWrite<'a> {
    pub key: &'a [u8],
    /// The length of the key's prefix that names its owner.
    pub owner_len: usize,
    pub expected: Option<&'a [u8]>,
    pub value: &'a [u8],
    /// A smaller value, which a full node may keep in place of `value`.
    pub fallback: Option<&'a [u8]>,
    pub ttl: Duration,
}

/// Implements the methods of a [`CacheNode`] that delegates to another node. `$pass` receives each call as a closure.
macro_rules! pass_calls {
    ($pass:path) => {
        fn get<'a>(&'a self, key: &'a [u8]) -> NodeFuture<'a, Option<Vec<u8>>> {
            $pass(self, move |node| node.get(key))
        }

        fn get_many<'a>(&'a self, keys: &'a [&'a [u8]]) -> NodeFuture<'a, Vec<Option<Vec<u8>>>> {
            $pass(self, move |node| node.get_many(keys))
        }

        fn insert<'a>(
            &'a self,
            key: &'a [u8],
            value: &'a [u8],
            ttl: Option<Duration>,
        ) -> NodeFuture<'a, ()> {
            $pass(self, move |node| node.insert(key, value, ttl))
        }

        fn insert_if<'a>(
            &'a self,
            key: &'a [u8],
            expected: Option<&'a [u8]>,
            value: &'a [u8],
            ttl: Option<Duration>,
        ) -> NodeFuture<'a, bool> {
            $pass(self, move |node| node.insert_if(key, expected, value, ttl))
        }

        fn insert_record<'a>(
            &'a self,
            write: $crate::cache::node::RecordWrite<'a>,
        ) -> NodeFuture<'a, bool> {
            $pass(self, move |node| node.insert_record(write))
        }

        fn write_many<'a>(
            &'a self,
            writes: &'a [NodeWrite<'a>],
        ) -> NodeFuture<'a, Vec<Result<bool, NodeError>>> {
            $pass(self, move |node| node.write_many(writes))
        }

        fn remove<'a>(&'a self, key: &'a [u8]) -> NodeFuture<'a, bool> {
            $pass(self, move |node| node.remove(key))
        }

        fn clear<'a>(&'a self, prefix: &'a [u8]) -> NodeFuture<'a, ()> {
            $pass(self, move |node| node.clear(prefix))
        }

        fn clear_step<'a>(
            &'a self,
            prefix: &'a [u8],
            cursor: Option<&'a [u8]>,
        ) -> NodeFuture<'a, Option<Vec<u8>>> {
            $pass(self, move |node| node.clear_step(prefix, cursor))
        }

        fn ping(&self) -> NodeFuture<'_, ()> {
            $pass(self, |node| node.ping())
        }
    };
}
pub(super) use pass_calls;

impl<N: CacheNode + ?Sized> CacheNode for Arc<N> {
    pass_calls!(pass);

    fn has_atomic_insert_if(&self) -> bool {
        N::has_atomic_insert_if(self)
    }

    fn record_risk<'a>(&'a self, key: &'a [u8]) -> NodeFuture<'a, EvictionReport> {
        N::record_risk(self, key)
    }
}

fn pass<'a, N: ?Sized, T>(
    node: &'a Arc<N>,
    call: impl FnOnce(&'a N) -> NodeFuture<'a, T>,
) -> NodeFuture<'a, T> {
    call(node)
}
