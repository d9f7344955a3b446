//! Values near the server's size limits, and replies that are too large in total.

use std::assert_matches;

use mtaio::RuntimeExt;
use mtaio::cache::{CacheNode, NodeError};
use mtaio_test::redis::Server;

use crate::common::ServerExt;
use crate::common::hosts::{On, on_tokio_and_smol, patient};

on_tokio_and_smol!(
    an_oversized_value_does_not_close_the_connection,
    a_new_connection_may_have_another_limit,
    large_values_are_stored_without_permission_to_read_the_limit,
    many_large_values_come_in_several_replies,
);

const MIB: usize = 1 << 20;

async fn an_oversized_value_does_not_close_the_connection(on: On) {
    // The server buffers the value together with its line terminator.
    for (setting, limit) in
        [("--proto-max-bulk-len 2mb", 2 * MIB), ("--client-query-buffer-limit 2mb", 2 * MIB - 2)]
    {
        let server = Server::start_with(&[setting]);
        let builder = patient(server.endpoint());
        let node = on.build(builder);
        let others = [(); 4].map(|()| {
            let node = node.clone();
            on.rt.spawn(async move {
                for _ in 0..300 {
                    node.ping().await.expect("other calls should be unaffected");
                }
            })
        });
        for size in [limit + 1, 3 * MIB] {
            let refused = node
                .insert(b"key", &vec![1; size], None)
                .await
                .expect_err("the size limit should apply");
            assert_matches!(refused, NodeError::TooLarge { size: s, limit: l } if (s, l) == (size, limit));
            let change = node.insert_if(b"key", Some(b"1"), &vec![1; size], None).await;
            assert_matches!(change, Err(NodeError::TooLarge { .. }));
        }
        node.insert(b"key", &vec![1; limit], None).await.expect("a value at the limit should fit");
        assert_eq!(
            node.get(b"key").await.expect("`get` should succeed").map(|value| value.len()),
            Some(limit)
        );
        for other in others {
            other.await.expect("other calls should be unaffected");
        }
        assert_eq!(node.stats().connections, 1, "{setting}");
    }
}

async fn a_new_connection_may_have_another_limit(on: On) {
    let server = Server::start();
    let builder = patient(server.endpoint());
    let node = on.build(builder);
    node.insert(b"key", &vec![1; 3 * MIB], None).await.expect("`insert` should succeed");
    server.say("CONFIG SET proto-max-bulk-len 2mb");
    server.say("CLIENT KILL TYPE normal SKIPME yes");
    on.until_reachable(&node).await;
    let refused = node
        .insert(b"key", &vec![1; 3 * MIB], None)
        .await
        .expect_err("the size limit should apply");
    assert_matches!(refused, NodeError::TooLarge { limit, .. } if limit == 2 * MIB);
}

async fn large_values_are_stored_without_permission_to_read_the_limit(on: On) {
    let server = Server::start();
    server.say("ACL SETUSER app on >pw ~* &* +@all -config");
    let endpoint = server.endpoint().with_login("app", "pw");
    let builder = patient(endpoint);
    let node = on.build(builder);
    for _ in 0..3 {
        node.insert(b"key", &vec![1; 3 * MIB], None).await.expect("`insert` should succeed");
    }
    assert_eq!(
        (node.stats().connections, node.stats().calls),
        (1, 4),
        "the limit should be queried once"
    );
}

async fn many_large_values_come_in_several_replies(on: On) {
    let server = Server::start();
    let builder = patient(server.endpoint());
    let node = on.build(builder);
    let keys: Vec<Vec<u8>> = (0..24).map(|i| vec![i]).collect();
    for key in &keys {
        node.insert(key, &key.repeat(4 * MIB), None).await.expect("`insert` should succeed");
    }
    let asked: Vec<&[u8]> = keys.iter().map(Vec::as_slice).collect();
    let before = node.stats().calls;
    let values = node.get_many(&asked).await.expect("`get_many` should succeed");
    assert!(
        values.len() == 24
            && values.iter().zip(&keys).all(|(value, key)| {
                value.as_ref().is_some_and(|value| value.len() == 4 * MIB && value.ends_with(key))
            })
    );
    // Split into replies of 64 MiB.
    assert_eq!((node.stats().calls - before, node.stats().connections), (2, 1));
}
