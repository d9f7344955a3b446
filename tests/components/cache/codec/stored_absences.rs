//! The exact bytes of cached absences, which have had tags since commit f3143cb6.
//!
//! That commit and fee96fd6 wrote these on one Redis server, where each read the other's entries.

#![allow(clippy::unwrap_used, reason = "a test may fail")]

use std::io;
use std::time::{Duration, UNIX_EPOCH};

use mtaio::cache::{CacheNode, DistributedCache, LayeredCache, MemoryNode};
use mtaio_sim::Sim;

/// When the fixtures are read, since 1970. The absences have about a minute left.
const NOW: Duration = Duration::from_secs(1_798_980_581);

/// Commit fee96fd6 wrote these three: the generation of the tag `acme`, the value 7 with that tag,
/// and an absence.
const GENERATION: &[u8] = b"\
    mt\x01\x00\x01\x00\x00\x00\x01\x00\x00\x00\x00\x00\x00\x00X\x1c\xe5\xf5-q\xe3\xc2Y\xfa\x86\
    \xc7\x08F\xf7\x18\x1d\x00\x00\x00rows:v1:\x00tag:bb189bfb846fec0c\xaa\x1e\xb3\x92\xe2\xde\
    \x95x#\xea\xe9\xf7{\x88\xf1\x9c";
const TAGGED_VALUE: &[u8] = b"\
    mt\x01@\x01\x00\x00\x00\x17;^INC\xf7\x18\x00\x00\x00\x00\x00\x00\x00\x00\x15\x08G#\x94C\xf7\
    \x18\x10\x00\x00\x00rows:v1:acme/old\x01\x00\x00\x00\x0c\xeco\x84\xfb\x9b\x18\xbb\xaa\x1e\
    \xb3\x92\xe2\xde\x95x7\xf1\xab;@\x8a\xfdq\x00";
const UNTAGGED_ABSENCE: &[u8] = b"\
    mt\x01\x01\x01\x00\x00\x00\xc7\xfb\xbc\xaaNC\xf7\x18\x00\x00\x00\x00\x00\x00\x00\x00\x83.\
    \x06\xa3\\C\xf7\x18\x10\x00\x00\x00rows:v1:acme/bob\xf73\xa46{\xf0<\x81";

/// An absence with the tag `acme`. Commit fee96fd6 reads it as an absence without tags.
const TAGGED_ABSENCE: &[u8] = b"\
    mt\x01\x01\x01\x00\x00\x00Lm\xb0pNC\xf7\x18\x00\x00\x00\x00\x00\x00\x00\x00\xabT\x86i\\C\xf7\
    \x18\x10\x00\x00\x00rows:v1:acme/ada\x01\x00\x00\x00\x0c\xeco\x84\xfb\x9b\x18\xbb\xaa\x1e\
    \xb3\x92\xe2\xde\x95x\x84\xb5!\xd1|\\Re";

/// Returns a node that has the tag's generation, and a cache that tags its keys by tenant.
async fn open(rt: &Sim) -> (MemoryNode, LayeredCache<String, u32>) {
    rt.set_wall_clock(UNIX_EPOCH + NOW);
    let node = MemoryNode::new(rt, 1 << 20).unwrap();
    node.insert(b"rows:v1:\0tag:bb189bfb846fec0c", GENERATION, None).await.unwrap();

    let shared = DistributedCache::<String, u32>::builder()
        .node("a", node.clone())
        .namespace("rows")
        .tags_of_key(|key| key.split_once('/').map(|(tenant, _)| tenant.to_owned()));
    (
        node,
        LayeredCache::builder(&shared.build(rt).unwrap())
            .local_ttl(Duration::from_mins(1))
            .build()
            .unwrap(),
    )
}

#[test]
fn stored_entries_are_readable_and_those_with_tags_can_be_invalidated() {
    for (key, bytes, before, after) in [
        ("acme/ada", TAGGED_ABSENCE, None, Some(36)),
        ("acme/bob", UNTAGGED_ABSENCE, None, None),
        ("acme/old", TAGGED_VALUE, Some(7), Some(36)),
    ] {
        Sim::run(0, |rt| async move {
            let (node, cache) = open(&rt).await;
            node.insert(format!("rows:v1:{key}").as_bytes(), bytes, None).await.unwrap();
            let key = key.to_owned();
            let read = || cache.get_or_load(&key, async || io::Result::Ok(Some(36)));

            assert_eq!(read().await.unwrap(), before, "{key}");
            cache.invalidate_tag("acme").await.unwrap();
            assert_eq!(read().await.unwrap(), after, "{key}");
        });
    }
}

#[test]
fn an_absence_is_written_in_the_form_that_earlier_releases_read() {
    /// Leaves out the timestamp, the writer, the expiry and the checksum.
    fn form(bytes: &[u8]) -> (&[u8], &[u8]) {
        (&bytes[..8], &bytes[32..bytes.len() - 8])
    }

    Sim::run(0, |rt| async move {
        let (node, cache) = open(&rt).await;
        let untagged = DistributedCache::<String, u32>::builder().node("a", node.clone());
        let untagged = untagged.namespace("rows").build(&rt).unwrap();

        for (cache, key, expected) in [
            (cache.remote(), "acme/ada", TAGGED_ABSENCE),
            (&untagged, "acme/bob", UNTAGGED_ABSENCE),
        ] {
            cache.insert_absent(&key.to_owned(), Duration::from_mins(1)).await.unwrap();
            let written = node.get(format!("rows:v1:{key}").as_bytes()).await.unwrap().unwrap();
            assert_eq!(form(&written), form(expected), "{key}");
        }
    });
}
