//! Tells values that merely expired from those that were replaced, removed, cleared or invalidated.

use std::time::{Duration, UNIX_EPOCH};

use mtaio_runtime::Runtime;

use super::distributed_cache::DistributedCache;
use super::error::{DistributedError, QuorumError};
use super::read::{Gap, Read};
use crate::cache::codec::{Envelope, Version};

/// A value that the nodes had, and whose time to live has run out.
pub(in crate::cache) struct Suspect<'a, K, V> {
    pub(in crate::cache) key: &'a K,
    pub(in crate::cache) value: Option<&'a V>,
    /// The [timestamp](DistributedCache::timestamp) at which the nodes had it.
    pub(in crate::cache) seen: u64,
}

impl<K: 'static, V: 'static> DistributedCache<K, V> {
    /// Returns the current time on the clock that orders writes.
    pub(in crate::cache) fn timestamp(&self) -> u64 {
        self.0.replicas.clock.now(self.runtime().wall_clock()).nanos
    }

    /// Returns for each suspect whether the nodes show no trace of a change, or `None` if they could
    /// not be read. Tombstones and `clear` markers last only `keep_removals`, so this says nothing
    /// about earlier changes.
    pub(in crate::cache) async fn are_unchanged(
        &self,
        suspects: &[Suspect<'_, K, V>],
    ) -> Result<Vec<Option<bool>>, DistributedError> {
        let replicas = &self.0.replicas;
        let mut keys = Vec::new();
        let mut ranges = Vec::new();
        for suspect in suspects {
            let start = keys.len();
            keys.push(self.key(suspect.key)?);
            let tags = self.tags(suspect.key, suspect.value);
            keys.extend(tags.into_iter().map(|tag| self.tag_key(tag)));
            ranges.push(start..keys.len());
        }
        // The marker is read last, since `clear` writes it before it removes any tombstone.
        keys.push(replicas.mark_key.clone());
        let mut reads = replicas.read_many(&keys).await;
        replicas.warn_of_reads(&reads);
        let Some(cleared) = self.cleared_at(reads.pop()) else {
            return Ok(vec![None; suspects.len()]);
        };

        let now = replicas.rt.wall_clock();
        let verdicts = suspects.iter().zip(ranges).map(|(suspect, range)| {
            let (value, generations) = reads[range].split_first()?;
            let mut is_unchanged = match value.as_ref().ok()? {
                Read::Nothing(had) => had.tombstone().is_none(),
                // Another replica may drop the same value a moment later.
                Read::Newest(newest) => {
                    let Envelope { version, expires, .. } = newest.opened.envelope;
                    version.nanos <= suspect.seen && expires.left(now) == Some(Duration::ZERO)
                }
            };
            for generation in generations {
                is_unchanged &= match generation.as_ref().ok()? {
                    Read::Newest(newest) => newest.opened.envelope.version.nanos <= suspect.seen,
                    Read::Nothing(_) => false,
                };
            }
            Some(is_unchanged && cleared.nanos <= suspect.seen)
        });
        Ok(verdicts.collect())
    }

    /// Returns for each lease whether the nodes show a trace of a later change, or `None` if they
    /// could not be read.
    pub(in crate::cache) async fn are_revoked(&self, gaps: &[&Gap]) -> Vec<Option<bool>> {
        let replicas = &self.0.replicas;
        let mut keys: Vec<_> = gaps.iter().map(|gap| gap.key.clone()).collect();
        keys.push(replicas.mark_key.clone());
        let mut reads = replicas.read_many(&keys).await;
        replicas.warn_of_reads(&reads);
        let cleared = self.cleared_at(reads.pop());

        let verdicts = gaps.iter().zip(&reads).map(|(gap, read)| {
            let entry = match read.as_ref().ok()? {
                Read::Newest(newest) => Some(&*newest.bytes),
                Read::Nothing(had) => had.tombstone(),
            };
            Some(entry.is_some() && entry != gap.entry() || cleared? > gap.version)
        });
        verdicts.collect()
    }

    /// If a lease is for replacing an entry that expires, returns how long that had left to live.
    pub(in crate::cache) fn ttl_left(&self, gap: &Gap) -> Option<Duration> {
        let opened =
            Envelope::open(gap.entry()?, &gap.key, self.0.replicas.settings.schema).ok()?;
        opened.envelope.expires.left(UNIX_EPOCH + Duration::from_nanos(gap.version.nanos))
    }

    /// Interprets a read of the `clear` marker. Without a marker, the result precedes all writes.
    fn cleared_at(&self, read: Option<Result<Read, QuorumError>>) -> Option<Version> {
        let replicas = &self.0.replicas;
        let Read::Nothing(had) = read?.ok()? else { return None };
        let open = |mark| Envelope::open(mark, &replicas.mark_key, replicas.settings.schema).ok();
        Some(had.tombstone().and_then(open).map(|mark| mark.envelope.version).unwrap_or_default())
    }
}
