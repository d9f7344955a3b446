//! Calls to a healthy server.

use std::assert_matches;
use std::time::Duration;

use mtaio::RuntimeExt;
use mtaio::cache::{CacheNode, DistributedCache, LayeredCache, NodeError, Postcard};
use mtaio_redis::{Endpoint, RedisNode};
use mtaio_test::caches::node_contract;
use mtaio_test::ms;
use mtaio_test::redis::{Network, Server};

use crate::common::ServerExt;
use crate::common::hosts::{On, on_tokio_and_smol, patient};

on_tokio_and_smol!(
    everything_works,
    entries_of_earlier_releases,
    times_to_live,
    databases_and_users,
    sizes,
    many_share_one_connection,
    many_keys_are_loaded_together,
    a_near_cache_follows_other_clients,
    near_values_leave_with_their_tag,
);

async fn everything_works(on: On) {
    let server = Server::start();
    let node = on.node(&server);
    node_contract::everything_works(&on.rt, &node).await;
    assert_eq!(server.say("DBSIZE"), ":0");

    server.say("LPUSH list 1");
    let refused = node.get(b"list").await.expect_err("a key of another type should be an error");
    assert_matches!(&refused, NodeError::Refused { reason } if reason.starts_with("WRONGTYPE"));
    assert_eq!(node.get(b"plain").await.expect("the next call should succeed"), None);
    assert_eq!(node.stats().connections, 1);
}

/// The bytes are from commit a1539f6.
async fn entries_of_earlier_releases(on: On) {
    let server = Server::start();
    let node = on.node(&server);
    for (key, value) in [
        (
            b"users:v3:7",
            &b"mt\x01\x00\x03\x00\x00\x00\x12\xfeV\xe4\x15\xc6\xf2\x18\x97g\xab)\xc1r\x936\x00\x00\x00\
               \x00\x00\x00\x00\x00\n\x00\x00\x00users:v3:7Adaa\xbb\x89\xad\xf5\xe0>\n"[..],
        ),
        // Removed.
        (
            b"users:v3:8",
            b"mt\x01\x02\x03\x00\x00\x00\xdb\xcaX\xe4\x15\xc6\xf2\x18\x97g\xab)\xc1r\x936\xdb\"\xa0\xdc#\
              \xc6\xf2\x18\n\x00\x00\x00users:v3:8\x86\r\xe5\x16\xf3\xd9\xd5\x10",
        ),
        // The origin has no value.
        (
            b"users:v3:9",
            b"mt\x01\x01\x03\x00\x00\x00/\xaeZ\xe4\x15\xc6\xf2\x18\x00\x00\x00\x00\x00\x00\x00\x00\x9a\xbf\
              \xa8\xefS:V@\n\x00\x00\x00users:v3:9<`\xb6\xb1\xba\xf9\xd9n",
        ),
        // Encoded with `Postcard`.
        (
            b"lists:v1:7",
            b"mt\x01\x00\x01\x00\x00\x00\x14A]\xe4\x15\xc6\xf2\x18\x91\x0f\xb1\xaa\xe3\x1fY$\x00\x00\x00\
              \x00\x00\x00\x00\x00\n\x00\x00\x00lists:v1:7\x02\x01\xac\x02\x8aC\xe8\x9a2:\xd4d",
        ),
    ] {
        node.insert(key, value, None).await.expect("`insert` should succeed");
    }
    let users = DistributedCache::<u32, String>::builder().namespace("users").schema(3);
    let users = users.node("cache-1", node.clone()).build(&on.rt).expect("valid settings");
    assert_eq!(users.get(&7).await.expect("`get` should succeed").as_deref(), Some("Ada"));
    assert_eq!(users.get(&8).await.expect("`get` should succeed"), None);
    let users = LayeredCache::builder(&users)
        .local_ttl(Duration::from_mins(1))
        .build()
        .expect("valid settings");
    let load = async || Err(std::io::Error::other("it is known that there is no value"));
    assert_eq!(users.get_or_load(&9, load).await.expect("the load should succeed"), None);

    let lists = DistributedCache::<u32, Vec<u32>>::builder().namespace("lists").codec(Postcard);
    let lists = lists.node("cache-1", node).build(&on.rt).expect("valid settings");
    assert_eq!(lists.get(&7).await.expect("`get` should succeed"), Some(vec![1, 300]));
}

