//! Connections to the wrong server are replaced without affecting other calls.

use std::assert_matches;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use futures_util::StreamExt;
use mtaio::cache::{CacheNode, Invalidation, LayeredCache, NodeError};
use mtaio::{Retryable, RuntimeExt};
use mtaio_redis::{Address, Connector, RedisNode};
use mtaio_runtime::Runtime;
use mtaio_sim::redis::Reply;
use mtaio_sim::{Cancel, Explore, Faults, Schedule, Sim};
use mtaio_test::ms;

use super::peer::{Mood, Peer};
use super::races::remote;

const READONLY: &str = "READONLY You can't write against a read only replica.";

/// Two servers, and a connector that points to the primary.
#[derive(Clone)]
struct Pair {
    peers: [Peer; 2],
    found: Arc<AtomicUsize>,
}

impl Pair {
    fn new(rt: &Sim) -> Self {
        Self { peers: [Peer::new(rt), Peer::new(rt)], found: Arc::default() }
    }

    fn node(&self, rt: &Sim) -> RedisNode {
        self.peers[0].builder().track("").build(rt, self.connector()).unwrap()
    }

    fn connector(&self) -> impl Connector + use<> {
        let Self { peers, found } = self.clone();
        async move |_: Address| peers[found.load(Ordering::Relaxed)].accept().await
    }

    /// Makes the second server the primary, with all data, and the first one its replica.
    fn fail_over(&self) {
        let [old, new] = &self.peers;
        old.copy_to(new);
        old.lock().refuses_writes = Some(READONLY);
        old.lock().is_replica = true;
    }

    /// Points the connector at the new primary.
    fn publish(&self) {
        self.found.store(1, Ordering::Relaxed);
    }

    fn connections(&self) -> [usize; 2] {
        self.peers.each_ref().map(|peer| peer.connections())
    }
}

const FAULTS: Faults = Faults::new().spurious_polls(0.1).late_timers(ms(3));

#[track_caller]
fn explore<F: Future<Output = ()>>(seeds: u64, scenario: impl Fn(Sim) -> F) {
    for explore in [
        Explore::new().seeds(0..seeds),
        Explore::new().seeds(0..seeds).schedule(Schedule::Pct(3)).faults(FAULTS),
    ] {
        Sim::explore(explore.max_polls(100_000), &scenario);
    }
}

fn is_read_only(error: &NodeError) -> bool {
    error.is_retryable() && error.to_string().contains("READONLY")
}

#[test]
fn writes_reach_the_new_primary_after_one_that_failed() {
    explore(100, |rt| async move {
        let pair = Pair::new(&rt);
        let node = pair.node(&rt);
        let mut told = node.invalidations(10).unwrap();
        node.insert(b"ada", b"36", None).await.unwrap();
        assert_eq!(
            told.next().await,
            Some(Invalidation::Lost),
            "a new subscription should start with `Lost`"
        );

        pair.fail_over();
        pair.publish();
        let error =
            node.insert(b"ada", b"37", None).await.expect_err("a replica should reject writes");
        assert!(is_read_only(&error) && error.retry_after().is_none(), "{error}");
        node.insert(b"ada", b"37", None).await.expect("the next call should succeed");
        assert_eq!(pair.peers[1].get(b"ada").as_deref(), Some(&b"37"[..]));
        assert_eq!(told.next().await, Some(Invalidation::Lost), "a failover should report `Lost`");
        assert_eq!((pair.connections(), node.stats().connections), ([1, 1], 2));
    });
}

/// Reads while writes fail, and calls that wait for the next connection.
#[test]
fn no_other_call_fails_when_a_connection_is_replaced() {
    let scenario = |rt: Sim| async move {
        let pair = Pair::new(&rt);
        let node = pair.node(&rt);
        node.insert(b"ada", b"36", None).await.unwrap();
        let read = |name, times: u32| {
            let node = node.clone();
            rt.spawn_named(name, async move {
                for _ in 0..times {
                    let got = node.get(b"ada").await.expect("a replica should serve reads");
                    assert_eq!(got.as_deref(), Some(&b"36"[..]), "got the reply to another call");
                }
            })
        };
        let readers = [read("reader", 8), read("reader", 8), read("worker", 4)];
        let writers = ["bob", "eve"].map(|name| {
            let (node, rt) = (node.clone(), rt.clone());
            rt.clone().spawn(async move {
                let mut refused = 0;
                for round in 0..4_u8 {
                    while let Err(error) = node.insert(name.as_bytes(), &[round], None).await {
                        assert!(is_read_only(&error), "{error}");
                        refused += 1;
                        rt.sleep(error.retry_after().unwrap_or_default()).await;
                    }
                }
                refused
            })
        });
        for _ in 0..rt.entropy() % 20 {
            rt.yield_now().await;
        }
        pair.fail_over();
        pair.publish();
        let mut refused = 0;
        for writer in writers {
            refused += writer.await.unwrap();
        }
        for reader in readers {
            let read = reader.await;
            assert!(!matches!(read, Err(error) if error.is_panicked()));
        }
        assert!(refused <= 2, "each writer should fail at most once: {refused}");
        let written = [b"bob", b"eve"].map(|key| pair.peers[1].get(key));
        assert!(refused == 0 || written == [Some(vec![3]), Some(vec![3])], "{written:?}");
    };
    explore(100, scenario);
    let cancel = Explore::new().seeds(0..20).cancel(Cancel::AtEveryAwait("worker"));
    Sim::explore(cancel.max_polls(100_000), scenario);
}

