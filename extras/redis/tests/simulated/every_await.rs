//! Calls that are dropped at every await: no other call gets their replies.

use mtaio::RuntimeExt;
use mtaio::cache::CacheNode;
use mtaio_redis::RedisNode;
use mtaio_sim::{Cancel, Explore, Faults, Schedule, Sim};
use mtaio_test::ms;

use super::peer::Peer;

const FAULTS: Faults = Faults::new().spurious_polls(0.1).late_timers(ms(3));

#[track_caller]
fn survives<F: Future<Output = ()>>(scenario: impl Fn(Sim) -> F) {
    let limited = || Explore::new().max_polls(50_000);
    let cancel = Cancel::AtEveryAwait("worker");
    for explore in [
        limited().seeds(0..50),
        limited().seeds(0..50).schedule(Schedule::Pct(3)).faults(FAULTS),
        limited().seeds(0..50).faults(FAULTS).rescue_before_time(),
        limited().seeds(0..5).cancel(cancel),
        limited().seeds(0..5).schedule(Schedule::Pct(2)).cancel(cancel).faults(FAULTS),
        limited().seeds(0..2).schedule(Schedule::Lifo).cancel(cancel).rescue_before_time(),
    ] {
        Sim::explore(explore, &scenario);
    }
}

/// Writes and reads its own key repeatedly, and checks the values.
async fn own_values(node: RedisNode, name: &'static str, rounds: u32) {
    for round in 0..rounds {
        let value = format!("{name}-{round}");
        node.insert(name.as_bytes(), value.as_bytes(), None).await.unwrap();
        let got = node.get(name.as_bytes()).await.unwrap();
        assert_eq!(got.as_deref(), Some(value.as_bytes()), "got the reply to another call");
        assert!(node.remove(name.as_bytes()).await.unwrap());
        assert!(!node.remove(name.as_bytes()).await.unwrap());
    }
}

#[test]
fn no_call_gets_the_reply_of_a_dropped_one() {
    survives(|rt| async move {
        let peer = Peer::new(&rt);
        // The in-flight limit is low, so some calls are dropped while waiting for a permit.
        let node = peer.build(peer.builder().max_in_flight(2));
        let worker = rt.spawn_named("worker", own_values(node.clone(), "worker", 2));
        let others = ["ada", "bob"].map(|name| rt.spawn(own_values(node.clone(), name, 2)));
        drop(worker.await);
        for other in others {
            other.await.expect("other calls should be unaffected");
        }
        assert_eq!(node.get(b"ada").await.unwrap(), None);
        let stats = node.stats();
        assert_eq!((stats.in_flight, stats.connections), (0, 1), "all calls should have finished");
    });
}

/// Increments a counter `times` times, with compare and set.
async fn count_up(node: RedisNode, times: u32) {
    let mut counted = 0;
    while counted < times {
        let held = node.get(b"counter").await.unwrap();
        let next = [held.as_deref().map_or(0, |held| held[0]) + 1];
        let put = node.insert_if(b"counter", held.as_deref(), &next, None);
        counted += u32::from(put.await.unwrap());
    }
}

#[test]
fn compare_and_set_loses_no_increment() {
    survives(|rt| async move {
        let peer = Peer::new(&rt);
        let node = || peer.node();
        let (ours, theirs) = (node(), node());
        let worker = rt.spawn_named("worker", count_up(ours.clone(), 2));
        let others = [&ours, &theirs].map(|node| rt.spawn(count_up(node.clone(), 3)));
        let by_worker = match worker.await {
            Ok(()) => 2..=2,
            Err(_) => 0..=2,
        };
        for other in others {
            other.await.expect("other calls should be unaffected");
        }
        ours.ping().await.unwrap();
        let counted = ours.get(b"counter").await.unwrap().unwrap();
        assert!(
            by_worker.contains(&(counted[0] - 6)),
            "counted {counted:?}, including 6 by other tasks"
        );
    });
}

#[test]
fn the_call_that_opened_the_connection_may_be_dropped() {
    survives(|rt| async move {
        let peer = Peer::new(&rt);
        let node = peer.node();
        let worker = rt.spawn_named("worker", {
            let node = node.clone();
            async move { node.ping().await.unwrap() }
        });
        rt.yield_now().await;
        own_values(node.clone(), "ada", 1).await;
        drop(worker.await);
        assert_eq!(node.stats().connections, 1);
    });
}

#[test]
fn the_reply_of_a_timed_out_call_is_discarded() {
    survives(|rt| async move {
        let peer = Peer::new(&rt);
        let node = peer.node();
        node.insert(b"ada", b"36", None).await.unwrap();
        let worker = rt.spawn_named("worker", {
            let (node, rt) = (node.clone(), rt.clone());
            async move {
                for impatience in 0..4 {
                    let get = node.get(b"ada");
                    drop(mtaio::time::timeout(&rt, ms(impatience), get).await);
                    assert_eq!(node.get(b"bob").await.unwrap(), None);
                }
            }
        });
        for _ in 0..4 {
            assert_eq!(node.get(b"eve").await.unwrap(), None);
        }
        drop(worker.await);
        assert!(node.get(b"ada").await.unwrap().is_some());
    });
}