async fn times_to_live(on: On) {
    let server = Server::start();
    let node = on.node(&server);
    let insert =
        async |ttl| node.insert(b"key", b"value", ttl).await.expect("`insert` should succeed");

    insert(Some(Duration::from_secs(100))).await;
    let left: u64 =
        server.say("PTTL key").trim_start_matches(':').parse().expect("expected a number");
    assert!((90_000..=100_000).contains(&left), "{left}");
    insert(None).await;
    assert_eq!(server.say("PTTL key"), ":-1");
    insert(Some(Duration::ZERO)).await;
    assert_eq!(server.say("EXISTS key"), ":0", "a TTL of zero should remove the old value");
    insert(Some(Duration::MAX)).await;
    assert_eq!(server.say("EXISTS key"), ":1");
}

async fn databases_and_users(on: On) {
    let server = Server::start();
    server.say("ACL SETUSER app on >s:cr/et ~app:* &* +@all");
    let url = format!("redis://app:s%3Acr%2Fet@127.0.0.1:{}/3", server.port());
    let endpoint = url.parse().expect("valid URL");
    let node = on.node_at(endpoint);
    node.insert(b"app:1", b"1", None).await.expect("`insert` should succeed");
    assert_eq!(server.say_all(&["SELECT 3", "GET app:1"])[1], "1");
    assert_eq!(server.say("EXISTS app:1"), ":0");
    let refused = node.get(b"other").await.expect_err("permission should be denied");
    assert_matches!(&refused, NodeError::Refused { reason } if reason.starts_with("NOPERM"));
    assert!(node.get(b"app:1").await.expect("the next call should succeed").is_some());

    // A password without a user belongs to the default user.
    let server = Server::start_with(&["--requirepass secret"]);
    let url = format!("redis://:secret@127.0.0.1:{}", server.port());
    let endpoint = url.parse().expect("valid URL");
    let node = on.node_at(endpoint);
    node.ping().await.expect("`ping` should succeed");
}

async fn sizes(on: On) {
    let server = Server::start();
    let node = |limit| {
        let builder = patient(server.endpoint()).max_size(limit);
        on.build(builder)
    };
    let (small, large) = (node(1_000), node(100_000));

    small.insert(b"key", &[1; 997], None).await.expect("a value at the limit should fit");
    let refused =
        small.insert(b"key", &[1; 998], None).await.expect_err("the size limit should apply");
    assert_matches!(refused, NodeError::TooLarge { size: 1_001, limit: 1_000 });
    assert_eq!(
        small.get(b"key").await.expect("`get` should succeed").map(|value| value.len()),
        Some(997)
    );

    // A value written by another client.
    large.insert(b"key", &[1; 50_000], None).await.expect("`insert` should succeed");
    let refused = small.get(b"key").await.expect_err("the size limit should apply");
    assert_matches!(refused, NodeError::TooLarge { size: 50_000, limit: 1_000 });
    let refused =
        small.get_many(&[b"other", b"key"]).await.expect_err("the size limit should apply");
    assert_matches!(refused, NodeError::TooLarge { .. });
    let (one, other) = ([b'1'; 700], [b'2'; 700]);
    small.insert(&one, b"1", None).await.expect("`insert` should succeed");
    let values = small.get_many(&[&one, &other, &one]).await.expect("`get_many` should succeed");
    assert_eq!(values, [Some(b"1".to_vec()), None, Some(b"1".to_vec())]);
    assert_eq!(small.get(b"other").await.expect("the next call should succeed"), None);
    assert_eq!(small.stats().connections, 1, "the connection should be reused");
}

