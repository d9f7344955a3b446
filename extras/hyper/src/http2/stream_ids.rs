//! Works out which requests a server's `GOAWAY` has declined (RFC 9113, section 6.8).
//!
//! hyper's errors don't say. A request that is about to get its stream fails with the connection's error, whether or
//! not the server accepts that stream.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

/// Mirrors the stream ids of one client connection.
#[derive(Clone)]
pub(crate) struct StreamIds(Arc<Ids>);

struct Ids {
    next: AtomicU64,
    last_accepted: AtomicU64,
}

impl StreamIds {
    pub(crate) fn new() -> Self {
        Self(Arc::new(Ids { next: AtomicU64::new(1), last_accepted: AtomicU64::new(u64::MAX) }))
    }

    /// Returns the id of the stream that hyper is about to open. To miss a stream is safe: later ids are then too low,
    /// so a declined request may look accepted, but never the reverse.
    pub(crate) fn open(self) -> StreamId {
        StreamId { id: self.0.next.fetch_add(2, Ordering::Relaxed), connection: self }
    }

    /// Whether the server has sent a `GOAWAY`.
    pub(crate) fn is_going_away(&self) -> bool {
        self.0.last_accepted.load(Ordering::Relaxed) != u64::MAX
    }

    pub(super) fn on_go_away(&self, last_stream: u32) {
        self.0.last_accepted.fetch_min(last_stream.into(), Ordering::Relaxed);
    }
}

pub(crate) struct StreamId {
    id: u64,
    connection: StreamIds,
}

impl StreamId {
    pub(crate) fn is_declined(&self) -> bool {
        self.id > self.connection.0.last_accepted.load(Ordering::Relaxed)
    }
}
