//! A scenario that every cache node has to pass on every server.

use std::collections::HashSet;
use std::time::Duration;

use futures_util::future::try_join_all;
use mtaio::cache::{CacheNode, DistributedCache, LayeredCache};
use mtaio_runtime::{Runtime, RuntimeExt};

use crate::ms;

/// Exercises every call, and leaves the node empty.
pub async fn everything_works<R: Runtime>(rt: &R, node: &impl CacheNode) {
    node.ping().await.expect("`ping` should succeed");
    values_of_all_kinds(node).await;
    values_expire(rt, node).await;
    many_at_once(node).await;
    only_what_is_expected_is_replaced(node).await;
    bytes_are_compared_as_they_are(node).await;
    a_prefix_is_cleared_and_nothing_else(node).await;
}

pub async fn values_of_all_kinds(node: &impl CacheNode) {
    let large: Vec<u8> = (0..3_000_000_u32).map(|i| (i * 7) as u8).collect();
    for (key, value) in [
        (&b""[..], &b""[..]),
        (b"plain", b"value"),
        (b"\r\n$3\r\n\0\xff", b"\r\n+OK\r\n-ERR\r\n"),
        (b"large", &large),
    ] {
        assert_eq!(node.get(key).await.expect("`get` should succeed"), None);
        assert!(!node.remove(key).await.expect("`remove` should succeed"));
        node.insert(key, value, None).await.expect("`insert` should succeed");
        assert_eq!(node.get(key).await.expect("`get` should succeed").as_deref(), Some(value));
        node.insert(key, b"other", None).await.expect("`insert` should succeed");
        assert_eq!(
            node.get(key).await.expect("`get` should succeed").as_deref(),
            Some(&b"other"[..])
        );
        assert!(node.remove(key).await.expect("`remove` should succeed"));
    }
}

pub async fn values_expire<R: Runtime>(rt: &R, node: &impl CacheNode) {
    node.insert(b"key", b"value", Some(ms(40))).await.expect("`insert` should succeed");
    rt.sleep(ms(80)).await;
    assert_eq!(node.get(b"key").await.expect("`get` should succeed"), None);
    node.insert(b"key", b"value", Some(ms(100_000))).await.expect("`insert` should succeed");
    assert!(node.get(b"key").await.expect("`get` should succeed").is_some());
    node.insert(b"key", b"value", Some(ms(0))).await.expect("`insert` should succeed");
    assert_eq!(
        node.get(b"key").await.expect("`get` should succeed"),
        None,
        "the old value should be gone too"
    );
}

pub async fn many_at_once(node: &impl CacheNode) {
    assert!(node.get_many(&[]).await.expect("`get_many` should succeed").is_empty());

    let keys: Vec<Vec<u8>> = (0..1_300_u32).map(|i| format!("key-{i}").into_bytes()).collect();
    let inserts = keys.iter().step_by(2).map(|key| node.insert(key, key, None));
    try_join_all(inserts).await.expect("the inserts should succeed");
    let asked: Vec<&[u8]> = keys.iter().map(Vec::as_slice).collect();
    let values = node.get_many(&asked).await.expect("`get_many` should succeed");
    assert_eq!(values.len(), keys.len());
    for (i, (key, value)) in keys.iter().zip(values).enumerate() {
        assert_eq!(value.as_ref(), (i % 2 == 0).then_some(key));
    }
}

pub async fn a_prefix_is_cleared_and_nothing_else(node: &impl CacheNode) {
    let odd = b"a*[x-z]?\\^:";
    let cleared: HashSet<Vec<u8>> =
        (0..1_500_u32).map(|i| [odd, i.to_string().as_bytes()].concat()).collect();
    let kept: [&[u8]; 5] = [b"aZ[x-z]?\\^:1", b"a*y?\\^:1", b"a*[x-z]Q\\^:1", b"a*[x-z]?^:1", b"b"];
    let keys = cleared.iter().map(Vec::as_slice).chain(kept);
    let inserts = keys.map(|key| node.insert(key, b"1", None));
    try_join_all(inserts).await.expect("the inserts should succeed");
    let cleared: Vec<&[u8]> = cleared.iter().map(Vec::as_slice).collect();

    node.clear(odd).await.expect("`clear` should succeed");
    let values = node.get_many(&cleared).await.expect("`get_many` should succeed");
    assert!(values.iter().all(Option::is_none));
    for key in kept {
        assert!(node.get(key).await.expect("`get` should succeed").is_some());
    }
    node.clear(b"").await.expect("`clear` should succeed");
    for key in kept {
        assert_eq!(node.get(key).await.expect("`get` should succeed"), None);
    }
}