async fn many_share_one_connection(on: On) {
    let server = Server::start();
    let builder = patient(server.endpoint()).max_in_flight(10);
    let node = on.build(builder);
    let tasks: Vec<_> = (0..64_u32)
        .map(|i| {
            let node = node.clone();
            on.rt.spawn(async move {
                let key = i.to_string();
                for round in 0..20_u32 {
                    // Some values are large.
                    let value = round.to_string().repeat(1 + 10_000 * usize::from(i % 7 == 0));
                    node.insert(key.as_bytes(), value.as_bytes(), None)
                        .await
                        .expect("`insert` should succeed");
                    let got = node.get(key.as_bytes()).await.expect("`get` should succeed");
                    assert!(
                        got.as_deref() == Some(value.as_bytes()),
                        "got the reply to another call"
                    );
                }
            })
        })
        .collect();
    for task in tasks {
        task.await.expect("the task should finish");
    }
    let stats = node.stats();
    assert_eq!((stats.connections, stats.calls, stats.failed), (1, 64 * 40, 0));
    assert!(stats.is_connected && stats.in_flight == 0);
}

async fn many_keys_are_loaded_together(on: On) {
    let server = Server::start();
    let network = Network::to(server.port(), ms(10));
    let node = on.build(patient(Endpoint::new("127.0.0.1", network.port)));
    node_contract::many_keys_are_loaded_together(&on.rt, node).await;
}

async fn a_near_cache_follows_other_clients(on: On) {
    let server = Server::start();
    let remote = |node: &RedisNode| {
        let builder =
            DistributedCache::<u64, u64>::builder().namespace("mtaio").node("redis", node.clone());
        builder.build(&on.rt).expect("valid settings")
    };
    let node = on.build(patient(server.endpoint()).track(""));
    let told = node.invalidations(100).expect("should subscribe");
    let near =
        LayeredCache::builder(&remote(&node)).invalidations(told).build().expect("valid settings");
    let other = remote(&on.node(&server));
    for value in 0..200 {
        other.insert(&1, &value).await.expect("`insert` should succeed");
        // All invalidations so far arrive before the reply.
        node.ping().await.expect("`ping` should succeed");
        for _ in 0..2 {
            assert_eq!(near.get(&1).await.expect("`get` should succeed"), Some(value));
        }
    }
    assert!(near.stats().local.hits >= 100, "{:?}", near.stats());
}

/// The server invalidates one key, however many values have the tag, and never scans.
async fn near_values_leave_with_their_tag(on: On) {
    let server = Server::start();
    let client = async || {
        let node = on.build(patient(server.endpoint()).track(""));
        node.ping().await.expect("`ping` should succeed");
        let told = node.invalidations(100).expect("should subscribe");
        let shared = node_contract::with_tags(&on.rt, node.clone());
        let near =
            LayeredCache::builder(&shared).invalidations(told).build().expect("valid settings");
        (node, near)
    };
    let ((_, one), (node, other)) = (client().await, client().await);
    let keys: Vec<u32> = (0..20).collect();
    let all: Vec<_> = keys.iter().copied().map(Some).collect();
    let load = async |keys: Vec<u32>| Ok::<_, ()>(keys.into_iter().map(|key| (key, key)));
    assert_eq!(one.get_or_load_many(&keys, load).await.ok(), Some(all.clone()));
    // All invalidations so far arrive before the reply.
    node.ping().await.expect("`ping` should succeed");
    for _ in 0..2 {
        assert_eq!(other.get_many(&keys).await.ok(), Some(all.clone()));
    }
    let before = other.stats();
    assert_eq!(before.local.hits, 20, "the near cache should serve the values");

    one.invalidate_tag("digit:7").await.expect("`invalidate_tag` should succeed");
    node.ping().await.expect("`ping` should succeed");
    let left: Vec<_> = keys.iter().map(|key| (key % 10 != 7).then_some(*key)).collect();
    for cache in [&other, &one] {
        assert_eq!(cache.get_many(&keys).await.ok(), Some(left.clone()));
    }
    assert_eq!(other.stats().invalidations, before.invalidations + 1);
    assert!(!server.say("INFO commandstats").contains("cmdstat_scan"));
}
