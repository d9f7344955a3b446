//! One round of replaying what a node has [missed](super::missed): a `clear`, then invalidations, then values.
//!
//! A replay reads each key, and replaces an older entry with a compare-and-set, so it doesn't undo
//! a later write.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use mtaio_runtime::Runtime;

use super::missed::{Entry, Pending, Role};
use super::read::Had;
use super::replay_task::MIN_DELAY;
use super::replicas::{Failure, Replicas, Traffic};
use super::write::{Change, Replay};
use crate::cache::codec::{Kind, Version};
use crate::cache::node::{NodeError, NodeWrite};
use crate::policy::{BreakerState, PolicyError};
use crate::retryable::Retryable;
use crate::sync::lock;

/// When to give up on a node that responds but can't be cleared, such as a proxy that disconnects
/// on `SCAN`.
const MAX_FAILED_SCANS: u32 = 3;

/// Why a round stopped early.
#[derive(Clone, Copy)]
pub(super) struct Stall {
    /// Whether even reading failed.
    pub(super) is_unreachable: bool,
    pub(super) retry_after: Option<Duration>,
}

impl Stall {
    fn on_read(failure: &Failure) -> Self {
        Self { is_unreachable: true, retry_after: failure.retry_after() }
    }

    const ON_WRITE: Self = Self { is_unreachable: false, retry_after: None };
}

/// How the attempts to clear a node have gone.
#[derive(Default)]
pub(super) struct Scans {
    timeouts: u32,
    failures: u32,
}

/// The result of one write.
#[derive(Clone)]
enum Outcome {
    Written,
    /// The key has changed since it was read.
    Contended,
    Full,
    Unavailable,
    Rejected(Arc<str>),
}

impl Outcome {
    fn of(written: Result<bool, Failure>) -> Self {
        match written {
            Ok(true) => Self::Written,
            Ok(false) => Self::Contended,
            Err(PolicyError::Failed(NodeError::Full { .. })) => Self::Full,
            Err(failure) if failure.is_retryable() => Self::Unavailable,
            Err(failure) => Self::Rejected(failure.to_string().into()),
        }
    }
}

impl<R: Runtime> Replicas<R> {
    /// Tries each of a node's pending writes once, and stops when the node fails.
    pub(super) async fn replay(
        self: &Arc<Self>,
        node: usize,
        scans: &mut Scans,
    ) -> Result<(), Stall> {
        let member = &self.members[node];
        if lock(&member.missed).is_empty() {
            return Ok(());
        }
        self.replay_clear(node, scans).await?;

        for are_values in [false, true] {
            let mut after = None;
            loop {
                let mut batch = self.next_batch(node, are_values, after.as_deref());
                match (batch.is_empty(), are_values) {
                    (true, _) => break,
                    (false, true) => self.replay_values(node, &batch).await?,
                    (false, false) => self.replay_invalidations(node, &batch).await?,
                }
                after = batch.pop().map(|(key, _)| key);
            }
        }

        // This may close a breaker. A closed one is left alone: a success could complete its
        // minimum number of calls, and open it for the earlier failures.
        if member.breaker.state() != BreakerState::Closed {
            member.breaker.try_begin().into_iter().for_each(|call| call.success());
        }
        Ok(())
    }

    fn next_batch(&self, node: usize, are_values: bool, after: Option<&[u8]>) -> Vec<Entry> {
        let missed = lock(&self.members[node].missed);
        // A `clear` that was missed during this round would remove the writes again.
        if missed.clear.is_some() {
            return Vec::new();
        }
        let writes = if are_values { &missed.values } else { &missed.invalidations };
        writes.batch(after, self.settings.node_calls as usize)
    }

    /// Empties a node, as `clear` does.
    async fn replay_clear(&self, node: usize, scans: &mut Scans) -> Result<(), Stall> {
        let missed = &self.members[node].missed;
        let Some(clear) = lock(missed).clear.clone() else { return Ok(()) };

        let cleared = match self.replay_mark(node, &clear).await {
            Err(failure) if failure.is_retryable() => return Err(Stall::on_read(&failure)),
            Err(failure) => Err(failure),
            Ok(()) => {
                // Each timeout doubles the limit, since a node may clear everything in one step.
                let limit = self.settings.node_timeout.saturating_mul(1 << scans.timeouts.min(16));
                self.clear_node(node, Traffic::Replay, &clear.bytes, limit).await
            }
        };
        if let Err(failure) = cleared {
            match failure {
                PolicyError::Elapsed(_) => scans.timeouts += 1,
                _ => scans.failures += 1,
            }
            let may_retry = self.may_read_stale() || scans.failures < MAX_FAILED_SCANS;
            if failure.is_retryable() && may_retry {
                return Err(Stall::ON_WRITE);
            }
            self.log_discarded(node, 1, &failure.to_string());
        }

        scans.failures = 0;
        // Keep the marker if the node has missed another `clear` in the meantime.
        lock(missed).clear.take_if(|last| last.version == clear.version);
        Ok(())
    }