pub async fn only_what_is_expected_is_replaced(node: &impl CacheNode) {
    let held = async || node.get(b"key").await.expect("`get` should succeed");
    let put = async |expected: Option<&'static [u8]>, value: &'static [u8]| {
        node.insert_if(b"key", expected, value, None).await.expect("`insert_if` should succeed")
    };

    assert!(!put(Some(b"one"), b"two").await, "a missing key should not match a value");
    assert!(!put(Some(b""), b"two").await, "a missing key should not match the empty value");
    assert_eq!(held().await, None);
    assert!(put(None, b"one").await);
    assert!(!put(None, b"two").await, "an existing key should not match `None`");
    assert!(!put(Some(b"on"), b"two").await);
    assert!(!put(Some(b"one "), b"two").await);
    assert_eq!(held().await.as_deref(), Some(&b"one"[..]));
    assert!(put(Some(b"one"), b"").await);
    assert!(!put(None, b"two").await, "the empty value should not match `None`");
    assert!(put(Some(b""), b"two").await);
    assert_eq!(held().await.as_deref(), Some(&b"two"[..]));
    assert!(node.remove(b"key").await.expect("`remove` should succeed"));
}

pub async fn bytes_are_compared_as_they_are(node: &impl CacheNode) {
    let all: Vec<u8> = (0..=255).collect();
    let values: [&[u8]; 9] =
        [b"\0", b"\0\0", b"a\0b", b"a\0c", b"\n", b"\r\n", b"\r\n$3\r\n\0\xff", b"10", &all];
    // "10" and "1e1" are equal as numbers, but not as values.
    let others: [&[u8]; 9] =
        [b"\0\0", b"\0", b"a\0", b"a\0b", b"\r\n", b"\n", b"\r\n$3\r\n\0\xfe", b"1e1", &all[..255]];
    for (value, other) in values.into_iter().zip(others) {
        for key in [value, b"key"] {
            node.remove(key).await.expect("`remove` should succeed");
            let put = async |expected, value| {
                node.insert_if(key, expected, value, None)
                    .await
                    .expect("`insert_if` should succeed")
            };
            assert!(put(None, value).await);
            assert!(!put(Some(other), b"lost").await, "{}", value.escape_ascii());
            assert_eq!(node.get(key).await.expect("`get` should succeed").as_deref(), Some(value));
            assert!(put(Some(value), other).await, "{}", value.escape_ascii());
            assert_eq!(node.get(key).await.expect("`get` should succeed").as_deref(), Some(other));
        }
    }
}

/// A cache that tags each value with its last digit.
pub fn with_tags(rt: &impl Runtime, node: impl CacheNode) -> DistributedCache<u32, u32> {
    let shared = DistributedCache::<u32, u32>::builder().node("redis", node).namespace("tags");
    let shared = shared.tags_of(|_, value| [format!("digit:{}", value % 10)]);
    shared.build(rt).expect("valid settings")
}

/// One client's invalidation also applies to the other.
pub async fn values_leave_with_their_tag<N: CacheNode>(rt: &impl Runtime, nodes: [N; 2]) {
    let [one, other] = nodes.map(|node| with_tags(rt, node));
    let values: Vec<u32> = (0..20).collect();
    one.insert_many(values.iter().zip(&values)).await.expect("the inserts should succeed");
    one.invalidate_tag("digit:7").await.expect("`invalidate_tag` should succeed");
    let left: Vec<_> = values.iter().map(|value| (value % 10 != 7).then_some(*value)).collect();
    for cache in [&other, &one] {
        assert_eq!(cache.get_many(&values).await.expect("`get_many` should succeed"), left);
    }
    // Both see a new value with the same tag.
    other.insert(&7, &27).await.expect("`insert` should succeed");
    assert_eq!(one.get(&7).await.expect("`get` should succeed"), Some(27));
    one.clear().await.expect("`clear` should succeed");
}

/// A near cache reads 100 keys in one round trip, and writes them in another. The one-way latency to
/// `node` is 10 ms.
pub async fn many_keys_are_loaded_together<R: Runtime>(rt: &R, node: impl CacheNode) {
    node.ping().await.expect("`ping` should succeed");
    let shared = DistributedCache::<u32, u32>::builder().node("redis", node).namespace("many");
    let shared = shared.node_timeout(ms(60_000)).build(rt).expect("valid settings");
    let cache = LayeredCache::builder(&shared)
        .local_ttl(Duration::from_mins(1))
        .build()
        .expect("valid settings");
    let load = async |keys: Vec<u32>| Ok::<_, ()>(keys.into_iter().map(|key| (key, 2 * key)));

    // One round trip per key would always take two seconds. A busy machine delays only some rounds.
    for round in 0..10 {
        let keys: Vec<u32> = (100 * round..100 * (round + 1)).collect();
        let expected: Vec<_> = keys.iter().map(|key| Some(2 * key)).collect();
        let began = rt.now();
        assert_eq!(cache.get_or_load_many(&keys, load).await.ok(), Some(expected.clone()));
        let took = rt.now() - began;
        assert!(took > ms(30), "{took:?}");

        let stored = async || shared.get_many(&keys).await.expect("`get_many` should succeed");
        assert_eq!(stored().await, expected);
        shared.remove_many(&keys).await.expect("`remove_many` should succeed");
        assert_eq!(stored().await, vec![None; 100]);
        if took < ms(1_000) {
            return;
        }
    }
    panic!("every round took a second or more");
}
