//! Compare and set with `insert_if`.

use std::assert_matches;
use std::time::Duration;

use mtaio::cache::{CacheNode, NodeError};
use mtaio_redis::RedisNode;
use mtaio_test::redis::Server;

use crate::common::ServerExt;
use crate::common::hosts::{On, on_tokio_and_smol, patient};

on_tokio_and_smol!(
    other_types_are_kept,
    times_to_live,
    sizes,
    clients_without_permission_for_scripts,
);

async fn held(node: &RedisNode) -> Option<Vec<u8>> {
    node.get(b"key").await.expect("`get` should succeed")
}

async fn other_types_are_kept(on: On) {
    let server = Server::start();
    let node = on.node(&server);
    server.say("LPUSH list 1");
    let refused = node
        .insert_if(b"list", Some(b"1"), b"2", None)
        .await
        .expect_err("a key of another type should be an error");
    assert_matches!(&refused, NodeError::Refused { reason } if reason.starts_with("WRONGTYPE"));
    assert!(!node.insert_if(b"list", None, b"2", None).await.expect("`insert_if` should succeed"));
    assert_eq!(server.say("LLEN list"), ":1", "the list should be unchanged");
    assert_eq!(node.stats().connections, 1);
}

async fn times_to_live(on: On) {
    let server = Server::start();
    let node = on.node(&server);
    let long = Some(Duration::from_secs(100));
    let left = || {
        server.say("PTTL key").trim_start_matches(':').parse::<i64>().expect("expected a number")
    };
    let put = async |expected: Option<&'static [u8]>, value: &'static [u8], ttl| {
        node.insert_if(b"key", expected, value, ttl).await.expect("`insert_if` should succeed")
    };

    assert!(put(None, b"1", long).await);
    assert!((90_000..=100_000).contains(&left()), "{}", left());
    assert!(!put(Some(b"2"), b"3", None).await && !put(None, b"3", None).await);
    assert!(
        (90_000..=100_000).contains(&left()),
        "a rejected write should keep the TTL: {}",
        left()
    );
    assert!(put(Some(b"1"), b"2", Some(Duration::from_secs(1_000))).await);
    assert!((990_000..=1_000_000).contains(&left()), "{}", left());
    assert!(put(Some(b"2"), b"3", None).await);
    assert_eq!(left(), -1, "the key should have no TTL");
    assert!(put(Some(b"3"), b"4", Some(Duration::MAX)).await);
    assert!(left() > 1_000_000_000_000);

    let none = Some(Duration::ZERO);
    assert!(!put(Some(b"3"), b"5", none).await && !put(None, b"5", none).await);
    assert_eq!(held(&node).await.as_deref(), Some(&b"4"[..]));
    assert!(put(Some(b"4"), b"5", none).await);
    assert_eq!(server.say("EXISTS key"), ":0", "a TTL of zero should remove the old value");
    assert!(put(None, b"5", none).await);
    assert_eq!(server.say("EXISTS key"), ":0");
}

async fn sizes(on: On) {
    let server = Server::start();
    let node = |limit| {
        let builder = patient(server.endpoint()).max_size(limit);
        on.build(builder)
    };
    let (small, large) = (node(1_000), node(100_000));
    let put = async |expected, value| small.insert_if(b"key", expected, value, None).await;

    let (fits, does_not) = ([1; 997], [1; 998]);
    for (expected, value) in
        [(None, &does_not[..]), (Some(&fits[..]), &does_not[..]), (Some(&does_not[..]), &fits[..])]
    {
        let refused = put(expected, value).await.expect_err("the size limit should apply");
        assert_matches!(refused, NodeError::TooLarge { size: 1_001, limit: 1_000 });
    }
    assert!(put(None, &fits).await.expect("a value at the limit should fit"));
    assert!(put(Some(&fits), &fits).await.expect("a value at the limit should fit"));
    large.insert(b"key", &[1; 50_000], None).await.expect("`insert` should succeed");
    assert!(!put(Some(&fits), b"1").await.expect("the stored value's size should not matter"));
    assert_eq!(small.stats().connections, 1);
}

async fn clients_without_permission_for_scripts(on: On) {
    let server = Server::start();
    server.say("ACL SETUSER plain on >pw ~app:* &* +@all -@scripting");
    server.say("ACL SETUSER reader on >pw ~app:* &* +@all -set");
    let node = |user| {
        let endpoint = server.endpoint().with_login(user, "pw");
        on.node_at(endpoint)
    };
    let (plain, reader) = (node("plain"), node("reader"));

    assert!(
        plain.insert_if(b"app:1", None, b"1", None).await.expect("the call should need no script")
    );
    for (node, key) in [(&plain, &b"app:1"[..]), (&reader, b"app:1"), (&reader, b"other")] {
        let error = node
            .insert_if(key, Some(b"1"), b"2", None)
            .await
            .expect_err("permission should be denied");
        println!("{error}");
        assert_matches!(&error, NodeError::Refused { .. });
        assert_eq!(node.stats().connections, 1);
    }
    let error = plain
        .insert_if(b"app:1", Some(b"1"), b"2", None)
        .await
        .expect_err("permission should be denied");
    let text = error.to_string();
    assert!(text.contains("NOPERM") && text.contains("eval"), "{text}");
    let got = plain.get(b"app:1").await.expect("the next call should succeed");
    assert_eq!(got.as_deref(), Some(&b"1"[..]), "the value should be unchanged");
}