    /// Writes a `clear` marker, which stops other processes from replaying older values.
    async fn replay_mark(&self, node: usize, clear: &Pending) -> Result<(), Failure> {
        let key = self.mark_key();
        let held = self.fetch(node, &[&key]).await?.pop().flatten();
        if held.as_deref().and_then(|held| self.version(&key, held)) >= Some(clear.version) {
            return Ok(());
        }

        let limit = self.settings.node_timeout;
        let ttl = Some(self.settings.keep_removals);
        let written = self.call_as(node, Traffic::Replay, limit, |node| {
            node.insert_if(&key, held.as_deref(), &clear.bytes, ttl)
        });
        match written.await {
            // A full node must be cleared even without a marker.
            Ok(_) | Err(PolicyError::Failed(NodeError::Full { .. })) => Ok(()),
            Err(failure) => Err(failure),
        }
    }

    async fn replay_invalidations(
        self: &Arc<Self>,
        node: usize,
        batch: &[Entry],
    ) -> Result<(), Stall> {
        let held = match self.fetch(node, &keys_of(batch)).await {
            Ok(held) => held,
            Err(failure) if failure.is_retryable() => return Err(Stall::on_read(&failure)),
            Err(_) => return self.delete(node, batch.iter().map(|it| (it, true)).collect()).await,
        };

        let mut late = Vec::new();
        let mut changes = Vec::new();
        for (entry @ (key, write), held) in batch.iter().zip(held) {
            let present = held.as_deref().and_then(|held| self.open(key, held));
            let present = present.map(|opened| opened.envelope);
            let is_behind = present.is_none_or(|present| present.version < write.version);
            let Some(bytes) = self.renewed(key, write).filter(|_| is_behind) else {
                self.finish(node, entry);
                continue;
            };
            if present.is_some_and(|present| present.kind != Kind::Removed) {
                // The old value may have spread from here, even if this is a second delivery.
                lock(&self.members[node].missed).invalidations.set_role(key, Role::Invalidation);
            }
            late.push((entry, held.is_some()));
            changes.push(self.replacement(key, bytes, held));
        }

        let writes: Vec<_> = changes.iter().map(|change| change.at(node)).collect();
        let outcomes = self.send(node, &writes).await;
        let mut result = Ok(());
        let mut deletions = Vec::new();
        for ((entry, is_held), outcome) in late.into_iter().zip(outcomes) {
            match outcome {
                Outcome::Written => {
                    self.count(|stats| stats.repairs += 1);
                    self.finish(node, entry);
                }
                Outcome::Rejected(_) => deletions.push((entry, true)),
                Outcome::Full if is_held => deletions.push((entry, false)),
                // Until then, the next round stands in for the tombstone, and removes what a load
                // that was in flight has stored.
                Outcome::Full if self.age(&entry.1) >= self.settings.keep_removals => {
                    self.finish(node, entry);
                }
                Outcome::Full | Outcome::Contended => {}
                Outcome::Unavailable => result = Err(Stall::ON_WRITE),
            }
        }
        self.delete(node, deletions).await.and(result)
    }

    /// Deletes keys that can't be replaced, which needs neither memory nor permission for scripts.
    /// Each entry comes with whether that completes it.
    async fn delete(
        self: &Arc<Self>,
        node: usize,
        entries: Vec<(&Entry, bool)>,
    ) -> Result<(), Stall> {
        let ttl = Some(Duration::ZERO);
        let writes =
            entries.iter().map(|((key, _), _)| NodeWrite { key, value: b"", ttl, expected: None });
        let writes: Vec<_> = writes.collect();
        let outcomes = self.send(node, &writes).await;

        let mut result = Ok(());
        let mut rejections = Vec::new();
        for ((entry @ (key, write), is_final), outcome) in entries.into_iter().zip(outcomes) {
            match outcome {
                Outcome::Written if is_final => self.finish(node, entry),
                Outcome::Written | Outcome::Contended => {}
                Outcome::Full | Outcome::Unavailable => result = Err(Stall::ON_WRITE),
                Outcome::Rejected(reason) => {
                    lock(&self.members[node].missed).invalidations.remove(key, write.version);
                    rejections.push(reason);
                }
            }
        }
        if let Some(reason) = rejections.first() {
            self.log_discarded(node, rejections.len(), reason);
        }
        result
    }

