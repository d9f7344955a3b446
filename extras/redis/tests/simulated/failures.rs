//! Failures of a scripted server, in virtual time.

use std::assert_matches;
use std::future::poll_fn;
use std::io;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use futures_util::{FutureExt, StreamExt};
use mtaio::cache::{CacheNode, Invalidation, NodeError};
use mtaio::time::Deadline;
use mtaio::{Retryable, RuntimeExt};
use mtaio_redis::{Address, ConnectionError, Endpoint, RedisNode};
use mtaio_runtime::Runtime;
use mtaio_sim::{Explore, Faults, Sim};
use mtaio_test::ms;

use super::peer::{Mood, Peer};

#[track_caller]
fn explore<F: Future<Output = ()>>(scenario: impl Fn(Sim) -> F) {
    let faults = Faults::new().spurious_polls(0.1);
    Sim::explore(Explore::new().seeds(0..50).faults(faults).max_polls(50_000), &scenario);
    Sim::explore(Explore::new().seeds(0..50).max_polls(50_000), &scenario);
}

/// A server, and a node that is connected to it.
async fn connected(rt: &Sim) -> (Peer, RedisNode) {
    let peer = Peer::new(rt);
    let node = peer.build(peer.builder().timeout(ms(300)).connect_timeout(ms(200)));
    node.ping().await.unwrap();
    (peer, node)
}

/// The connection error that caused the error of a call.
fn connection_error(error: NodeError) -> ConnectionError {
    match error {
        NodeError::Unavailable { source, .. } => *source.downcast().unwrap(),
        other => panic!("{other}"),
    }
}

#[test]
fn the_alternate_format_of_a_connection_error_adds_its_cause() {
    let address = || "redis:6379".to_owned();
    let source = || Arc::new(io::Error::other("no route"));
    let errors = [
        (ConnectionError::Connect { address: address(), source: source() }, ": no route"),
        (ConnectionError::Login { address: address(), source: source() }, ": no route"),
        (ConnectionError::Broken(source()), ""),
        (ConnectionError::Silent { limit: ms(300) }, ""),
    ];
    for (error, added) in errors {
        assert_eq!(format!("{error:#}"), format!("{error}{added}"));
    }
}

#[test]
fn a_server_that_is_stuck() {
    explore(|rt| async move {
        let peer = Peer::new(&rt);
        let node = peer.build(peer.builder().timeout(ms(300)).connect_timeout(ms(100)));

        // Stuck from the start.
        peer.set_mood(Mood::Stuck);
        let began = rt.now();
        let slow = connection_error(node.ping().await.unwrap_err());
        assert_matches!(slow, ConnectionError::Slow { limit, .. } if limit == ms(100));
        assert_eq!(rt.now() - began, ms(100));
        peer.set_mood(Mood::Well);
        node.ping().await.expect("the next call should succeed");

        // Stuck later.
        peer.set_mood(Mood::Stuck);
        let began = rt.now();
        let others: Vec<_> = (0..3_u32)
            .map(|_| {
                let node = node.clone();
                rt.spawn(async move { node.get(b"ada").await })
            })
            .collect();
        for other in others {
            let error = other.await.unwrap().unwrap_err();
            assert!(error.is_fault() && error.is_retryable(), "{error}");
        }
        assert_eq!(rt.now() - began, ms(300));
        peer.set_mood(Mood::Well);
        node.ping().await.expect("the node should reconnect");
        assert_eq!(peer.connections(), 3);
    });
}

#[test]
fn a_stuck_server_is_detected_also_by_short_calls() {
    explore(|rt| async move {
        let (peer, node) = connected(&rt).await;
        peer.set_mood(Mood::Stuck);
        for _ in 0..10 {
            let impatient = mtaio::time::timeout(&rt, ms(30), node.ping());
            assert!(!matches!(impatient.await, Ok(Ok(()))));
        }
        // The first call has timed out by now.
        rt.sleep(ms(20)).await;
        peer.set_mood(Mood::Well);
        node.ping().await.expect("the node should reconnect");
        assert_eq!(peer.connections(), 2);
    });
}

