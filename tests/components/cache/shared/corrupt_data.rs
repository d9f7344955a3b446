//! Foreign or corrupt data in a node yields an error that names the key, never another key's value.

use mtaio::cache::{
    CacheNode, Codec, CodecError, DistributedCache, DistributedError, EnvelopeError, MemoryNode,
    ReplicaFailure,
};
use mtaio_sim::{Explore, Sim};
use mtaio_test::first_seeds;

use crate::cache::shared::below;

type Cache = DistributedCache<String, String>;

fn cache(rt: &Sim, node: &MemoryNode, schema: u32) -> Cache {
    let cache =
        DistributedCache::builder().namespace("mtaio").node("ada", node.clone()).schema(schema);
    cache.build(rt).expect("valid settings")
}

/// Reads a key with damaged data, and returns the reason.
async fn damage(cache: &Cache, key: &str) -> EnvelopeError {
    let error = cache.get(&key.to_owned()).await.expect_err("decoding should fail");
    let DistributedError::Quorum(error) = &error else { panic!("{error}") };
    assert!(error.key().is_some_and(|name| name.ends_with(key)), "{error}");
    assert!(!error.to_string().contains("mtaio:"), "{error}");
    error.damage().cloned().unwrap_or_else(|| panic!("{error}"))
}

#[test]
fn any_flipped_byte_is_noticed() {
    Sim::explore(Explore::new().seeds(first_seeds(50)).run_twice(50), |rt| async move {
        let node = MemoryNode::new(&rt, 1 << 20).unwrap();
        let cache = cache(&rt, &node, 1);
        let value = "x".repeat(below(&rt, 100));
        cache.insert(&"some key".to_owned(), &value).await.unwrap();
        let key = b"mtaio:v1:some key";
        let whole = node.get(key).await.unwrap().unwrap();
        for _ in 0..200 {
            let mut bytes = whole.clone();
            match below(&rt, 4) {
                0 => bytes.truncate(below(&rt, bytes.len())),
                1 => bytes.push(below(&rt, 256) as u8),
                _ => {
                    for _ in 0..=below(&rt, 3) {
                        let at = below(&rt, bytes.len());
                        bytes[at] ^= 1 + below(&rt, 255) as u8;
                    }
                }
            }
            if bytes != whole {
                node.insert(key, &bytes, None).await.unwrap();
                damage(&cache, "some key").await;
            }
        }
        // Restored data can be read again.
        node.insert(key, &whole, None).await.unwrap();
        assert_eq!(cache.get(&"some key".to_owned()).await.ok(), Some(Some(value)));
    });
}

#[test]
fn data_of_another_schema_is_an_error() {
    Sim::run(0, |rt| async move {
        let node = MemoryNode::new(&rt, 1 << 20).unwrap();
        let (one, two) = (cache(&rt, &node, 1), cache(&rt, &node, 2));
        one.insert(&"key".into(), &"value".into()).await.unwrap();
        one.insert(&"other".into(), &"secret".into()).await.unwrap();
        let raw = async |key: &[u8]| node.get(key).await.ok().flatten().unwrap();
        let put = async |key: &[u8], value: &[u8]| {
            node.insert(key, value, None).await.unwrap();
        };

        // Another schema version has its own keys. Data copied to them is an error.
        assert_eq!(two.get(&"key".into()).await.ok(), Some(None));
        put(b"mtaio:v2:key", &raw(b"mtaio:v1:key").await).await;
        assert_eq!(damage(&two, "key").await, EnvelopeError::Schema { found: 1, expected: 2 });

        put(b"mtaio:v1:key", &raw(b"mtaio:v1:other").await).await;
        one.insert(&"yek".into(), &"secret".into()).await.unwrap();
        let found = "mtaio:v1:other".into();
        assert_eq!(damage(&one, "key").await, EnvelopeError::OtherKey { found });
        put(b"mtaio:v1:key", &raw(b"mtaio:v1:yek").await).await;
        let found = "mtaio:v1:yek".into();
        assert_eq!(damage(&one, "key").await, EnvelopeError::OtherKey { found });

        for foreign in [&b""[..], b"m", b"mt", b"{\"age\": 36}", &[0; 100]] {
            put(b"mtaio:v1:key", foreign).await;
            assert_eq!(damage(&one, "key").await, EnvelopeError::Foreign);
        }
        put(b"mtaio:v1:key", b"mt\x02 whatever comes then").await;
        assert_eq!(damage(&one, "key").await, EnvelopeError::Format { found: 2, known: 1 });
        put(b"mtaio:v1:key", b"mt\x01").await;
        assert_eq!(damage(&one, "key").await, EnvelopeError::Damaged);

        // A new write replaces it.
        one.insert(&"key".into(), &"new".into()).await.unwrap();
        assert_eq!(one.get(&"key".into()).await.ok(), Some(Some("new".into())));
        assert_eq!(one.stats().damaged, 9);
    });
}

