//! HTTPS between our own client and server.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use axum::routing::get;
use axum::{Extension, Router};
use futures_util::AsyncWriteExt;
use futures_util::future::join_all;
use http::Version;
use http_body_util::BodyExt;
use mtaio::{Runtime, with_causes};
use mtaio_hyper::rustls::pki_types::PrivateKeyDer;
use mtaio_hyper::rustls::server::WebPkiClientVerifier;
use mtaio_hyper::rustls::{ClientConfig, RootCertStore, ServerConfig};
use mtaio_hyper::tls::{PeerCertificates, client_config, server_config};
use mtaio_hyper::{Client, Server};
use mtaio_runtime::{DynNetwork, Network};
use mtaio_test::{Hooked, Hooks};
use rcgen::{Certificate, CertificateParams, KeyPair, PKCS_ED25519};

use crate::common::*;

/// A self-signed certificate.
pub(crate) struct Identity {
    pub(crate) certificate: Certificate,
    pub(crate) key: KeyPair,
}

impl Identity {
    /// Ed25519 signatures have a fixed length, which keeps simulations reproducible.
    pub(crate) fn new(name: &str) -> Self {
        Self::with_key(name, KeyPair::generate_for(&PKCS_ED25519).unwrap())
    }

    pub(crate) fn with_key(name: &str, key: KeyPair) -> Self {
        let mut params = CertificateParams::new([name.to_owned()]).unwrap();
        params.serial_number = Some(1.into());
        Self { certificate: params.self_signed(&key).unwrap(), key }
    }

    pub(crate) fn server(&self) -> ServerConfig {
        server_config(self.certificate.pem(), self.key.serialize_pem()).unwrap()
    }

    /// A client configuration that trusts only this certificate.
    pub(crate) fn trusted(&self) -> ClientConfig {
        client_config(self.certificate.pem()).unwrap()
    }

    fn roots(&self) -> RootCertStore {
        let mut roots = RootCertStore::empty();
        roots.add(self.certificate.der().clone()).unwrap();
        roots
    }

    fn private_key(&self) -> PrivateKeyDer<'static> {
        self.key.serialize_der().try_into().unwrap()
    }
}

#[test]
fn https_negotiates_the_protocol() {
    simulate(3, async |net| {
        net.set_all_links(LINK.partial_io(0.2));
        let identity = Identity::new("api");
        let api =
            Running::simulated(&net, "api", Server::builder().tls(identity.server()), hello());
        for (alpn, version) in [(None, Version::HTTP_2), (Some(b"http/1.1"), Version::HTTP_11)] {
            let mut config = identity.trusted();
            config.alpn_protocols.extend(alpn.map(Vec::from));
            let client = Client::builder().tls(config).build(&net.host("client"))?;
            let response = client.send(request(Version::HTTP_11, "https://api:80/")).await?;
            assert_eq!(response.version(), version);
            assert_eq!(fetch(&client, version, "https://api:80/").await?, "hello");
        }
        Ok(api.shut_down().await?)
    });
}

#[test]
fn a_wrong_certificate_is_rejected() {
    simulate(1, async |net| {
        let (identity, other_name) = (Identity::new("api"), Identity::new("other"));
        for (name, served, trusted) in
            [("api", &identity, &Identity::new("api")), ("renamed", &other_name, &other_name)]
        {
            let _api =
                Running::simulated(&net, name, Server::builder().tls(served.server()), hello());
            let client = Client::builder().tls(trusted.trusted()).build(&net.host("client"))?;
            let error = client
                .send(request(Version::HTTP_11, &format!("https://{name}:80/")))
                .await
                .unwrap_err();
            assert!(error.is_connect() && error.is_permanent(), "{error:?}");
            assert!(with_causes(&error).contains("invalid peer certificate"), "{error:?}");
        }
        Ok(())
    });
}

async fn the_default_client_rejects_a_self_signed_certificate(
    rt: impl Network,
) -> anyhow::Result<()> {
    let api =
        Running::local(&rt, Server::builder().tls(Identity::new("127.0.0.1").server()), hello());
    let client = Client::builder().connect_timeout(secs(600)).build(&rt)?;
    let url = format!("https://{}/", api.address);
    let error = with_causes(&client.send(request(Version::HTTP_11, &url)).await.unwrap_err());
    assert!(error.contains("UnknownIssuer") || error.contains("no root certificates"), "{error}");
    Ok(())
}
on_tokio_and_smol!(the_default_client_rejects_a_self_signed_certificate);

/// Counts blocking jobs.
type Counting = Hooked<DynNetwork, CountJobs>;

#[derive(Clone)]
struct CountJobs(Arc<AtomicUsize>);

impl Hooks for CountJobs {
    fn spawn_blocking(&self, rt: &impl Runtime, job: Box<dyn FnOnce() + Send>) {
        self.0.fetch_add(1, Ordering::Relaxed);
        rt.spawn_blocking(job);
    }
}