/// Data keeps arriving long after the caller has timed out.
#[test]
fn a_reply_that_never_ends() {
    explore(|rt| async move {
        let (peer, node) = connected(&rt).await;
        peer.set_mood(Mood::Stuck);
        assert!(mtaio::time::timeout(&rt, ms(30), node.get(b"ada")).await.is_err());
        peer.say(b"$1000000\r\n");
        for _ in 0..20 {
            rt.sleep(ms(20)).await;
            peer.say(b"x");
        }
        peer.set_mood(Mood::Well);
        node.ping().await.expect("the node should reconnect");
        assert_eq!(peer.connections(), 2);
    });
}

#[test]
fn a_deadline_of_the_caller_closes_no_connection() {
    explore(|rt| async move {
        let (peer, node) = connected(&rt).await;
        peer.set_mood(Mood::Stuck);
        let late = Deadline::after(&rt, ms(50)).run(&rt, node.ping()).await;
        match late {
            Ok(Err(error)) => assert!(!error.is_fault() && !error.is_retryable(), "{error}"),
            Ok(Ok(())) => panic!("the call should fail without a reply"),
            Err(elapsed) => assert_eq!(elapsed.limit(), ms(50)),
        }
        peer.set_mood(Mood::Well);
        node.ping().await.unwrap();
        assert_eq!(peer.connections(), 1, "the connection should stay open");
    });
}

#[test]
fn a_lost_command_is_not_executed_after_later_ones() {
    explore(|rt| async move {
        let (peer, node) = connected(&rt).await;
        peer.set_mood(Mood::Stuck);
        let failed = node.insert(b"ada", b"old", None).await;
        assert!(failed.is_err(), "a lost command should fail");
        // The server resumes no earlier than during the next handshake.
        let later = rt.spawn({
            let node = node.clone();
            async move { node.insert(b"ada", b"new", None).await }
        });
        rt.sleep(ms(rt.entropy() % 100)).await;
        peer.set_mood(Mood::Well);
        later.await.unwrap().expect("the node should reconnect");
        rt.sleep(Duration::from_secs(1)).await;
        assert_eq!(peer.get(b"ada").as_deref(), Some(&b"new"[..]));
    });
}

#[test]
fn a_server_with_another_protocol() {
    explore(|rt| async move {
        let peer = Peer::new(&rt);
        let node = peer.node();
        for _ in 0..2 {
            peer.set_mood(Mood::Senseless);
            let error = node.ping().await.unwrap_err();
            assert_matches!(&error, NodeError::Protocol { reason } if reason.contains("begins with \"H"));
            peer.set_mood(Mood::Well);
            node.ping().await.expect("the next call should succeed");
        }
    });
}

#[test]
fn replies_of_the_wrong_type() {
    for (said, told) in [
        (&b"+PONG\r\n"[..], "nobody asked"),
        (b"$99999999999999999999\r\n", "$9999"),
        (b"*1000000000\r\n", "*1000"),
        (b":1x\r\n", ":1x"),
        (b"$2\r\nabc\r\n", "more came"),
        (b"\r\n", "\\r\\n"),
        (b">2\r\n$10\r\ninvalidate\r\n:1\r\n", "invalidation"),
    ] {
        explore(|rt| async move {
            let (peer, node) = connected(&rt).await;
            peer.say(said);
            // It fails a call that is in flight, but it may also arrive between two calls.
            for _ in 0..10 {
                rt.yield_now().await;
            }
            let result = node.get(b"ada").await;
            if let Err(error) = result {
                assert!(error.to_string().contains(told), "{error}");
            }
            assert_eq!(node.get(b"ada").await.expect("the next call should succeed"), None);
            assert_eq!(peer.connections(), 2);
        });
    }
}

#[test]
fn a_reply_to_a_different_command() {
    explore(|rt| async move {
        let (peer, node) = connected(&rt).await;
        let get = rt.spawn({
            let node = node.clone();
            async move { node.get(b"ada").await }
        });
        rt.yield_now().await;
        if node.stats().in_flight == 1 {
            peer.say(b":7\r\n");
        }
        drop(get.await.unwrap());
        assert_eq!(node.get(b"ada").await.ok().flatten(), None);
        assert_eq!(node.get(b"ada").await.expect("the next call should succeed"), None);
    });
}

