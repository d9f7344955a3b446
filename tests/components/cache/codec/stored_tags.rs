//! The exact bytes of tags, refresh claims and the marker of a `clear`, which all releases share.

#![allow(clippy::unwrap_used, reason = "a test may fail")]

use std::io;
use std::time::{Duration, UNIX_EPOCH};

use mtaio::RuntimeExt;
use mtaio::cache::{CacheNode, DistributedCache, LayeredCache, MemoryNode};
use mtaio_sim::Sim;

const SECOND: Duration = Duration::from_secs(1);

/// When the fixtures are read, since 1970. The tag's first generation has 150 s left, and the value 40 s.
const NOW: Duration = Duration::from_secs(1_800_000_850);

/// Commit b0bc3c53 wrote these, for the tag `all`.
const TAG_KEY: &[u8] = b"mtaio:v1:\0tag:79be8454cdc89f38";
const FIRST_GENERATION: &[u8] = b"\
    mt\x01\x00\x01\x00\x00\x00\x01\x00\x00\x00\x00\x00\x00\x00\xaf{hI\xf3\xa9\xb0\xef\x00\x10Yh_\
    \xe3\xfa\x18\x1e\x00\x00\x00mtaio:v1:\x00tag:79be8454cdc89f38\x0e\x08\xc0\xe0\xbbKc\xa2+\x0f\
    \x87r\xbav:\xe0";
const EXTENDED_GENERATION: &[u8] = b"\
    mt\x01\x00\x01\x00\x00\x00\x01\x00\x00\x00\x00\x00\x00\x00\xb0{hI\xf3\xa9\xb0\xef\x00\xc4KP%\
    \xe4\xfa\x18\x1e\x00\x00\x00mtaio:v1:\x00tag:79be8454cdc89f38\x0e\x08\xc0\xe0\xbbKc\xa2:\xec\
    \x97\x9f\xbe|?\xb5";
/// The value 7 for the key 1.
const TAGGED_VALUE: &[u8] = b"\
    mt\x01@\x01\x00\x00\x00\x00\x5c_\x83.\xe3\xfa\x18\xb5\x81\xca\x15\xde\xd8\x14o\x00D\xd6\xcbE\
    \xe3\xfa\x18\x0a\x00\x00\x00mtaio:v1:1\x01\x00\x00\x008\x9f\xc8\xcdT\x84\xbey\x0e\x08\xc0\
    \xe0\xbbKc\xa27\xb4\xa6_\xa3-\x1cZ{";

const CLAIM_KEY: &[u8] = b"mtaio:v1\0refresh:1";

const CLEAR_KEY: &[u8] = b"mtaio:v1\0cleared";
/// The marker of a `clear` one second after [`NOW`].
const CLEAR_MARKER: &[u8] = b"\
    mt\x01\x02\x01\x00\x00\x00\x00\x7e\x41\xb7\x3c\xe3\xfa\x18\xb5\x81\xca\x15\
    \xde\xd8\x14\x6f\x00\xd6\x88\xaf\x4a\xe3\xfa\x18\x10\x00\x00\x00\
    mtaio:v1\0cleared\x50\xd3\xbd\xef\xe4\x07\x6e\xc1";

fn open(rt: &Sim) -> (MemoryNode, DistributedCache<u32, u32>) {
    rt.set_wall_clock(UNIX_EPOCH + NOW);
    let node = MemoryNode::new(rt, 1 << 20).unwrap();
    let builder = DistributedCache::builder()
        .namespace("mtaio")
        .node("a", node.clone())
        .default_ttl(100 * SECOND);
    (node, builder.tags_of(|_, _| ["all"]).build(rt).unwrap())
}

#[test]
fn a_tagged_value_is_readable_until_its_tag_is_invalidated() {
    for generation in [FIRST_GENERATION, EXTENDED_GENERATION] {
        Sim::run(0, |rt| async move {
            let (node, cache) = open(&rt);
            node.insert(b"mtaio:v1:1", TAGGED_VALUE, None).await.unwrap();
            node.insert(TAG_KEY, generation, None).await.unwrap();

            assert_eq!(cache.get(&1).await.unwrap(), Some(7));
            cache.invalidate_tag("all").await.unwrap();
            assert_eq!(cache.get(&1).await.unwrap(), None);
        });
    }
}

#[test]
fn a_generation_is_extended_with_the_same_bytes() {
    Sim::run(0, |rt| async move {
        let (node, cache) = open(&rt);
        node.insert(TAG_KEY, FIRST_GENERATION, None).await.unwrap();
        cache.insert(&2, &8).await.unwrap();
        assert_eq!(node.get(TAG_KEY).await.unwrap().as_deref(), Some(EXTENDED_GENERATION));
    });
}

#[test]
fn a_refresh_claim_is_honored_and_written_under_the_same_key() {
    Sim::run(0, |rt| async move {
        let (node, shared) = open(&rt);
        let cache = LayeredCache::builder(&shared)
            .local_ttl(Duration::from_mins(1))
            .refresh_ahead(0.1)
            .build()
            .unwrap();
        cache.insert(&1, &7).await.unwrap();
        let read = async || {
            let clock = rt.clone();
            let load = || async move {
                clock.sleep(SECOND).await;
                io::Result::Ok(Some(8))
            };
            cache.get_or_refresh(&1, load).await.unwrap()
        };

        rt.sleep(20 * SECOND).await;
        node.insert(CLAIM_KEY, b"12345678", Some(60 * SECOND)).await.unwrap();
        read().await;
        rt.sleep(61 * SECOND).await;
        assert_eq!(read().await, Some(7), "the claim should have prevented a refresh");

        rt.sleep(SECOND / 2).await;
        assert_eq!(node.get(CLAIM_KEY).await.unwrap().map(|token| token.len()), Some(8));
        rt.sleep(SECOND).await;
        assert_eq!(shared.get(&1).await.unwrap(), Some(8));
    });
}

#[test]
fn a_clear_marker_is_honored_and_written_in_the_same_form() {
    Sim::run(0, |rt| async move {
        let (node, shared) = open(&rt);
        let cache = LayeredCache::builder(&shared).local_ttl(60 * SECOND).build().unwrap();
        let load = async || {
            rt.sleep(2 * SECOND).await;
            node.insert(CLEAR_KEY, CLEAR_MARKER, None).await.unwrap();
            io::Result::Ok(Some(7))
        };

        assert_eq!(cache.get_or_load(&1, load).await.unwrap(), Some(7));
        assert_eq!(shared.get(&1).await.unwrap(), None, "the load began before the `clear`");
        cache.get_or_load(&2, load).await.unwrap();
        assert_eq!(shared.get(&2).await.unwrap(), Some(7), "the load began after the `clear`");

        // The times, the writer and the checksum differ.
        let form = |bytes: &[u8]| [&bytes[..8], &bytes[32..bytes.len() - 8]].concat();
        shared.clear().await.unwrap();
        let written = node.get(CLEAR_KEY).await.unwrap().unwrap();
        assert_ne!(written, CLEAR_MARKER);
        assert_eq!(form(&written), form(CLEAR_MARKER));
    });
}
