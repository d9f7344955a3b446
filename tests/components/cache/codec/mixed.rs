//! Caches that share a node, a namespace and a schema version, but not the codec.

use std::time::Duration;

use mtaio::cache::{Codec, DistributedCache, Json, MemoryNode, Plain, Postcard};
use mtaio_runtime::Runtime;
use mtaio_test::on_every_runtime;

on_every_runtime!(seeds = 1; json_reads_no_other_codec_and_no_other_reads_json);

async fn json_reads_no_other_codec_and_no_other_reads_json<R: Runtime>(rt: R) {
    let node = MemoryNode::new(&rt, 1 << 20).expect("valid settings");
    let plain = over(&rt, &node, Plain);
    let (postcard, json) = (over(&rt, &node, Postcard), over(&rt, &node, Json));
    let key = "key".to_owned();

    for (writer, reader) in
        [(&plain, &json), (&postcard, &json), (&json, &plain), (&json, &postcard)]
    {
        // Without a check, the byte 49 would be the number 1 in JSON and 49 in `postcard`.
        for value in [1, 7, 49, 1_000] {
            writer.insert(&key, &value).await.expect("`insert` should succeed");
            assert_eq!(writer.get(&key).await.ok(), Some(Some(value)));
            let error = reader.get(&key).await.expect_err("decoding should fail").to_string();
            assert!(
                error.starts_with("can't decode a value") && error.contains("another codec"),
                "{error}"
            );
        }
        // An absent value needs no codec.
        writer
            .insert_absent(&key, Duration::from_secs(9))
            .await
            .expect("`insert_absent` should succeed");
        assert_eq!(reader.get(&key).await.ok(), Some(None));
        writer.remove(&key).await.expect("`remove` should succeed");
        assert_eq!(reader.get(&key).await.ok(), Some(None));
    }
}

type Cache = DistributedCache<String, u32>;

fn over<R: Runtime>(rt: &R, node: &MemoryNode, codec: impl Codec<u32>) -> Cache {
    let cache =
        DistributedCache::builder().namespace("mtaio").node("node", node.clone()).codec(codec);
    cache.build(rt).expect("valid settings")
}
