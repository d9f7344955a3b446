//! Streamed replies, which can break long after their first chunk.

use std::future::pending;
use std::time::Duration;

use futures::stream::{self, BoxStream, StreamExt};
use mtaio::{Runtime, RuntimeExt};

/// The plan of a reply. Its first chunk arrives immediately.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Reply {
    pub(crate) chunks: usize,
    /// The length of each chunk.
    pub(crate) bytes: usize,
    /// The time after each chunk.
    pub(crate) interval: Duration,
    pub(crate) end: End,
}

#[derive(Clone, Copy, Debug)]
pub(crate) enum End {
    Whole,
    Breaks,
    Stalls,
}

impl Reply {
    /// A reply with a short chunk every 10 s.
    pub(crate) const fn lasting(seconds: usize, end: End) -> Self {
        Self { chunks: seconds / 10, bytes: 4, interval: Duration::from_secs(10), end }
    }

    pub(crate) fn stream(self, rt: &impl Runtime) -> BoxStream<'static, anyhow::Result<String>> {
        let next = move |(rt, sent): (_, usize)| async move {
            if sent > 0 && !self.interval.is_zero() {
                RuntimeExt::sleep(&rt, self.interval).await;
            }
            match self.end {
                _ if sent < self.chunks => Ok(Some(("x".repeat(self.bytes), (rt, sent + 1)))),
                End::Whole => Ok(None),
                End::Breaks => anyhow::bail!("connection reset"),
                End::Stalls => pending().await,
            }
        };
        stream::try_unfold((rt.clone(), 0), next).boxed()
    }
}
