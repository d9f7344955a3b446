//! Failures of real servers.

use std::assert_matches;
use std::io::{Read, Write};
use std::net::TcpListener;
use std::thread;

use mtaio::Retryable;
use mtaio::cache::{CacheNode, NodeError};
use mtaio_redis::{Endpoint, RedisNode};
use mtaio_test::ms;
use mtaio_test::redis::Server;

use crate::common::ServerExt;
use crate::common::hosts::{On, PATIENCE, on_smol, on_tokio, on_tokio_and_smol, watched};

on_tokio_and_smol!(
    a_server_is_killed_and_comes_back,
    a_full_server,
    wrong_passwords,
    a_user_without_permission_to_kill_clients,
    too_many_clients,
);

async fn a_server_is_killed_and_comes_back(on: On) {
    let mut server = Server::start();
    let node = on.node(&server);
    node.insert(b"ada", b"36", None).await.expect("`insert` should succeed");
    for _ in 0..3 {
        server.kill();
        for _ in 0..5 {
            let error = node.get(b"ada").await.expect_err("should fail during the outage");
            assert!(error.is_fault(), "{error}");
        }
        server.restart();
        on.until_reachable(&node).await;
        assert_eq!(
            node.get(b"ada").await.expect("`get` should succeed"),
            None,
            "the restarted server should be empty"
        );
        node.insert(b"ada", b"36", None).await.expect("`insert` should succeed");
    }
    // The node was idle meanwhile: the next call detects the disconnect, and the one after it succeeds.
    server.restart();
    drop(node.ping().await);
    node.ping().await.expect("the next call should succeed");
}

async fn a_full_server(on: On) {
    let server = Server::start_with(&["--maxmemory 3mb", "--maxmemory-policy noeviction"]);
    let node = on.node(&server);
    let mut put_in = 0_u32;
    let error = loop {
        match node.insert(format!("{put_in}").as_bytes(), &[0; 100_000], None).await {
            Ok(()) => put_in += 1,
            Err(error) => break error,
        }
        assert!(put_in < 1_000, "the server never filled up");
    };
    let is_full = |error: &NodeError| {
        matches!(error, NodeError::Full { reason } if reason.starts_with("OOM"))
            && error.is_retryable()
    };
    assert!(is_full(&error), "{error}");
    for (key, expected) in [(b"0", Some(&[0; 100_000][..])), (b"x", None)] {
        let error = node
            .insert_if(key, expected, &[1; 100_000], None)
            .await
            .expect_err("the call should fail");
        assert!(is_full(&error), "{error}");
    }
    assert!(node.get(b"0").await.expect("a full server should allow this").is_some());
    node.clear(b"").await.expect("a full server should allow this");
    // The server frees memory after the reply.
    on.until("it stays full", async || node.insert(b"ada", b"36", None).await.is_ok()).await;
    assert_eq!(node.stats().connections, 1);
}

async fn wrong_passwords(on: On) {
    let server = Server::start_with(&["--requirepass right"]);
    let node = |endpoint: Endpoint| on.node_at(endpoint);
    for (endpoint, told) in [
        (server.endpoint(), "NOAUTH"),
        (server.endpoint().with_login("default", "s3cret"), "WRONGPASS"),
        (server.endpoint().with_login("nobody", "s3cret"), "WRONGPASS"),
    ] {
        let node = node(endpoint);
        for _ in 0..3 {
            let error = node.get(b"ada").await.expect_err("authentication should fail");
            let text = error.to_string();
            assert!(matches!(error, NodeError::Refused { .. }) && text.contains(told), "{text}");
            assert!(!text.contains("s3cret"), "{text}");
        }
    }
    let wrong = node(server.endpoint().with_login("default", "right").with_database(99));
    let error = wrong.ping().await.expect_err("an unknown database should be an error");
    assert_matches!(&error, NodeError::Refused { reason } if reason.contains("out of range"));

    let right = node(server.endpoint().with_login("default", "right"));
    right.ping().await.expect("`ping` should succeed");
}

async fn a_user_without_permission_to_kill_clients(on: On) {
    let server = Server::start();
    server.say("ACL SETUSER app on >pw ~* &* +@all -client|kill");
    let endpoint = server.endpoint().with_login("app", "pw");
    let builder = RedisNode::builder(endpoint).timeout(ms(400)).connect_timeout(ms(300));
    let node = on.build(builder);
    on.until_reachable(&node).await;
    server.pause();
    let error = node.insert(b"ada", b"36", None).await.expect_err("should time out");
    server.resume();
    assert!(error.is_fault(), "{error}");
    on.until_reachable(&node).await;
    assert!(node.stats().connections > 1);
}

/// Accepts connections one at a time, and passes them to `each`.
fn listen(each: fn(std::net::TcpStream)) -> Endpoint {
    let listener = TcpListener::bind(("127.0.0.1", 0)).expect("a port should be free");
    let port = listener.local_addr().expect("the socket should be bound").port();
    thread::spawn(move || {
        for stream in listener.incoming().flatten() {
            thread::spawn(move || each(stream));
        }
    });
    Endpoint::new("127.0.0.1", port)
}

#[test]
fn non_redis_servers_on_tokio() {
    watched("non_redis_servers_on_tokio", || on_tokio(non_redis_servers));
}

#[test]
fn non_redis_servers_on_smol() {
    watched("non_redis_servers_on_smol", || on_smol(non_redis_servers));
}

async fn non_redis_servers(on: On) {
    let silent = listen(|mut stream| {
        let mut some = [0; 1024];
        while stream.read(&mut some).is_ok_and(|count| count > 0) {}
    });
    let another = listen(|mut stream| {
        let _gone = stream.write_all(b"SSH-2.0-OpenSSH_9.7\r\n");
        let _gone = stream.read(&mut [0; 1024]);
    });
    let in_between = listen(|mut stream| {
        let _gone = stream.read(&mut [0; 1024]);
        let hello = b"%1\r\n+proto\r\n:3\r\n$2\r\nid\r\n";
        let _gone = stream.write_all(hello);
        let _gone = stream.read(&mut [0; 1024]);
        let _gone = stream.write_all(b"$1000000000000000\r\nand so on");
        let _gone = stream.read(&mut [0; 1024]);
    });
    let hangs_up = listen(drop);
    for (endpoint, told, is_protocol) in [
        (silent, "no connection to 127.0.0.1", false),
        (another, "SSH-2.0", true),
        (in_between, "$1000000", true),
        (hangs_up, "", false),
    ] {
        let limit = if is_protocol { PATIENCE } else { ms(200) };
        let builder = RedisNode::builder(endpoint).timeout(2 * PATIENCE).connect_timeout(limit);
        let node = on.build(builder);
        for _ in 0..2 {
            let error = node.get(b"ada").await.expect_err("the call should fail");
            assert!(error.to_string().contains(told), "{error}");
            assert_eq!(matches!(error, NodeError::Protocol { .. }), is_protocol, "{error}");
        }
    }
}

async fn too_many_clients(on: On) {
    let server = Server::start();
    server.say("CONFIG SET maxclients 1");
    let (first, second) = (on.node(&server), on.node(&server));
    // The server may not have noticed yet that other clients have disconnected.
    on.until_reachable(&first).await;
    let error = second.ping().await.expect_err("a second client should be rejected");
    assert_matches!(error, NodeError::Unavailable { .. });
    drop(first);
    on.until_reachable(&second).await;
}