    /// Drops an invalidation that the node no longer needs, and forwards it if its role says so.
    fn finish(self: &Arc<Self>, node: usize, (key, write): &Entry) {
        let missed = &self.members[node].missed;
        let role = lock(missed).invalidations.get(key).map(|kept| kept.role);
        // Forward it first, so that this process's reads find it throughout.
        if role == Some(Role::Invalidation) {
            for other in self.places.pick(key).iter().filter(|other| *other != node) {
                let forwarded = Pending { role: Role::Forwarded, ..write.clone() };
                self.buffer(other, key, forwarded, MIN_DELAY);
            }
        }
        lock(missed).invalidations.remove(key, write.version);
    }

    /// Replays values, except for those that the node already has, or that predate a `clear`. A value
    /// that is no longer current only deletes the one that it replaced.
    async fn replay_values(&self, node: usize, batch: &[Entry]) -> Result<(), Stall> {
        let held = self.fetch(node, &keys_of(batch)).await.map_err(|it| Stall::on_read(&it))?;
        // Ask the others second, so that a removal after their reply fails the compare-and-set.
        let witnessed = self.witness(node, batch).await;

        let mut late = Vec::new();
        for (((key, write), held), witnessed) in batch.iter().zip(held).zip(witnessed) {
            if held.as_deref().and_then(|held| self.version(key, held)) >= Some(write.version) {
                continue;
            }
            if self.is_current(key, write, witnessed) {
                let change = self.replacement(key, write.bytes.to_vec(), held);
                late.push(Change { read_at: Some(write.version), ..change });
            } else if held.is_some() {
                let change = self.replacement(key, Vec::new(), held);
                late.push(Change { ttl: Some(Duration::ZERO), ..change });
            }
        }

        if !late.is_empty() {
            let late: Vec<_> = late.iter().collect();
            for made in self.write_at(node, Traffic::Replay, &late).await {
                match made {
                    Ok(is_made) => self.count(|stats| stats.repairs += u64::from(is_made)),
                    Err(failure) if failure.is_retryable() => return Err(Stall::ON_WRITE),
                    // The node has rejected the write permanently.
                    Err(_) => {}
                }
            }
        }

        let mut missed = lock(&self.members[node].missed);
        batch.iter().for_each(|(key, write)| missed.values.remove(key, write.version));
        Ok(())
    }

    /// Returns each key's newest version on the replicas other than `node`, if any of them responds.
    async fn witness(&self, node: usize, batch: &[Entry]) -> Vec<Option<Option<Version>>> {
        let mut wanted = self.by_node(batch.iter().map(|(key, _)| &**key), usize::MAX);
        wanted.retain(|other, places| {
            places.retain(|place| batch[*place].1.needs_witness());
            *other != node && !places.is_empty()
        });
        let asked = wanted.into_iter().map(async |(other, places)| {
            let keys: Vec<&[u8]> = places.iter().map(|place| &*batch[*place].0).collect();
            let held = self.fetch(other, &keys).await;
            (places, held.unwrap_or_default())
        });

        let mut newest = vec![None; batch.len()];
        for (places, held) in join_all(asked).await {
            for (place, held) in places.into_iter().zip(held) {
                let version = held.and_then(|held| self.version(&batch[place].0, &held));
                newest[place] = newest[place].max(Some(version));
            }
        }
        newest
    }

    /// A write of `bytes` that only applies if the node still has `held`.
    fn replacement(&self, key: &[u8], bytes: Vec<u8>, held: Option<Vec<u8>>) -> Change {
        Change {
            key: key.into(),
            ttl: self.ttl_of(key, &bytes),
            bytes,
            had: Some(held.map_or_else(Had::default, Had::same)),
            read_at: None,
            replay: Replay::Never,
        }
    }

    async fn fetch(&self, node: usize, keys: &[&[u8]]) -> Result<Vec<Option<Vec<u8>>>, Failure> {
        let limit = self.settings.node_timeout;
        let held = self.call_as(node, Traffic::Replay, limit, |node| node.get_many(keys)).await?;
        if held.len() != keys.len() {
            let reason = format!("got {} values for {} keys", held.len(), keys.len());
            return Err(PolicyError::Failed(NodeError::protocol(reason)));
        }
        Ok(held)
    }

    async fn send(&self, node: usize, writes: &[NodeWrite<'_>]) -> Vec<Outcome> {
        if writes.is_empty() {
            return Vec::new();
        }
        let outcome =
            |made: Result<bool, NodeError>| Outcome::of(made.map_err(PolicyError::Failed));
        match self.try_write_many(node, Traffic::Replay, writes).await {
            Ok(made) => made.into_iter().map(outcome).collect(),
            Err(failure) => vec![Outcome::of(Err(failure)); writes.len()],
        }
    }
}

fn keys_of(batch: &[Entry]) -> Vec<&[u8]> {
    batch.iter().map(|(key, _)| &**key).collect()
}