#[test]
fn a_damaged_value_is_read_from_another_node() {
    Sim::run(0, |rt| async move {
        let nodes = [0; 3].map(|_| MemoryNode::new(&rt, 1 << 20).unwrap());
        let cache = Cache::builder()
            .namespace("mtaio")
            .node("ada", nodes[0].clone())
            .node("bob", nodes[1].clone())
            .node("eve", nodes[2].clone())
            .replication(3);
        let cache = cache.build(&rt).unwrap();
        let key = "key".to_owned();
        cache.insert(&key, &"value".into()).await.unwrap();
        cache.settled().await;
        let mut repaired = 0;
        for damaged in &nodes {
            damaged.insert(b"mtaio:v1:key", b"foreign", None).await.unwrap();
            assert_eq!(cache.get(&key).await.ok(), Some(Some("value".into())));
            cache.settled().await;
            let bytes = damaged.get(b"mtaio:v1:key").await.ok().flatten();
            repaired += usize::from(bytes.is_some_and(|bytes| bytes.starts_with(b"mt")));
            cache.insert(&key, &"value".into()).await.unwrap();
            cache.settled().await;
        }
        assert_eq!(repaired, 2, "the queried nodes should be repaired");
        for node in &nodes {
            node.insert(b"mtaio:v1:key", b"foreign", None).await.unwrap();
        }
        let error = cache.get(&key).await.unwrap_err();
        let DistributedError::Quorum(error) = error else { panic!("{error}") };
        let is_value = |reason: &ReplicaFailure| matches!(reason, ReplicaFailure::Value(_));
        assert!(error.failures().iter().all(|failure| is_value(failure.reason())), "{error}");
        assert_eq!(error.failures().len(), 2, "two failures should end the read: {error}");
    });
}

/// Fails to encode odd numbers, and to decode data that begins with a 7.
struct Picky;

impl Codec<u32> for Picky {
    fn encode(&self, value: &u32, bytes: &mut Vec<u8>) -> Result<(), CodecError> {
        if value % 2 == 1 {
            return Err("it is odd".into());
        }
        bytes.extend_from_slice(value.to_string().as_bytes());
        Ok(())
    }

    fn decode(&self, bytes: &[u8]) -> Result<u32, CodecError> {
        if bytes.starts_with(b"7") {
            return Err("it begins with a 7".into());
        }
        Ok(str::from_utf8(bytes)?.parse()?)
    }
}

/// Its error keeps the whole input, and prints it with `Debug`.
struct Lossless;

impl Codec<Vec<u8>> for Lossless {
    fn encode(&self, value: &Vec<u8>, bytes: &mut Vec<u8>) -> Result<(), CodecError> {
        bytes.extend_from_slice(value);
        Ok(())
    }

    fn decode(&self, bytes: &[u8]) -> Result<Vec<u8>, CodecError> {
        Ok(String::from_utf8(bytes.to_vec())?.into_bytes())
    }
}

#[test]
fn debug_shows_only_the_message_of_a_codecs_error() {
    const MESSAGE: &str = "invalid utf-8 sequence of 1 bytes from index 6";
    let value = b"secret\xff".to_vec();
    let error = Lossless.decode(&value).unwrap_err();
    assert_eq!(format!("{error:?}"), format!("CodecError({MESSAGE:?})"));

    Sim::run(0, |rt| async move {
        let node = MemoryNode::new(&rt, 1 << 20).unwrap();
        let cache = DistributedCache::<u32, Vec<u8>>::builder()
            .namespace("mtaio")
            .node("ada", node)
            .codec(Lossless);
        let cache = cache.build(&rt).unwrap();
        cache.insert(&1, &value).await.unwrap();
        let shown = format!("{:?}", cache.get(&1).await.unwrap_err());
        assert_eq!(shown, format!("Decode {{ source: {MESSAGE:?}, .. }}"));
    });
}

#[test]
fn codec_errors_identify_the_value() {
    Sim::run(0, |rt| async move {
        let node = MemoryNode::new(&rt, 1 << 20).unwrap();
        let cache = DistributedCache::<u32, u32>::builder()
            .namespace("mtaio")
            .node("ada", node)
            .codec(Picky);
        let cache = cache.build(&rt).unwrap();
        let error = cache.insert(&1, &3).await.unwrap_err();
        let message = "can't encode a key or its value: it is odd";
        assert_eq!(error.to_string(), message);
        cache.insert(&2, &70).await.unwrap();
        let error = cache.get(&2).await.unwrap_err();
        assert_eq!(error.to_string(), "can't decode a value: it begins with a 7");
        cache.insert(&2, &80).await.unwrap();
        assert_eq!(cache.get(&2).await.ok(), Some(Some(80)));
    });
}

#[test]
fn oversized_values_are_not_sent() {
    Sim::run(0, |rt| async move {
        let node = MemoryNode::new(&rt, 2_000).unwrap();
        let cache =
            Cache::builder().namespace("mtaio").node("ada", node.clone()).max_value_size(1_000);
        let cache = cache.build(&rt).unwrap();
        let key = "key".to_owned();
        let error =
            cache.insert(&key, &"x".repeat(1_001)).await.expect_err("the size limit should apply");
        let message = "a value is too large: 1001 bytes, expected 1000 or less";
        assert_eq!(error.to_string(), message);
        assert_eq!(node.stats().insertions, 0);
        cache.insert(&key, &"x".repeat(1_000)).await.unwrap();
        // The limit of the node itself.
        let large = "k".repeat(1_500);
        let error =
            cache.insert(&large, &"x".repeat(900)).await.expect_err("the size limit should apply");
        assert!(error.to_string().contains("expected 1936 or less"), "{error}");
        assert_eq!(cache.get(&key).await.ok(), Some(Some("x".repeat(1_000))));
    });
}