#[test]
fn concurrent_first_requests_read_the_system_roots_once() {
    simulate(1, async |net| {
        // All connections are established at the same instant.
        net.set_all_links(mtaio_sim::net::Link::new());
        let _api = Running::simulated(&net, "api", Server::builder(), hello());
        let rt =
            Counting { rt: DynNetwork::new(&net.host("client")), hooks: CountJobs(Arc::default()) };
        let client = Client::new(&rt);
        let calls = (0..25).map(|_| client.send(request(Version::HTTP_11, "https://api:80/")));
        let errors: Vec<_> = join_all(calls).await.into_iter().filter_map(Result::err).collect();
        assert_eq!(errors.len(), 25);
        // A failed read is retried.
        let has_roots = !with_causes(&errors[0]).contains("no root certificates");
        let reads = rt.hooks.0.load(Ordering::Relaxed);
        assert!(reads == 1 || !has_roots, "{reads}");
        Ok(())
    });
}

#[test]
fn a_handler_sees_the_client_certificate() {
    simulate(1, async |net| {
        let (api, ada) = (Identity::new("api"), Identity::new("ada"));
        let provider = Arc::clone(api.server().crypto_provider());
        let verifier =
            WebPkiClientVerifier::builder_with_provider(ada.roots().into(), provider.clone());
        let config = ServerConfig::builder_with_provider(provider.clone())
            .with_safe_default_protocol_versions()?
            .with_client_cert_verifier(verifier.allow_unauthenticated().build()?)
            .with_single_cert(vec![api.certificate.der().clone()], api.private_key())?;
        let whoami = async |chain: Option<Extension<PeerCertificates>>| {
            chain.map_or_else(|| b"nobody".to_vec(), |chain| chain[0].to_vec())
        };
        let router = Router::new().route("/", get(whoami));
        let _api = Running::simulated(&net, "api", Server::builder().tls(config), router);

        let as_ada = ClientConfig::builder_with_provider(provider)
            .with_safe_default_protocol_versions()?
            .with_root_certificates(api.roots())
            .with_client_auth_cert(vec![ada.certificate.der().clone()], ada.private_key())?;
        for (config, expected) in [(as_ada, &**ada.certificate.der()), (api.trusted(), b"nobody")] {
            for alpn in ["h2", "http/1.1"] {
                let mut config = config.clone();
                config.alpn_protocols = vec![alpn.into()];
                let client = Client::builder().tls(config).build(&net.host("client"))?;
                let response = client.send(request(Version::HTTP_11, "https://api:80/")).await?;
                assert_eq!(response.collect().await?.to_bytes(), expected);
            }
        }
        Ok(())
    });
}

#[test]
fn plain_text_and_tls_do_not_mix() {
    simulate(1, async |net| {
        let identity = Identity::new("plain");
        let _plain = Running::simulated(&net, "plain", Server::builder(), hello());
        let _tls =
            Running::simulated(&net, "tls", Server::builder().tls(identity.server()), hello());
        let client = Client::builder().tls(identity.trusted()).build(&net.host("client"))?;
        fetch(&client, Version::HTTP_11, "http://plain/").await?;
        fetch(&client, Version::HTTP_11, "https://plain:80/").await.unwrap_err();
        fetch(&client, Version::HTTP_11, "http://tls/").await.unwrap_err();
        Ok(())
    });
}

#[test]
fn a_stalled_handshake_is_closed_after_the_header_timeout() {
    simulate(1, async |net| {
        let builder = Server::builder().tls(Identity::new("api").server());
        let (_api, host) = (Running::simulated(&net, "api", builder, hello()), net.host("client"));
        let (mut stream, start) = (host.dial("api", 80).await?, host.now());
        stream.write_all(&[0x16, 3, 1]).await?;
        closed(stream).await;
        assert_eq!((host.now() - start + millis(100)).as_secs(), 10);
        Ok(())
    });
}

#[test]
fn invalid_pem_is_rejected_without_quoting_the_key() {
    let (one, other) = (Identity::new("api"), Identity::new("api"));
    let (chain, key) = (one.certificate.pem(), one.key.serialize_pem());
    for (error, expected) in [
        (server_config(&key, &chain).unwrap_err(), "invalid `chain`: no certificate, expected"),
        (
            server_config(&chain, key.replace('\n', " ")).unwrap_err(),
            "invalid `key`: no private key,",
        ),
        (server_config(&chain, other.key.serialize_pem()).unwrap_err(), "invalid `key`: "),
        (client_config("").unwrap_err(), "invalid `roots`: no certificate, expected"),
    ] {
        assert!(error.to_string().starts_with(expected), "{error}");
    }
}

#[test]
fn a_wrong_certificate_is_permanent_for_all_who_share_the_connect() {
    simulate(1, async |net| {
        let server = Server::builder().tls(Identity::new("api").server());
        let _api = Running::simulated(&net, "api", server, hello());
        let client = Client::builder().tls(Identity::new("api").trusted());
        let client = client.build(&net.host("client"))?;
        let call = |_| client.send(request(Version::HTTP_2, "https://api:80/"));
        for result in join_all((0..3).map(call)).await {
            let error = result.unwrap_err();
            assert!(error.is_connect() && error.is_permanent(), "{error:?}");
            assert!(with_causes(&error).contains("invalid peer certificate"), "{error:?}");
        }
        Ok(())
    });
}