/// After an extra reply or one of the wrong type, no later call gets a wrong reply.
#[test]
fn a_wrong_reply_closes_the_connection() {
    for said in [&b":7\r\n"[..], b":7\r\n:8\r\n"] {
        explore(|rt| async move {
            let (peer, node) = connected(&rt).await;
            peer.set_mood(Mood::Stuck);
            let get = rt.spawn({
                let node = node.clone();
                async move { node.get(b"ada").await }
            });
            rt.sleep(ms(10)).await;
            peer.say(said);
            let error = get.await.unwrap().unwrap_err();
            assert_matches!(error, NodeError::Protocol { .. });
            peer.set_mood(Mood::Well);
            assert_eq!(node.get(b"ada").await.expect("the next call should succeed"), None);
            assert_eq!(peer.connections(), 2);
        });
    }
}

#[test]
fn a_node_that_is_dropped_stops_connecting() {
    explore(|rt| async move {
        let peer = Peer::new(&rt);
        let connecting = Arc::new(());
        let connect = {
            let connecting = Arc::clone(&connecting);
            async move |_: Address| {
                let _connecting = Arc::clone(&connecting);
                std::future::pending::<io::Result<mtaio_sim::net::Connection>>().await
            }
        };
        let node = peer.builder().build(&rt, connect).unwrap();
        assert!(mtaio::time::timeout(&rt, ms(10), node.ping()).await.is_err());
        assert!(Arc::strong_count(&connecting) > 2, "the node should be connecting");
        drop(node);
        rt.run_until_stalled().await;
        assert_eq!(Arc::strong_count(&connecting), 1, "a dropped node should stop connecting");
    });
}

/// A wrong reply that is detected late does not close the next connection.
#[test]
fn a_late_wrong_reply_does_not_close_the_next_connection() {
    explore(|rt| async move {
        let (peer, node) = connected(&rt).await;
        peer.set_mood(Mood::Stuck);
        let mut get = node.get(b"ada");
        assert!(poll_fn(|cx| Poll::Ready(get.as_mut().poll(cx))).await.is_pending());
        rt.sleep(ms(10)).await;
        peer.say(b":7\r\n");
        rt.sleep(ms(10)).await;
        peer.set_mood(Mood::Well);
        peer.cut(true);
        rt.sleep(ms(100)).await;
        node.ping().await.expect("the node should reconnect");
        assert_matches!(get.await, Err(NodeError::Protocol { .. }));
        node.ping().await.unwrap();
        assert_eq!(peer.connections(), 2);
    });
}

#[test]
fn errors_never_contain_the_password() {
    explore(|rt| async move {
        for password in ["secret".to_owned(), "secret".repeat(50)] {
            let endpoint = || Endpoint::new("peer", 1).with_login("app", password.clone());
            let node =
                |peer: &Peer| RedisNode::builder(endpoint()).build(&rt, peer.connector()).unwrap();

            // An old server echoes the unknown command, and the handshake is then retried without
            // it.
            let peer = Peer::new(&rt);
            peer.lock().is_old = true;
            peer.lock().password = Some("other");
            let old = node(&peer);
            let error = old.ping().await.expect_err("authentication should fail");
            assert_matches!(error, NodeError::Refused { .. });
            assert!(error.to_string().contains("WRONGPASS"), "{error}");
            assert!(!error.to_string().contains("secret") && !error.is_retryable(), "{error}");
            peer.lock().password = Some("secret");
            assert_eq!(old.ping().await.is_ok(), password == "secret");

            // This server echoes every command.
            let peer = Peer::new(&rt);
            peer.set_mood(Mood::Echo);
            let error = node(&peer).ping().await.unwrap_err();
            assert_matches!(error, NodeError::Protocol { .. });
            assert!(error.to_string().ends_with("Hello was answered with an array"), "{error}");
        }
    });
}

