//! A server that is repeatedly killed, paused and partitioned under load.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use mtaio::RuntimeExt;
use mtaio::cache::CacheNode;
use mtaio::time::timeout;
use mtaio_redis::{Endpoint, RedisNode};
use mtaio_runtime::Runtime;
use mtaio_test::ms;
use mtaio_test::redis::{Network, Server};

use crate::common::hosts::{On, on_tokio, watched};
use crate::common::rounds;

#[test]
#[ignore = "needs redis-server"]
fn no_value_is_wrong_and_no_call_hangs() {
    watched("no_value_is_wrong_and_no_call_hangs", || on_tokio(trouble_under_load));
}

async fn trouble_under_load(on: On) {
    let mut server = Server::start();
    let network = Network::to(server.port(), ms(0));
    let builder = RedisNode::builder(Endpoint::new("127.0.0.1", network.port));
    let builder = builder.timeout(ms(60)).connect_timeout(ms(40));
    let node = on.build(builder);
    let is_over = Arc::new(AtomicBool::new(false));
    let tasks: Vec<_> = (0..64_u32)
        .map(|task| {
            let writing = write_and_read(on.rt.clone(), node.clone(), task, Arc::clone(&is_over));
            on.rt.spawn(writing)
        })
        .collect();

    for _ in 0..rounds(10) {
        server.restart();
        on.rt.sleep(ms(20)).await;
        server.pause();
        on.rt.sleep(ms(70)).await;
        server.resume();
        on.rt.sleep(ms(20)).await;
        network.is_cut.store(true, Ordering::Relaxed);
        on.rt.sleep(ms(70)).await;
        network.is_cut.store(false, Ordering::Relaxed);
        on.rt.sleep(ms(20)).await;
    }
    let answered = || node.stats().calls - node.stats().failed;
    while answered() < rounds(30_000) {
        on.rt.sleep(ms(5)).await;
    }
    is_over.store(true, Ordering::Relaxed);
    let mut failed = 0;
    for task in tasks {
        failed += task.await.expect("the task should finish");
    }
    println!("{failed} failed, {:?}", node.stats());
    assert_eq!(node.stats().in_flight, 0);
    on.until_reachable(&node).await;
    let is_alone = async || server.say("CLIENT LIST").lines().count() <= 2;
    on.until("a connection has leaked", is_alone).await;
}

/// Writes increasing numbers to its own key. Returns the number of failed calls.
async fn write_and_read<R: Runtime>(
    rt: R,
    node: RedisNode,
    task: u32,
    is_over: Arc<AtomicBool>,
) -> u64 {
    let key = format!("key-{task}");
    let (mut failed, mut number, mut confirmed) = (0, 0_u64, 0);
    while !is_over.load(Ordering::Relaxed) {
        number += 1;
        let value = format!("{task}:{number}");
        let writing = node.insert(key.as_bytes(), value.as_bytes(), None);
        // Some calls are dropped, at any point.
        let limit = ms(if number.is_multiple_of(5) { 0 } else { 10_000 });
        let written = timeout(&rt, limit, writing).await.unwrap_or_else(|late| Err(late.into()));
        if written.is_ok() {
            confirmed = number;
        }
        let read = node.get(key.as_bytes()).await;
        if let Ok(Some(value)) = &read {
            let value = String::from_utf8_lossy(value);
            let (of, held) = value.split_once(':').expect("expected a separator");
            let held: u64 = held.parse().expect("`parse` should succeed");
            assert_eq!(of, task.to_string(), "got the value of another key");
            assert!(
                (confirmed..=number).contains(&held),
                "read {held}, expected {confirmed} to {number}"
            );
        }
        for error in [written.err(), read.err()].into_iter().flatten() {
            assert!(limit.is_zero() || error.is_fault(), "{error}");
            failed += 1;
            rt.sleep(ms(3)).await;
        }
    }
    failed
}
