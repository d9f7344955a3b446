//! `RedisBuilder::connect` with real servers, on tokio and smol.

use std::env;
use std::process::Command;
use std::time::Duration;

use mtaio::cache::CacheNode;
use mtaio::{DynNetwork, Runtime};
use mtaio_redis::{Endpoint, RedisBuilder, RedisNode};
use mtaio_test::process::free_port;
use mtaio_test::redis::Server;
use rcgen::{CertifiedKey, KeyPair};
use rustls::{ClientConfig, RootCertStore};

use crate::common::ServerExt;

/// Timeouts long enough for an overloaded machine.
fn builder(endpoint: Endpoint) -> RedisBuilder {
    let limit = Duration::from_secs(30);
    RedisNode::builder(endpoint).timeout(limit).connect_timeout(limit)
}

fn on_both_runtimes(scenario: impl AsyncFn(DynNetwork)) {
    mtaio_tokio::block_on(|rt| scenario(DynNetwork::new(&rt))).expect("the runtime should start");
    mtaio_smol::block_on(|rt| scenario(DynNetwork::new(&rt))).expect("the runtime should start");
}

async fn round_trip(rt: &impl Runtime, node: &RedisNode) {
    let value = rt.entropy().to_be_bytes();
    node.insert(b"ada", &value, None).await.expect("the server should be up");
    assert_eq!(
        node.get(b"ada").await.expect("the server should be up").as_deref(),
        Some(&value[..])
    );
}

/// A server with a self-signed certificate.
struct TlsServer {
    server: Server,
    port: u16,
    identity: CertifiedKey<KeyPair>,
}

impl TlsServer {
    fn start(name: &str) -> Self {
        let identity =
            rcgen::generate_simple_self_signed([name.to_owned()]).expect("valid certificate");
        let (cert, key, port) =
            (identity.cert.pem(), identity.signing_key.serialize_pem(), free_port());
        let files = "--tls-cert-file cert.pem --tls-key-file key.pem --tls-ca-cert-file cert.pem";
        let server = Server::start_in(
            &[("cert.pem", &*cert), ("key.pem", &*key)],
            &[&format!("--tls-port {port}"), files, "--tls-auth-clients no"],
        );
        Self { server, port, identity }
    }

    fn endpoint(&self) -> Endpoint {
        Endpoint::new("127.0.0.1", self.port).with_tls()
    }

    /// A configuration that trusts only this server.
    #[allow(deprecated, reason = "the tests link only one crypto provider")]
    fn config(&self) -> ClientConfig {
        let mut roots = RootCertStore::empty();
        roots.add(self.identity.cert.der().clone()).expect("valid certificate");
        ClientConfig::builder().with_root_certificates(roots).with_no_client_auth()
    }
}

#[test]
#[ignore = "needs redis-server"]
fn tcp() {
    let server = Server::start();
    on_both_runtimes(async |rt| {
        round_trip(&rt, &builder(server.endpoint()).connect(&rt).unwrap()).await;
    });
}

#[test]
#[ignore = "needs redis-server"]
fn tls_accepts_only_a_trusted_certificate_for_the_host() {
    let (server, other) = (TlsServer::start("127.0.0.1"), TlsServer::start("other.example"));
    on_both_runtimes(async |rt| {
        let node = |to: &TlsServer, trusting: &TlsServer| {
            builder(to.endpoint()).tls_config(trusting.config()).connect(&rt).unwrap()
        };
        round_trip(&rt, &node(&server, &server)).await;
        for rejected in [node(&server, &other), node(&other, &other)] {
            let error = rejected.ping().await.expect_err("the certificate should be rejected");
            let error = mtaio::with_causes(&error);
            assert!(error.contains("invalid peer certificate"), "{error}");
        }
    });
}

#[test]
#[ignore = "needs redis-server"]
fn an_unencrypted_sentinel_leads_to_an_encrypted_primary() {
    let primary = TlsServer::start("127.0.0.1");
    let config = format!("sentinel monitor main 127.0.0.1 {} 1\n", primary.port);
    let sentinel = Server::start_in(&[("server.conf", &config)], &["--sentinel"]);
    on_both_runtimes(async |rt| {
        let node = builder("rediss://main".parse().unwrap())
            .sentinels([sentinel.endpoint()])
            .tls_config(primary.config())
            .connect(&rt);
        round_trip(&rt, &node.unwrap()).await;
    });
}

/// The root certificates depend on the environment, so each client is a child process that runs this test.
#[test]
#[ignore = "needs redis-server"]
fn tls_trusts_the_system_roots_by_default() {
    const URL: &str = "MTAIO_TEST_TLS_URL";
    if let Ok(url) = env::var(URL) {
        let outcome = mtaio_smol::block_on(async |rt| {
            let node = builder(url.parse()?).connect(&rt)?;
            Ok::<_, Box<dyn std::error::Error>>(node.ping().await?)
        });
        match outcome.unwrap() {
            Ok(()) => println!("the server replied"),
            Err(error) => println!("{}", mtaio::with_causes(&*error)),
        }
        return;
    }
    let (server, other) = (TlsServer::start("127.0.0.1"), TlsServer::start("other.example"));
    for (roots, expected) in [
        (server.server.path("cert.pem"), "the server replied"),
        (other.server.path("cert.pem"), "invalid peer certificate"),
        (other.server.path("missing.pem"), "invalid `tls_config`: no root certificates"),
    ] {
        let child = Command::new(env::current_exe().unwrap())
            .args(["tls_trusts_the_system_roots_by_default", "--include-ignored", "--nocapture"])
            .env(URL, format!("rediss://127.0.0.1:{}", server.port))
            .env("SSL_CERT_FILE", roots)
            .env_remove("SSL_CERT_DIR")
            .output();
        let printed = String::from_utf8(child.unwrap().stdout).unwrap();
        assert!(printed.contains(expected), "expected {expected:?} in:\n{printed}");
    }
}