/// The handshake replies are longer than the maximum value size.
#[test]
fn a_node_of_small_values() {
    explore(|rt| async move {
        let peer = Peer::new(&rt);
        let builder = peer.builder().track("a").max_size(4);
        let builder = builder.timeout(ms(300)).connect_timeout(ms(200));
        let node = peer.build(builder);
        let mut told = node.invalidations(10).unwrap();
        node.insert(b"a", b"old", None).await.unwrap();
        assert_eq!(
            told.next().await,
            Some(Invalidation::Lost),
            "a new subscription should start with `Lost`"
        );
        peer.insert(b"a", b"mine");
        assert_eq!(told.next().await, Some(Invalidation::Key((*b"a").into())));
        let key: Vec<u8> = b"a".repeat(4);
        assert_eq!(node.get(&key).await.unwrap(), None);
        peer.insert(&key, b"large");
        let error = node.get(&key).await.expect_err("the size limit should apply");
        assert_matches!(error, NodeError::TooLarge { size: 5, limit: 4 });

        // Reconnecting makes the server close the abandoned connection.
        peer.set_mood(Mood::Stuck);
        node.insert(b"a", b"x", None).await.unwrap_err();
        let later = rt.spawn({
            let node = node.clone();
            async move { node.insert(b"a", b"new", None).await }
        });
        rt.sleep(ms(rt.entropy() % 100)).await;
        peer.set_mood(Mood::Well);
        later.await.unwrap().expect("the node should reconnect");
        rt.sleep(Duration::from_secs(1)).await;
        assert_eq!(peer.get(b"a").as_deref(), Some(&b"new"[..]));
    });
}

#[test]
fn attempts_to_connect_follow_the_backoff() {
    explore(|rt| async move {
        let (peer, node) = connected(&rt).await;
        peer.set_mood(Mood::Gone);
        peer.cut(false);
        let mut waits = Vec::new();
        while waits.len() < 12 {
            match node.ping().await.unwrap_err() {
                NodeError::Unavailable { retry_after: None, .. } => {}
                NodeError::Unavailable { retry_after: Some(wait), .. } => {
                    let again = node.ping().await.unwrap_err();
                    assert_eq!(again.retry_after(), Some(wait));
                    waits.push(wait);
                    rt.sleep(wait).await;
                }
                other => panic!("{other}"),
            }
        }
        assert!(waits[0] <= ms(50) && waits[0] >= ms(25), "{waits:?}");
        assert!(waits[11] <= Duration::from_secs(5) && waits[11] >= ms(2_500), "{waits:?}");
        peer.set_mood(Mood::Well);
        node.ping().await.unwrap();
    });
}

#[test]
fn a_loop_of_refused_calls_lets_others_run() {
    explore(|rt| async move {
        let peer = Peer::new(&rt);
        let node = peer.node();
        peer.set_mood(Mood::Gone);
        while node.ping().await.unwrap_err().retry_after().is_none() {}
        // From here on, calls fail immediately.
        let other = rt.spawn(async {});
        let mut calls = 0;
        while !other.is_finished() {
            node.ping().await.unwrap_err();
            calls += 1;
            assert!(calls < 10_000, "the loop should let other tasks run");
        }
    });
}

#[test]
fn a_dead_connection_is_detected_by_the_keepalive() {
    explore(|rt| async move {
        let peer = Peer::new(&rt);
        let builder = peer.builder().track("").timeout(ms(300)).keepalive(ms(1_000));
        let node = peer.build(builder);
        let mut told = node.invalidations(10).unwrap();
        node.ping().await.unwrap();
        assert_eq!(
            told.next().await,
            Some(Invalidation::Lost),
            "a new subscription should start with `Lost`"
        );

        // An idle server that answers the pings is fine.
        rt.sleep(Duration::from_secs(10)).await;
        assert_eq!(peer.connections(), 1);
        assert!(node.stats().is_connected);

        let began = rt.now();
        peer.set_mood(Mood::Stuck);
        assert_eq!(told.next().await, Some(Invalidation::Lost));
        assert!(rt.now() - began <= ms(1_300), "{:?}", rt.now() - began);
        peer.set_mood(Mood::Well);

        // Reported again with the next connection, before anything is read.
        assert_eq!(node.get(b"ada").await.unwrap(), None);
        assert_eq!(told.next().await, Some(Invalidation::Lost));
        peer.insert(b"ada", b"36");
        assert_eq!(told.next().await, Some(Invalidation::Key((*b"ada").into())));
        peer.flush();
        assert_eq!(told.next().await, Some(Invalidation::All));
        node.insert(b"ada", b"37", None).await.unwrap();
        node.ping().await.unwrap();
        drop(node);
        assert_eq!(
            told.next().await,
            Some(Invalidation::Lost),
            "the node's own write should not be reported"
        );
        assert_eq!(told.next().await, None);
    });
}

