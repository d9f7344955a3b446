//! The node as a `CacheNode`.

use std::assert_matches;
use std::time::Duration;

use anyhow::Result;
use futures_util::future::try_join_all;
use mtaio::RuntimeExt;
use mtaio::cache::{CacheNode, MemoryNode, NodeError};
use mtaio_test::Rng;
use mtaio_test::caches::promises::{self, Client};

use super::{Driver, HOUR, Setup, on_both_drivers};
use crate::server::Server;

on_both_drivers!(
    calls_have_the_same_results_as_in_memory,
    concurrent_updates_are_atomic,
    shared_caches_keep_their_promises
);

async fn shared_caches_keep_their_promises(setup: &Setup<'_>) -> Result<()> {
    // With other data, `clear` takes several steps.
    setup.sql(
        "insert into mtaio.cache select sha256(int4send(n)), int4send(n), '', 9223372036854775807
         from generate_series(1, 3000) n",
    );
    let clients = [(); 2].map(|()| Client::new(setup.instance(), |_| None));
    promises::check(&setup.rt, clients, false).await;
    Ok(())
}

async fn calls_have_the_same_results_as_in_memory(setup: &Setup<'_>) -> Result<()> {
    let mut rng = Rng::new(1);
    // It doesn't compress, so it wouldn't fit into an index entry.
    let long: Vec<u8> = (0..10_000).map(|_| rng.index(256) as u8).collect();
    let texts: [&[u8]; 5] = [b"", b"a", b"a\0\xff", b"%'\\", &long];
    let ttls = [None, Some(Duration::ZERO), Some(HOUR), Some(Duration::MAX)];
    let (nodes, model) = (setup.instances(), MemoryNode::new(&setup.rt, 1 << 20)?);
    for step in 0..400 {
        let (node, key, value) = (&nodes[rng.index(3)], texts[rng.index(5)], texts[rng.index(5)]);
        let (expected, ttl) = (texts.get(rng.index(8)).copied(), ttls[rng.index(4)]);
        let call = rng.index(16);
        let run = async |node: &dyn CacheNode| {
            let result = match call {
                0 => node.clear(key).await.map(|()| true),
                1..3 => node.remove(key).await,
                3..7 => node.insert(key, value, ttl).await.map(|()| true),
                _ => node.insert_if(key, expected, value, ttl).await,
            };
            anyhow::Ok((result?, node.get(key).await?))
        };
        assert!(run(node).await? == run(&model).await?, "step {step}");
    }
    Ok(())
}

async fn concurrent_updates_are_atomic(setup: &Setup<'_>) -> Result<()> {
    let nodes = setup.instances();
    try_join_all(nodes.iter().cycle().take(9).map(async |node| {
        let mut increments = 0;
        while increments < 5 {
            let old = node.get(b"count").await?;
            let new = [old.as_ref().map_or(1, |old| old[0] + 1)];
            increments += u8::from(node.insert_if(b"count", old.as_deref(), &new, None).await?);
        }
        anyhow::Ok(())
    }))
    .await?;
    assert_eq!(nodes[0].get(b"count").await?, Some(vec![45]));
    Ok(())
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn an_expired_entry_counts_as_absent_and_is_deleted_later() -> Result<()> {
    let setup = Setup::new(Driver::DeadpoolOnTokio, Server::shared());
    let node = setup.instance();
    node.insert(b"key", b"old", Some(Duration::from_millis(1))).await?;
    setup.rt.sleep(Duration::from_millis(10)).await;
    assert_eq!(node.get(b"key").await?, None);
    assert!(!node.remove(b"key").await?);
    assert!(!node.insert_if(b"key", Some(b"old"), b"new", None).await?);
    assert!(node.insert_if(b"key", None, b"new", None).await?);

    setup.sql(
        "insert into mtaio.cache select int4send(n), '', '', 0 from generate_series(1, 100) n",
    );
    // The sweeps have passed that time, but a new node starts over.
    let node = setup.instance();
    for left in ["37", "1"] {
        for _ in 0..16 {
            node.insert(b"key", b"new", Some(HOUR)).await?;
        }
        assert_eq!(setup.sql("select count(*) from mtaio.cache"), left);
    }
    Ok(())
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn clearing_spans_several_calls_and_sizes_are_limited() -> Result<()> {
    let setup = Setup::new(Driver::DeadpoolOnTokio, Server::shared());
    let node = setup.instance();
    setup.sql(
        "insert into mtaio.cache select sha256(key), key, '', 9e18
        from generate_series(1, 2500) n, convert_to(n % 2 || ':' || n, 'utf8') key",
    );
    node.clear(b"1:").await?;
    assert_eq!(setup.sql("select count(*), max(get_byte(key, 0)) from mtaio.cache"), "1250|48");

    let error =
        node.insert(b"k", &vec![0; 8 << 20], None).await.expect_err("the size limit should apply");
    assert_matches!(error, NodeError::TooLarge { size: 8_388_609, limit: 8_388_608 });
    Ok(())
}
