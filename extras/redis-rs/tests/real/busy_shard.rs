//! One shard of a cluster replies with an error, while the others work.

use std::io::Write;

use mtaio::Retryable;
use mtaio::cache::CacheNode;
use mtaio_test::redis::Cluster;

use crate::common::hosts::{on_tokio, watched};
use crate::{connect_to, node_with};

/// With `redis` 1.8.1, that reply panics the connection's task, and all later calls fail.
#[test]
#[ignore = "needs redis-server"]
fn a_busy_shard_fails_get_many_but_not_the_connection() {
    watched("a_busy_shard_fails_get_many_but_not_the_connection", || {
        let cluster = Cluster::start(3);
        on_tokio(async |on| {
            // This node can't replace its connection.
            let node = node_with(&on, connect_to(&cluster).await).await;
            let keys: [&[u8]; 4] = [b"{b}1", b"{b}2", b"{c}1", b"{a}1"];
            for key in keys {
                node.insert(key, key, None).await.unwrap();
            }
            let values = keys.map(|key| Some(key.to_vec()));

            let busy = &cluster.0[0];
            assert_eq!(busy.say("DBSIZE"), ":2", "it should have the first two keys");
            assert_eq!(busy.say("CONFIG SET lua-time-limit 10"), "+OK");
            let mut script = busy.connect().unwrap();
            script.write_all(b"EVAL \"while true do end\" 0\r\n").unwrap();
            on.until("the script should run", async || busy.say("PING").starts_with("-BUSY")).await;

            // The shard is asked for two keys, and then for one.
            for keys in [&keys[..], &keys[1..]] {
                let error = node.get_many(keys).await.unwrap_err();
                assert!(mtaio::with_causes(&error).contains("BUSY"), "{error}");
                assert!(error.is_retryable(), "{error}");
            }
            assert_eq!(node.get_many(&keys[2..]).await.unwrap(), values[2..]);

            assert_eq!(busy.say("SCRIPT KILL"), "+OK");
            on.until("the script should end", async || busy.say("PING") == "+PONG").await;
            assert_eq!(node.get_many(&keys).await.unwrap(), values);
        });
    });
}
