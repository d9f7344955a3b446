//! Hinted handoff: writes that a node missed are replayed when it comes back.
//!
//! With overlapping quorums, reads find the newest value anyway, and repair the node. Otherwise, a read may query only
//! the node that is behind. So each process remembers the writes that a node has missed, and replays them as soon as
//! the node responds.

use std::collections::BTreeMap;
use std::mem;
use std::sync::Arc;
use std::time::Duration;

use mtaio_runtime::{Ambient, Runtime, RuntimeExt, Task};

use super::read::Had;
use super::replicas::{Failure, Replicas};
use super::write::{Change, Replay};
use crate::cache::codec::{Envelope, Opened};
use crate::policy::PolicyError;
use crate::retryable::Retryable;
use crate::sync::lock;

/// The writes that a node has missed. Only the latest encoded write is kept for each key.
#[derive(Default)]
pub(super) struct Missed {
    writes: BTreeMap<Box<[u8]>, Vec<u8>>,
    size: usize,
    /// The `clear` marker, if the node must be cleared before the replay because it missed a `clear` or too many
    /// writes.
    mark: Option<Vec<u8>>,
    /// The task that waits for the node to come back. It is cancelled when the cache is dropped.
    task: Option<Task<()>>,
    is_awaited: bool,
}

/// A node, and the bytes of a write that it has missed.
pub(super) type Missing = (usize, Vec<u8>);

/// The maximum size of the keys and values buffered for one node, in bytes.
const MAX_BYTES: usize = 16 << 20;

/// How often an unreachable node is probed.
const PAUSE: Duration = Duration::from_secs(1);

impl Missed {
    /// Buffers a write, replacing any older write to the same key. Returns `false` if the buffer is full.
    fn add(&mut self, key: &[u8], bytes: &[u8]) -> bool {
        self.remove(key);
        let size = key.len() + bytes.len();
        let has_room = self.size + size <= MAX_BYTES;
        if has_room {
            self.size += size;
            self.writes.insert(key.into(), bytes.to_vec());
        }
        has_room
    }

    fn remove(&mut self, key: &[u8]) {
        if let Some(old) = self.writes.remove(key) {
            self.size -= key.len() + old.len();
        }
    }

    fn remove_all(&mut self) {
        self.writes = BTreeMap::new();
        self.size = 0;
    }
}

impl<R: Runtime> Replicas<R> {
    /// Records that a node missed a write. It is buffered as `change.replay` says. Returns whether
    /// the node will eventually get the write, which is never the case after a permanent rejection.
    pub(super) fn missed(
        self: &Arc<Self>,
        node: usize,
        change: &Change,
        may_succeed: bool,
    ) -> bool {
        self.count(|stats| stats.writes_missed += 1);
        let may_read_stale = self.may_read_stale();
        let is_buffered = match change.replay {
            Replay::Never => false,
            Replay::IfNeeded => may_read_stale,
            Replay::Always => may_read_stale || may_succeed,
        };
        if !is_buffered {
            return false;
        }
        let has_room = self.remember(node, |missed| missed.add(&change.key, &change.bytes));
        if !has_room && may_read_stale {
            let mark = self.mark();
            self.remember(node, |missed| {
                missed.remove_all();
                missed.mark = Some(mark);
            });
        }
        has_room && may_succeed
    }

    /// Records that a node missed the `clear` with this marker.
    pub(super) fn missed_clear(self: &Arc<Self>, node: usize, mark: &[u8]) {
        self.forget_missed(node, mark);
        self.remember(node, |missed| missed.mark = Some(mark.to_vec()));
    }

    /// Discards a node's buffered writes that predate the `clear` with this marker.
    pub(super) fn forget_missed(&self, node: usize, mark: &[u8]) {
        let time_of = |key: &[u8], bytes: &[u8]| Some(self.open(key, bytes)?.envelope.version);
        let cleared = time_of(&self.mark_key(), mark);
        let mut missed = lock(&self.members[node].missed);
        missed.writes.retain(|key, bytes| time_of(key, bytes) > cleared);
        missed.size = missed.writes.iter().map(|(key, bytes)| key.len() + bytes.len()).sum();
    }

    /// Returns the buffered writes to `key`, at most one per node.
    pub(super) fn missed_by_nodes(&self, key: &[u8]) -> Vec<Missing> {
        let missed = |node: usize| lock(&self.members[node].missed).writes.get(key).cloned();
        let nodes = self.places.pick(key);
        nodes.iter().filter_map(|node| Some((node, missed(node)?))).collect()
    }

    /// The newest of these writes to `key`, unless it has expired.
    pub(super) fn newest_of(
        &self,
        key: &[u8],
        writes: impl Iterator<Item = Vec<u8>>,
    ) -> Option<(Vec<u8>, Opened)> {
        let opened =
            writes.filter_map(|bytes| self.open(key, &bytes).map(|opened| (bytes, opened)));
        let newest = opened.max_by_key(|(_, opened)| opened.envelope.version)?;
        let left = newest.1.envelope.expires.left(self.rt.wall_clock());
        (left != Some(Duration::ZERO)).then_some(newest)
    }

