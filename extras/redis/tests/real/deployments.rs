//! Realistic deployments: without RESP3, with restricted permissions, with TLS, behind Sentinel, in
//! cluster mode, and on a Unix socket.

use std::assert_matches;
use std::net::TcpListener;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};

use futures_util::{FutureExt, StreamExt};
use mtaio::cache::{CacheNode, Invalidation, NodeError};
use mtaio::time::Backoff;
use mtaio_redis::{Address, Endpoint, Login, RedisNode, Sentinel, Tls};
use mtaio_runtime::Runtime;
use mtaio_test::caches::node_contract;
use mtaio_test::ms;
use mtaio_test::process::free_port;
use mtaio_test::redis::{Cluster, Server};
use rustls::{ClientConfig, RootCertStore};
use tokio_util::compat::TokioAsyncReadCompatExt;

use crate::common::ServerExt;
use crate::common::hosts::{On, on_smol, on_tokio, on_tokio_and_smol, patient, watched};

on_tokio_and_smol!(
    a_server_without_resp3,
    a_user_without_client_commands,
    passwords_that_expire,
    an_encrypted_connection,
    a_failover_by_sentinel,
);

async fn a_server_without_resp3(on: On) {
    // An empty name removes the command.
    let server = Server::start_with(&["--rename-command HELLO ", "--requirepass secret"]);
    server.say_all(&["AUTH secret", "ACL SETUSER app on >pw ~* &* +@all"]);
    for (user, password) in [("default", "secret"), ("app", "pw")] {
        let endpoint = server.endpoint().with_login(user, password).with_database(3);
        let builder = patient(endpoint).track("").near_ttl(ms(50));
        let node = on.build(builder);
        node_contract::everything_works(&on.rt, &node).await;
        changes_are_doubted(&on.rt, &node).await;
    }
    let wrong = server.endpoint().with_login("default", "s3cret");
    let node = on.build(patient(wrong));
    let text = node.ping().await.expect_err("authentication should fail").to_string();
    assert!(text.contains("WRONGPASS") && !text.contains("s3cret"), "{text}");

    let endpoint = server.endpoint().with_login("app", "pw").with_resp2();
    let node = on.node_at(endpoint);
    node_contract::everything_works(&on.rt, &node).await;
}

async fn a_user_without_client_commands(on: On) {
    let server = Server::start();
    server.say("ACL SETUSER app on >pw ~* &* +@all -client");
    let builder = patient(server.endpoint().with_login("app", "pw"));
    let builder = builder.track("").near_ttl(ms(50));
    let node = on.build(builder);
    node_contract::everything_works(&on.rt, &node).await;
    changes_are_doubted(&on.rt, &node).await;
}

/// Near cache values are treated as possibly stale periodically, and on each ping.
async fn changes_are_doubted<R: Runtime>(rt: &R, node: &RedisNode) {
    assert!(!node.stats().is_tracking && node.stats().is_connected);
    let mut told = node.invalidations(10).expect("should subscribe");
    let began = rt.now();
    assert_eq!(told.next().await, Some(Invalidation::Lost));
    assert_eq!(told.next().await, Some(Invalidation::Lost));
    assert!(rt.now() - began >= ms(50));
    while told.next().now_or_never().is_some() {}
    node.ping().await.expect("`ping` should succeed");
    assert_eq!(told.next().now_or_never(), Some(Some(Invalidation::Lost)));
}

async fn passwords_that_expire(on: On) {
    let server = Server::start();
    server.say("ACL SETUSER app on >token-0 ~* &* +@all");
    let asked = Arc::new(AtomicU32::new(0));
    let login = {
        let asked = Arc::clone(&asked);
        async move |_: Address| {
            let number = asked.fetch_add(1, Ordering::Relaxed);
            Ok::<_, std::io::Error>(Login::new("app", format!("token-{number}")))
        }
    };
    let builder = patient(server.endpoint()).login(login);
    let node = on.build(builder);
    node.insert(b"ada", b"36", None).await.expect("`insert` should succeed");
    node.get(b"ada").await.expect("the connection should still work");
    assert_eq!(asked.load(Ordering::Relaxed), 1);

    server.say("ACL SETUSER app resetpass >token-1");
    server.say("CLIENT KILL TYPE normal SKIPME yes");
    on.until("it is not let in again", async || node.get(b"ada").await.is_ok()).await;
    assert_eq!(asked.load(Ordering::Relaxed), 2);
}

async fn an_encrypted_connection(on: On) {
    let made =
        rcgen::generate_simple_self_signed(["127.0.0.1".to_owned()]).expect("valid certificate");
    let files = [("cert.pem", &*made.cert.pem()), ("key.pem", &*made.signing_key.serialize_pem())];
    let port = free_port();
    let server = Server::start_in(
        &files,
        &[
            &format!("--tls-port {port}"),
            "--tls-cert-file cert.pem --tls-key-file key.pem --tls-ca-cert-file cert.pem",
            "--tls-auth-clients no",
        ],
    );
    let mut roots = RootCertStore::empty();
    let strangers = roots.clone();
    roots.add(made.cert.der().clone()).expect("valid certificate");
    let connect = |roots| {
        #[expect(deprecated, reason = "it builds faster than the recommended one")]
        let provider = Arc::new(rustls::crypto::ring::default_provider());
        let config = ClientConfig::builder_with_provider(provider)
            .with_safe_default_protocol_versions()
            .expect("valid settings")
            .with_root_certificates(roots)
            .with_no_client_auth();
        Tls::new(on.connect, Arc::new(config))
    };
    let endpoint: Endpoint = format!("rediss://127.0.0.1:{port}").parse().expect("valid URL");
    let node = patient(endpoint.clone()).track("");
    let node = node.build(&on.rt, connect(roots)).expect("valid settings");
    node_contract::everything_works(&on.rt, &node).await;
    assert!(node.stats().is_tracking);
    assert_eq!(server.say("DBSIZE"), ":0");

    let node = patient(endpoint.clone()).build(&on.rt, connect(strangers));
    let error =
        node.expect("valid settings").ping().await.expect_err("the certificate should be rejected");
    assert!(mtaio::with_causes(&error).contains("certificate"), "{error}");
    let refused = patient(endpoint).build(&on.rt, on.connect);
    let refused = refused.map(drop).expect_err("a connector without TLS should be rejected");
    let told = "invalid `endpoint`: rediss://, expected a connector that encrypts";
    assert!(refused.to_string().starts_with(told), "{refused}");
}

