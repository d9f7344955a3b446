//! The client of `sql/routines/cache.sql`.
//!
//! A [`CacheNode`] must not let a dropped or failed write take effect after a later call. A single connection would
//! guarantee that only until it breaks, and would make each write wait for the previous one's commit. Instead, calls use
//! any connection, and the server revokes the writes that this node has abandoned.

use std::mem;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::Duration;

use mtaio::cache::{CacheNode, NodeError, NodeFuture};

use super::{PostgresNode, bytes, int, micros};
use crate::driver::Param;

/// The maximum number of times that a write is sent. It is only resent if the server revoked it along with a later one, so
/// it had no effect.
const MAX_ATTEMPTS: usize = 3;

/// Numbers the writes of a node and its clones.
pub(super) struct WriteOrder {
    /// Identifies the node on the server.
    client: i64,
    last: AtomicI64,
    /// The highest number of a write whose outcome is unknown.
    abandoned: AtomicI64,
}

impl WriteOrder {
    pub(super) const fn new(entropy: u64) -> Self {
        Self { client: entropy as i64, last: AtomicI64::new(0), abandoned: AtomicI64::new(0) }
    }

    fn begin(&self) -> PendingWrite<'_> {
        let number = self.last.fetch_add(1, Ordering::SeqCst) + 1;
        PendingWrite { order: self, number, is_sent: false }
    }
}

/// A write without a reply yet. Dropping it abandons the write, unless it never got a connection.
struct PendingWrite<'a> {
    order: &'a WriteOrder,
    number: i64,
    is_sent: bool,
}

impl PendingWrite<'_> {
    const fn complete(self) {
        mem::forget(self);
    }
}

impl Drop for PendingWrite<'_> {
    fn drop(&mut self) {
        if self.is_sent {
            self.order.abandoned.fetch_max(self.number, Ordering::SeqCst);
        }
    }
}

impl PostgresNode {
    /// Prepends the arguments with which every cache procedure first settles the abandoned writes.
    fn with_write_order<'a>(&self, arguments: &[Param<'a>]) -> Vec<Param<'a>> {
        let WriteOrder { client, abandoned, .. } = &self.0.writes;
        let order = [int(*client), int(abandoned.load(Ordering::SeqCst))];
        [&order, arguments].concat()
    }

    async fn write(&self, procedure: &str, arguments: &[Param<'_>]) -> Result<Vec<u8>, NodeError> {
        for _ in 0..MAX_ATTEMPTS {
            let mut write = self.0.writes.begin();
            let arguments = self.with_write_order(&[&[int(write.number)], arguments].concat());
            let reply = self.tracked_call(procedure, &arguments, &mut write.is_sent).await?;
            write.complete();
            if let Some(reply) = reply {
                return Ok(reply);
            }
        }
        Err(NodeError::unavailable("the write was revoked because later writes failed"))
    }

    /// Inserts or removes an entry, and returns whether it did.
    async fn write_entry(
        &self,
        action: &str,
        key: &[u8],
        expected: Option<&[u8]>,
        value: &[u8],
        ttl: Option<Duration>,
    ) -> Result<bool, NodeError> {
        self.check_size(key, value)?;
        self.check_size(key, expected.unwrap_or_default())?;
        let (expected, ttl) = (Param::Bytes(expected), Param::Int(ttl.map(micros)));
        let arguments = [bytes(action.as_bytes()), bytes(key), expected, bytes(value), ttl];
        Ok(self.write("cache_write", &arguments).await? == [1])
    }

    fn check_size(&self, key: &[u8], value: &[u8]) -> Result<(), NodeError> {
        let (size, limit) = (key.len().saturating_add(value.len()), self.0.max_size);
        if size > limit { Err(NodeError::TooLarge { size, limit }) } else { Ok(()) }
    }
}

impl CacheNode for PostgresNode {
    fn get<'a>(&'a self, key: &'a [u8]) -> NodeFuture<'a, Option<Vec<u8>>> {
        Box::pin(async move {
            self.check_size(key, b"")?;
            self.call("cache_get", &self.with_write_order(&[bytes(key)])).await
        })
    }

    fn insert<'a>(
        &'a self,
        key: &'a [u8],
        value: &'a [u8],
        ttl: Option<Duration>,
    ) -> NodeFuture<'a, ()> {
        Box::pin(async move { self.write_entry("insert", key, None, value, ttl).await.map(drop) })
    }

    /// Atomic across all instances.
    fn insert_if<'a>(
        &'a self,
        key: &'a [u8],
        expected: Option<&'a [u8]>,
        value: &'a [u8],
        ttl: Option<Duration>,
    ) -> NodeFuture<'a, bool> {
        Box::pin(self.write_entry("insert_if", key, expected, value, ttl))
    }

    fn has_atomic_insert_if(&self) -> bool {
        true
    }

    fn remove<'a>(&'a self, key: &'a [u8]) -> NodeFuture<'a, bool> {
        Box::pin(self.write_entry("remove", key, None, b"", None))
    }

    /// Scans all entries, 1,000 per call. It doesn't affect leases or claims.
    fn clear<'a>(&'a self, prefix: &'a [u8]) -> NodeFuture<'a, ()> {
        Box::pin(async move {
            let mut cursor = None;
            while let Some(next) = self.clear_step(prefix, cursor.as_deref()).await? {
                cursor = Some(next);
            }
            Ok(())
        })
    }

    fn clear_step<'a>(
        &'a self,
        prefix: &'a [u8],
        cursor: Option<&'a [u8]>,
    ) -> NodeFuture<'a, Option<Vec<u8>>> {
        Box::pin(async move {
            self.check_size(prefix, b"")?;
            let arguments = [bytes(prefix), bytes(cursor.unwrap_or_default())];
            let next = self.write("cache_clear", &arguments).await?;
            Ok((!next.is_empty()).then_some(next))
        })
    }

    /// Also fails if the schema isn't migrated.
    fn ping(&self) -> NodeFuture<'_, ()> {
        Box::pin(async { self.call("cache_begin", &self.with_write_order(&[])).await.map(drop) })
    }
}