/// It gets no error that would reveal the failover.
#[test]
fn a_process_that_only_reads_follows_the_primary() {
    explore(10, |rt| async move {
        let pair = Pair::new(&rt);
        pair.peers.iter().for_each(|peer| peer.lock().is_old = true);
        let node = pair.node(&rt);
        node.insert(b"ada", b"36", None).await.unwrap();
        pair.fail_over();
        pair.peers[1].insert(b"ada", b"37");
        let read = async |time| {
            let end = rt.now() + time;
            let mut last = None;
            while rt.now() < end {
                last = node.get(b"ada").await.unwrap();
                rt.sleep(ms(100)).await;
            }
            last
        };
        // The connector points to the old server for a while.
        assert_eq!(read(Duration::from_secs(25)).await.as_deref(), Some(&b"36"[..]));
        assert!(node.stats().is_replica);
        pair.publish();
        assert_eq!(read(Duration::from_secs(11)).await.as_deref(), Some(&b"37"[..]));
        assert!(!node.stats().is_replica);
        // Once it has found the primary, it stops reconnecting.
        let connections = node.stats().connections;
        read(Duration::from_secs(25)).await;
        assert_eq!(node.stats().connections, connections);
    });
}

/// Such as the reader endpoint of a managed server.
#[test]
fn an_endpoint_of_replicas_keeps_its_connection() {
    explore(10, |rt| async move {
        let peer = Peer::new(&rt);
        peer.lock().is_old = true;
        peer.lock().is_replica = true;
        let node = peer.node();
        node.ping().await.unwrap();
        let begun = peer.line(0);
        rt.sleep(Duration::from_mins(1)).await;
        node.ping().await.unwrap();
        assert!(node.stats().is_replica);
        assert!(begun.upgrade().is_some(), "the connection should be kept");
    });
}

/// Invalidations may be missed between the old connection and the new one.
#[test]
fn a_near_cache_serves_nothing_from_before_the_failover() {
    explore(200, |rt| async move {
        let pair = Pair::new(&rt);
        let node = pair.node(&rt);
        let told = node.invalidations(10).unwrap();
        let near = LayeredCache::builder(&remote(&rt, &node)).invalidations(told);
        let near = near.build().unwrap();
        near.insert(&1, &36).await.unwrap();
        let reader = rt.spawn({
            let near = near.clone();
            async move {
                for _ in 0..8 {
                    near.get(&1).await.expect("a replica should serve reads");
                }
            }
        });
        pair.fail_over();
        pair.publish();
        let other = rt.spawn({
            let new = remote(&rt, &pair.peers[1].node());
            async move { new.insert(&1, &37).await }
        });
        while near.insert(&2, &1).await.is_err() {}
        other.await.unwrap().unwrap();
        for reader in [None, Some(reader)] {
            if let Some(reader) = reader {
                reader.await.unwrap();
            }
            node.ping().await.unwrap();
            assert_eq!(near.get(&1).await.unwrap(), Some(37));
        }
    });
}