async fn a_failover_by_sentinel(on: On) {
    // Without this setting, the old primary accepts writes for ten more seconds, and loses them.
    let primary =
        Server::start_with(&["--repl-diskless-sync-delay 0", "--min-replicas-to-write 1"]);
    let replica = Server::start_with(&[
        "--repl-diskless-sync-delay 0",
        &format!("--replicaof 127.0.0.1 {}", primary.port()),
    ]);
    let config = format!("sentinel monitor main 127.0.0.1 {} 1\n", primary.port());
    let sentinel = Server::start_in(&[("server.conf", &config)], &["--sentinel"]);

    // The first one never replies.
    let silent = TcpListener::bind(("127.0.0.1", 0)).expect("a port should be free");
    let port = silent.local_addr().expect("the socket should be bound").port();
    let sentinels = [Endpoint::new("127.0.0.1", port), sentinel.endpoint()];
    let connect = Sentinel::new(sentinels, on.connect);
    let builder = patient("redis://main".parse().expect("valid URL"));
    let builder = builder.connect_timeout(ms(500)).backoff(Backoff::constant(ms(200)));
    let node = builder.build(&on.rt, connect).expect("valid settings");
    let put = async |value| node.insert(b"ada", value, None).await.is_ok();
    on.until("no replica is there", async || put(b"36").await).await;
    assert_eq!(primary.say("GET ada"), "36");

    let fails_over =
        async || replica.say("GET ada") == "36" && sentinel.say("SENTINEL FAILOVER main") == "+OK";
    on.until("no replica is ready", fails_over).await;
    let follows = async || put(b"37").await && replica.say("GET ada") == "37";
    on.until("the node does not follow", follows).await;

    let connect = Sentinel::new([sentinel.endpoint()], on.connect);
    let other = patient("redis://other".parse().expect("valid URL"));
    let error = other
        .build(&on.rt, connect)
        .expect("valid settings")
        .ping()
        .await
        .expect_err("an unknown primary should be an error");
    assert!(mtaio::with_causes(&error).contains("it knows no service \"other\""), "{error}");
}

/// One server with all slots, as behind a single endpoint.
#[test]
#[ignore = "needs redis-server"]
fn a_cluster_behind_one_endpoint() {
    watched("a_cluster_behind_one_endpoint", || {
        let cluster = Cluster::start(1);
        on_tokio(async |on| {
            let builder = patient(cluster.0[0].endpoint()).track("");
            let node = on.build(builder);
            node_contract::everything_works(&on.rt, &node).await;
            assert_eq!((node.stats().connections, node.stats().is_tracking), (1, true));
        });
    });
}

/// The node rejects what it doesn't support, and names the crate that does.
#[test]
#[ignore = "needs redis-server"]
fn one_of_several_shards() {
    watched("one_of_several_shards", || {
        let cluster = Cluster::start(2);
        on_smol(async |on| {
            let builder = patient(cluster.0[0].endpoint());
            let node = on.build(builder);
            // The slots of these keys: 12182 and 5061.
            let error = node.get(b"foo").await.unwrap_err();
            let text = error.to_string();
            assert!(text.contains("MOVED 12182") && text.contains("mtaio-redis-rs"), "{text}");
            node.insert(b"bar", b"1", None).await.unwrap();
            for prefix in [&b"ba"[..], b""] {
                let error = node.clear(prefix).await.unwrap_err();
                let text = error.to_string();
                assert_matches!(error, NodeError::Refused { .. }, "{text}");
                assert!(
                    text.contains("one of 2 shards") && text.contains("mtaio-redis-rs"),
                    "{text}"
                );
            }
        });
    });
}

#[test]
#[ignore = "needs redis-server"]
fn a_unix_socket() {
    watched("a_unix_socket", || {
        let server = Server::start_with(&["--unixsocket redis.sock"]);
        let url = format!("unix://{}?db=2", server.path("redis.sock").display());
        let node = || patient(url.parse().unwrap());
        on_tokio(async |on| {
            let connect = async |to: Address| {
                let path = to.path().unwrap();
                Ok(::tokio::net::UnixStream::connect(path).await?.compat())
            };
            let node = node().build(&on.rt, connect).unwrap();
            node_contract::everything_works(&on.rt, &node).await;
        });
        on_smol(async |on| {
            let connect = async |to: Address| {
                ::smol::net::unix::UnixStream::connect(to.path().unwrap()).await
            };
            let node = node().build(&on.rt, connect).unwrap();
            node_contract::everything_works(&on.rt, &node).await;
        });
    });
}