/// Pings on an idle connection don't use the longer reply timeout.
#[test]
fn a_late_reply_does_not_delay_the_keepalive() {
    explore(|rt| async move {
        let peer = Peer::new(&rt);
        let builder = peer.builder().track("").timeout(ms(2_000)).keepalive(ms(100));
        let node = peer.build(builder);
        let mut told = node.invalidations(10).unwrap();
        node.ping().await.unwrap();
        assert_eq!(
            told.next().await,
            Some(Invalidation::Lost),
            "a new subscription should start with `Lost`"
        );
        peer.set_mood(Mood::Stuck);
        let late = rt.spawn({
            let node = node.clone();
            async move { node.ping().await }
        });
        rt.sleep(ms(250)).await;
        peer.set_mood(Mood::Well);
        late.await.unwrap().unwrap();

        let began = rt.now();
        peer.set_mood(Mood::Stuck);
        assert_eq!(told.next().await, Some(Invalidation::Lost));
        assert!(rt.now() - began <= ms(2_100), "{:?}", rt.now() - began);
        peer.set_mood(Mood::Well);
    });
}

#[test]
fn a_connector_that_panics_costs_only_its_connection() {
    explore(|rt| async move {
        let peer = Peer::new(&rt);
        let connect = {
            let (peer, times) = (peer.connector(), Arc::new(std::sync::atomic::AtomicU32::new(0)));
            async move |to: Address| {
                let time = times.fetch_add(1, std::sync::atomic::Ordering::Relaxed);
                assert!(time > 0, "on purpose");
                mtaio_redis::Connector::connect(&peer, to).await
            }
        };
        let node = peer.builder().build(&rt, connect).unwrap();
        let error = connection_error(node.ping().await.unwrap_err());
        assert!(error.to_string().contains("on purpose"), "{error}");
        node.ping().await.expect("the next call should succeed");
    });
}

/// If the server sends no invalidations, near cache values are treated as possibly stale
/// periodically, and on each ping.
#[test]
fn servers_that_report_no_changes() {
    for is_old in [true, false] {
        explore(move |rt| async move {
            let peer = Peer::new(&rt);
            {
                let mut state = peer.lock();
                (state.is_old, state.hides_commands, state.refuses_tracking) = (is_old, true, true);
                state.password = Some("pw");
            }
            let endpoint = Endpoint::new("peer", 1);
            // The simulated Redis has no authentication.
            let endpoint = if is_old { endpoint.with_login("app", "pw") } else { endpoint };
            let builder = RedisNode::builder(endpoint).track("").near_ttl(ms(700));
            let node = peer.build(builder);
            let mut told = node.invalidations(10).unwrap();
            node.insert(b"ada", b"36", None).await.unwrap();
            assert!(node.stats().is_connected && !node.stats().is_tracking);
            assert_eq!(
                told.next().await,
                Some(Invalidation::Lost),
                "a new subscription should start with `Lost`"
            );
            let mut before = rt.now();
            for _ in 0..3 {
                assert_eq!(told.next().await, Some(Invalidation::Lost));
                assert!(rt.now() - before <= ms(700) + ms(50), "{:?}", rt.now() - before);
                before = rt.now();
            }
            peer.insert(b"ada", b"37");
            node.ping().await.unwrap();
            assert_eq!(told.next().now_or_never(), Some(Some(Invalidation::Lost)));
            assert_eq!(peer.connections(), 1);
        });
    }
}