    fn open(&self, key: &[u8], bytes: &[u8]) -> Option<Opened> {
        Envelope::open(bytes, key, self.settings.schema).ok()
    }

    fn remember<T>(self: &Arc<Self>, node: usize, note: impl FnOnce(&mut Missed) -> T) -> T {
        let mut missed = lock(&self.members[node].missed);
        let noted = note(&mut missed);
        if mem::replace(&mut missed.is_awaited, true) {
            return noted;
        }
        drop(missed);
        let replicas = Arc::downgrade(self);
        let rt = self.rt.clone();
        let mut limit = self.settings.node_timeout;
        let wait = async move {
            loop {
                rt.sleep(PAUSE).await;
                let Some(replicas) = replicas.upgrade() else { return };
                if replicas.hand_over(node, &mut limit).await.is_ok() {
                    return;
                }
            }
        };
        let ambient = Ambient::current().without_deadline();
        let task = ambient.enter(|| self.rt.spawn_named("cache hand-over", wait));
        let ended = lock(&self.members[node].missed).task.replace(task);
        drop(ended);
        noted
    }

    /// Replays the writes that a node missed. An error means that the node is still unavailable.
    async fn hand_over(&self, node: usize, limit: &mut Duration) -> Result<(), Failure> {
        let missed = &self.members[node].missed;
        loop {
            let mark = lock(missed).mark.clone();
            if let Some(mark) = mark {
                match self.empty(node, &mark, limit).await {
                    Err(failure) if failure.is_retryable() => return Err(failure),
                    // A permanent rejection is not worth retrying.
                    _ => {}
                }
                // Keep the marker if the node has missed another `clear` in the meantime.
                lock(missed).mark.take_if(|last| *last == mark);
                continue;
            }
            let max = self.settings.node_calls as usize;
            let writes: Vec<_> = {
                let mut missed = lock(missed);
                if missed.writes.is_empty() && missed.mark.is_none() {
                    missed.is_awaited = false;
                    return Ok(());
                }
                let writes = missed.writes.iter().take(max);
                writes.map(|(key, bytes)| (key.clone(), bytes.clone())).collect()
            };
            self.repeat(node, &writes).await?;
            let mut missed = lock(missed);
            for (key, bytes) in writes {
                // Keep the entry if the node has missed a newer write in the meantime.
                if missed.writes.get(&key) == Some(&bytes) {
                    missed.remove(&key);
                }
            }
        }
    }

    /// Empties a node, as `clear` does. The marker stops other processes from replaying older writes.
    ///
    /// Each timeout doubles `limit`, since a node may clear a large database in a single step.
    async fn empty(&self, node: usize, mark: &[u8], limit: &mut Duration) -> Result<(), Failure> {
        let key = self.mark_key();
        let held = self.call(node, |node| node.get(&key)).await?;
        let version = |mark: &[u8]| self.open(&key, mark).map(|opened| opened.envelope.version);
        if held.as_deref().and_then(version) < version(mark) {
            let (held, ttl) = (held.as_deref(), Some(self.settings.keep_removals));
            self.call(node, |node| node.insert_if(&key, held, mark, ttl)).await?;
        }
        let cleared = self.clear_node(node, mark, *limit).await;
        if matches!(cleared, Err(PolicyError::Elapsed(_))) {
            *limit = limit.saturating_mul(2);
        }
        cleared
    }

    /// Replays `writes` to a node, skipping those that it already has, that are outdated, or that predate a `clear`.
    async fn repeat(&self, node: usize, writes: &[(Box<[u8]>, Vec<u8>)]) -> Result<(), Failure> {
        let keys: Vec<&[u8]> = writes.iter().map(|(key, _)| &**key).collect();
        let held = self.call(node, |node| node.get_many(&keys)).await?;
        let late = writes.iter().zip(held).filter_map(|((key, bytes), held)| {
            let missed = self.open(key, bytes)?.envelope;
            let present = held.as_deref().and_then(|held| self.open(key, held));
            let is_newer = present.is_some_and(|it| it.envelope.version >= missed.version);
            (!is_newer).then(|| Change {
                key: key.clone(),
                bytes: bytes.clone(),
                // A write that has expired in the meantime removes the old value.
                ttl: missed.expires.left(self.rt.wall_clock()),
                had: Some(held.map_or_else(Had::default, Had::same)),
                read_at: Some(missed.version),
                replay: Replay::IfNeeded,
            })
        });
        let late: Vec<_> = late.collect();
        if late.is_empty() {
            return Ok(());
        }
        for made in self.write_at(node, &late.iter().collect::<Vec<_>>()).await {
            match made {
                Ok(is_made) => self.count(|stats| stats.repairs += u64::from(is_made)),
                Err(failure) if failure.is_retryable() => return Err(failure),
                // The node has rejected the write permanently.
                Err(_) => {}
            }
        }
        Ok(())
    }
}