#[test]
fn the_old_server_is_connected_to_once_per_backoff() {
    explore(5, |rt| async move {
        let pair = Pair::new(&rt);
        let node = pair.node(&rt);
        node.insert(b"ada", b"36", None).await.unwrap();
        pair.fail_over();
        // The connector points to the old server for a minute.
        let end = rt.now() + Duration::from_mins(1);
        let mut waits = Vec::new();
        while rt.now() < end {
            let error =
                node.insert(b"ada", b"37", None).await.expect_err("a replica should reject writes");
            assert!(is_read_only(&error), "{error}");
            waits.extend(error.retry_after());
            assert!(node.get(b"ada").await.unwrap().is_some());
            rt.sleep(ms(50)).await;
        }
        let [old, new] = pair.connections();
        // 25 to 50 ms, doubling to 2.5 to 5 s.
        assert!((15..=35).contains(&old) && new == 0, "{old}");
        assert!(waits.iter().all(|wait| *wait <= Duration::from_secs(5)), "{waits:?}");

        pair.publish();
        let began = rt.now();
        while let Err(error) = node.insert(b"ada", b"37", None).await {
            rt.sleep(error.retry_after().unwrap_or_default()).await;
        }
        assert!(rt.now() - began <= ms(5_100), "{:?}", rt.now() - began);

        // Much later, it is replaced immediately again.
        rt.sleep(Duration::from_secs(100)).await;
        pair.peers[1].lock().refuses_writes = Some(READONLY);
        let error =
            node.insert(b"ada", b"38", None).await.expect_err("a replica should reject writes");
        assert_eq!(error.retry_after(), None);
    });
}

#[test]
fn which_errors_replace_the_connection() {
    const AT_ONCE: [usize; 2] = [2, 3];
    const IF_THEY_LAST: [usize; 2] = [1, 2];
    const NEVER: [usize; 2] = [1, 1];

    for (answer, connections) in [
        ("READONLY You can't write against a read only replica.", AT_ONCE),
        (
            "MASTERDOWN Link with MASTER is down and replica-serve-stale-data is set to 'no'.",
            AT_ONCE,
        ),
        ("MOVED 866 127.0.0.1:7001", AT_ONCE),
        ("LOADING Redis is loading the dataset in memory", IF_THEY_LAST),
        ("NOREPLICAS Not enough good replicas to write.", IF_THEY_LAST),
        ("CLUSTERDOWN The cluster is down", IF_THEY_LAST),
        ("MISCONF Redis is configured to save RDB snapshots", NEVER),
        ("OOM command not allowed when used memory > 'maxmemory'.", NEVER),
        ("BUSY Redis is busy running a script.", NEVER),
        ("TRYAGAIN Multiple keys request during rehashing of slot", NEVER),
        ("UNBLOCKED force unblock from blocking operation", NEVER),
        ("NOPERM User app has no permissions to run the 'get' command", NEVER),
    ] {
        explore(5, |rt| async move {
            let peer = Peer::new(&rt);
            let node = peer.node();
            peer.lock().answers_all = Some(Reply::Error(answer.into()));
            for expected in connections {
                let error = node.get(b"ada").await.unwrap_err();
                assert!(error.to_string().contains(answer), "{error}");
                rt.sleep(Duration::from_secs(1)).await;
                assert_eq!(peer.connections(), expected, "{answer}");
            }
            peer.lock().answers_all = None;
            assert_eq!(node.get(b"ada").await.expect("the next call should succeed"), None);
        });
    }
}

/// A call that is queued while the connection is being replaced belongs to the next one.
#[test]
fn a_wrong_answer_to_a_call_that_waited_is_noticed() {
    explore(100, |rt| async move {
        let peer = Peer::new(&rt);
        let node = peer.node();
        let ask = || {
            let node = node.clone();
            rt.spawn(async move { node.get(b"ada").await })
        };
        node.ping().await.unwrap();
        peer.set_mood(Mood::Stuck);
        let under_way = [ask(), ask()];
        rt.sleep(ms(10)).await;
        peer.say(b"-READONLY it is a replica\r\n");
        rt.sleep(ms(10)).await;
        let waits = ask();
        rt.sleep(ms(10)).await;
        assert_eq!((node.stats().in_flight, peer.connections()), (2, 1));

        peer.lock().answers_all = Some(Reply::Integer(7));
        peer.say(b"_\r\n");
        rt.run_until_stalled().await;
        peer.set_mood(Mood::Well);
        let mut refused = 0;
        for call in under_way {
            match call.await.unwrap() {
                Ok(got) => assert_eq!(got, None),
                Err(error) => refused += u32::from(is_read_only(&error)),
            }
        }
        assert_eq!(refused, 1, "only one call should be rejected");
        let error = waits.await.unwrap().unwrap_err();
        assert_matches!(error, NodeError::Protocol { .. });
        peer.lock().answers_all = None;
        assert_eq!(node.get(b"ada").await.expect("the next call should succeed"), None);
        assert_eq!(peer.connections(), 3, "the second connection should be replaced");
    });
}
