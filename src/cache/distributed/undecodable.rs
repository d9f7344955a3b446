//! Shared values that this process can't decode, as after a change of type without a new `schema`.
//!
//! Such a value is never overwritten, since another release may still read it. A near cache keeps
//! the value that it has loaded instead. No compare-and-set then shows that the key was unchanged
//! during the load, so a second read has to.

use std::collections::BTreeSet;
use std::time::Duration;

use mtaio_runtime::{Instant, Runtime};

use super::distributed_cache::DistributedCache;
use super::read::Read;
use crate::cache::codec::Version;

/// A shared value that can't be decoded. Unlike a [`Gap`](super::Gap), it allows no write.
pub(in crate::cache) struct Undecodable {
    pub(super) key: Box<[u8]>,
    pub(super) bytes: Vec<u8>,
    /// When it was read, on the clock that orders writes.
    pub(super) read_at: Version,
}

/// A value that was loaded in place of an undecodable one.
pub(in crate::cache) struct Substitute<'a, K, V> {
    pub(in crate::cache) key: &'a K,
    pub(in crate::cache) value: Option<&'a V>,
    pub(in crate::cache) shared: Undecodable,
}

/// The result of the second read for a [`Substitute`].
pub(in crate::cache) enum Recheck {
    /// The nodes have the same bytes, and no tag of either value has been invalidated.
    Unchanged {
        expires_at: Instant,
    },
    Changed,
    /// The key or one of the loaded value's tags could not be read.
    Unreachable,
}

impl<K: 'static, V: 'static> DistributedCache<K, V> {
    /// Reads the keys of `substitutes` again, and returns a result for each, with its position.
    pub(in crate::cache) async fn recheck(
        &self,
        substitutes: Vec<(usize, Substitute<'_, K, V>)>,
    ) -> Vec<(usize, Recheck)> {
        let replicas = &self.0.replicas;
        let keys: Vec<_> = substitutes.iter().map(|(_, it)| it.shared.key.clone()).collect();
        let mut reads = replicas.read_many(&keys).await;
        self.check_tags(&mut reads).await;

        // A loaded value may have tags that the shared one lacks.
        let tags: BTreeSet<u64> =
            substitutes.iter().flat_map(|(_, it)| self.tags(it.key, it.value)).collect();
        let generations = self.read_tags(&tags).await;
        replicas.warn_of_reads(reads.iter().chain(generations.values()));

        let rechecks = substitutes.into_iter().zip(reads).map(|((place, substitute), read)| {
            let Substitute { key, value, shared } = substitute;
            let mut is_invalidated = false;
            let mut has_unread_tag = false;
            for tag in self.tags(key, value) {
                match generations.get(&tag) {
                    Some(Ok(Read::Newest(newest))) => {
                        is_invalidated |= newest.opened.envelope.version > shared.read_at;
                    }
                    Some(Ok(Read::Nothing(_))) => {}
                    Some(Err(_)) | None => has_unread_tag = true,
                }
            }

            let recheck = match read {
                _ if is_invalidated => Recheck::Changed,
                Ok(Read::Nothing(_)) => Recheck::Changed,
                Ok(Read::Newest(newest)) if newest.bytes != shared.bytes => Recheck::Changed,
                Ok(Read::Newest(newest)) if !has_unread_tag => {
                    let left = newest.opened.envelope.expires.left(replicas.rt.wall_clock());
                    let left = left.unwrap_or(Duration::MAX);
                    Recheck::Unchanged { expires_at: replicas.rt.now().saturating_add(left) }
                }
                Ok(Read::Newest(_)) | Err(_) => Recheck::Unreachable,
            };
            (place, recheck)
        });
        rechecks.collect()
    }
}
