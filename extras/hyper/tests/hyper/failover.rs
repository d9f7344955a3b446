//! The guide's client in an outage of its first upstream, and as part of a gateway.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use axum::Router;
use axum::extract::Request as Received;
use futures_util::future::join_all;
use http::{Method, Request, StatusCode, Version};
use http_body_util::BodyExt;
use mtaio::monitor::Registry;
use mtaio::policy::PolicySettings;
use mtaio::{Retryable, Runtime, RuntimeExt};
use mtaio_http::client::Failure;
use mtaio_http::{ClientLayer, ClientService};
use mtaio_hyper::{Client, Server};
use mtaio_runtime::Network;
use mtaio_sim::net::Net;
use rcgen::{CertificateParams, KeyPair, PKCS_ED25519, date_time_ymd};

use crate::common::*;
use crate::tls::Identity;

#[derive(Clone, Copy, Debug, PartialEq)]
enum Outage {
    Refused,
    /// Connects get no reply.
    SwitchedOff,
    /// Requests get no response.
    Hanging,
    ExpiredCertificate,
    Throttled,
    Unavailable,
}

/// The bodies that a server has received.
#[derive(Clone, Default)]
struct Seen(Arc<Mutex<Vec<String>>>);

impl Seen {
    fn count(&self, body: &str) -> usize {
        self.0.lock().unwrap().iter().filter(|seen| *seen == body).count()
    }

    /// Responds with `status` after `delay`.
    fn router(&self, rt: impl Runtime, delay: Duration, status: StatusCode) -> Router {
        let seen = self.clone();
        let headers = (status == StatusCode::TOO_MANY_REQUESTS).then_some([("retry-after", "20")]);
        Router::new().fallback(async move |body: String| {
            seen.0.lock().unwrap().push(body);
            rt.sleep(delay).await;
            (status, headers, ())
        })
    }
}

fn expired(name: &str) -> Identity {
    let key = KeyPair::generate_for(&PKCS_ED25519).unwrap();
    let mut params = CertificateParams::new([name.to_owned()]).unwrap();
    params.serial_number = Some(1.into());
    params.not_after = date_time_ymd(2001, 1, 1);
    Identity { certificate: params.self_signed(&key).unwrap(), key }
}

/// `eu` has an outage, and `us` is healthy.
struct Regions {
    eu: Seen,
    us: Seen,
    urls: [&'static str; 2],
    http: Client,
    _servers: (Option<Running>, Running),
}

impl Regions {
    fn new(net: &Net, outage: Outage, response_time: Duration) -> Self {
        let (eu, us, host) = (Seen::default(), Seen::default(), net.host("client"));
        let (mut url, mut server, mut client) = ("http://eu", Server::builder(), Client::builder());
        let (mut delay, mut status) = (millis(1), StatusCode::OK);
        match outage {
            Outage::Refused => {}
            Outage::SwitchedOff => net.partition(["client"], ["eu"]),
            Outage::Hanging => delay = secs(600),
            Outage::ExpiredCertificate => {
                let identity = expired("eu");
                (server, client) = (server.tls(identity.server()), client.tls(identity.trusted()));
                url = "https://eu:80";
            }
            Outage::Throttled => status = StatusCode::TOO_MANY_REQUESTS,
            Outage::Unavailable => status = StatusCode::SERVICE_UNAVAILABLE,
        }
        let failing = eu.router(net.host("eu"), delay, status);
        let failing =
            (outage != Outage::Refused).then(|| Running::simulated(net, "eu", server, failing));
        let healthy = us.router(net.host("us"), response_time, StatusCode::OK);
        let healthy = Running::simulated(net, "us", Server::builder(), healthy);
        let http = client.build(&host).unwrap();
        Self { eu, us, urls: [url, "http://us"], http, _servers: (failing, healthy) }
    }

    fn client(&self, layer: ClientLayer) -> ClientService<Client> {
        layer.upstreams(self.urls).unwrap().wrap(self.http.clone())
    }

    /// Only a `POST` that has reached `eu` may fail, and none is processed twice.
    async fn check(&self, client: &ClientService<Client>, method: Method, id: usize) {
        let body = id.to_string();
        let request = Request::builder().method(&method).uri("/orders").body(body.clone());
        let result = client.send(request.unwrap()).await;
        let is_ok = result.as_ref().is_ok_and(|response| response.status() == 200);
        let seen = (self.eu.count(&body), self.us.count(&body));
        if method == Method::POST {
            assert_eq!(seen, if is_ok { (0, 1) } else { (1, 0) }, "{result:?}");
        } else {
            assert!(is_ok, "{method}: {result:?}");
        }
    }
}

fn survives(outage: Outage) {
    // Handshakes are slow in a debug build.
    let count = if outage == Outage::ExpiredCertificate { 2 } else { 7 };
    simulate(200, async |net| {
        let (regions, host) = (Regions::new(&net, outage, millis(1)), net.host("client"));
        let client = regions.client(ClientLayer::new(&host)?);
        let methods = [Method::POST, Method::GET, Method::PUT].into_iter().cycle().take(count);
        let calls = methods.enumerate().map(async |(id, method)| {
            host.sleep(millis(host.entropy() % 15_000)).await;
            regions.check(&client, method, id).await;
        });
        join_all(calls).await;
        Ok(())
    });
}

#[test]
fn calls_survive_refused_connections() {
    survives(Outage::Refused);
}

#[test]
fn calls_survive_a_host_that_is_switched_off() {
    survives(Outage::SwitchedOff);
}

#[test]
fn calls_survive_a_server_that_hangs() {
    survives(Outage::Hanging);
}

#[test]
fn calls_survive_an_expired_certificate() {
    survives(Outage::ExpiredCertificate);
}

#[test]
fn calls_survive_throttling() {
    survives(Outage::Throttled);
}

#[test]
fn calls_survive_server_errors() {
    survives(Outage::Unavailable);
}

#[test]
fn a_burst_moves_on_whatever_the_retry_budget() {
    simulate(1, async |net| {
        let regions = Regions::new(&net, Outage::SwitchedOff, millis(1));
        let client = regions.client(ClientLayer::new(&net.host("client"))?);
        let methods = [Method::POST, Method::GET, Method::GET].into_iter().cycle().take(300);
        join_all(methods.enumerate().map(|(id, method)| regions.check(&client, method, id))).await;
        Ok(())
    });
}

#[test]
fn an_expired_certificate_counts_against_its_endpoint() {
    for method in [Method::GET, Method::POST] {
        simulate(1, async |net| {
            let regions = Regions::new(&net, Outage::ExpiredCertificate, millis(1));
            let layer = ClientLayer::new(&net.host("client"))?.upstreams(regions.urls)?;
            let (client, registry) = (layer.wrap(regions.http.clone()), Registry::new());
            layer.watch(&registry, "api")?;
            for id in 0..40 {
                regions.check(&client, method.clone(), id).await;
            }
            let text = registry.render();
            let ejected = r#"mtaio_endpoint_ejections_total{endpoint="eu:80",name="api"} 1"#;
            assert!(text.contains(ejected), "{text}");

            // Without another host, a retry can't help.
            let client = ClientLayer::new(&net.host("client"))?.wrap(regions.http.clone());
            let error = client.send(request(Version::HTTP_11, regions.urls[0])).await.unwrap_err();
            assert_eq!(error.policy().failed(), Some(&Failure::Permanent));
            assert!(!error.is_retryable());
            Ok(())
        });
    }
}

/// The request moves on within 5 s, and the healthy server needs most of the attempt's timeout.
#[test]
fn an_unsent_post_gets_a_whole_timeout_at_the_next_endpoint() {
    for timeout in [secs(1), secs(8), secs(9)] {
        simulate(3, async |net| {
            let regions = Regions::new(&net, Outage::SwitchedOff, timeout - millis(100));
            let settings = PolicySettings { timeout: Some(timeout), ..PolicySettings::default() };
            let client =
                regions.client(ClientLayer::with_settings(&net.host("client"), &settings)?);
            regions.check(&client, Method::POST, 1).await;
            Ok(())
        });
    }
}

#[test]
fn an_unsent_post_moves_on_without_a_retry() {
    simulate(3, async |net| {
        let regions = Regions::new(&net, Outage::SwitchedOff, millis(1));
        let settings = PolicySettings { retry: None, ..PolicySettings::default() };
        let client = regions.client(ClientLayer::with_settings(&net.host("client"), &settings)?);
        regions.check(&client, Method::POST, 1).await;
        Ok(())
    });
}

#[test]
fn a_short_deadline_leaves_time_to_fail_over_from_a_silent_host() {
    for deadline in 6..=11 {
        simulate(2, async |net| {
            let regions = Regions::new(&net, Outage::SwitchedOff, millis(500));
            let layer = ClientLayer::with_settings(&net.host("client"), &within(deadline))?;
            regions.check(&regions.client(layer), Method::POST, 1).await;
            Ok(())
        });
    }
}

fn within(seconds: u64) -> PolicySettings {
    PolicySettings { deadline: Some(secs(seconds)), timeout: None, ..PolicySettings::default() }
}

/// The resolver waits 5 s for a silent name server before it asks the next one.
#[test]
fn a_slow_name_lookup_does_not_fail_the_request() {
    simulate(3, async |net| {
        let (_api, host) =
            (Running::simulated(&net, "api", Server::builder(), hello()), net.host("client"));
        let network = host.clone();
        let connect = move |name: String, port| {
            let network = network.clone();
            async move {
                network.sleep(millis(5_300)).await;
                network.dial(&name, port).await
            }
        };
        let layers = [
            ClientLayer::new(&host)?,
            ClientLayer::with_settings(&host, &within(7))?,
            ClientLayer::with_settings(&host, &within(10))?.upstreams(["http://api"])?,
        ];
        for layer in layers {
            let client = layer.wrap(Client::builder().connector(connect.clone()).build(&host)?);
            assert_eq!(client.send(request(Version::HTTP_11, "http://api/")).await?.status(), 200);
        }
        Ok(())
    });
}

#[test]
fn a_post_that_timed_out_unsent_is_not_sent_when_its_connect_succeeds() {
    simulate(10, async |net| {
        let (regions, host) =
            (Regions::new(&net, Outage::SwitchedOff, millis(1)), net.host("client"));
        let settings = PolicySettings { timeout: Some(secs(1)), ..PolicySettings::default() };
        let client = regions.client(ClientLayer::with_settings(&host, &settings)?);
        let heal = async {
            host.sleep(millis(985 + host.entropy() % 30)).await;
            net.heal();
        };
        let post = client.send(Request::post("/").body("1".to_owned())?);
        let ((), result) = futures_util::future::join(heal, post).await;
        host.sleep(secs(10)).await;
        // It may fail if the connection takes it at the very moment of the timeout.
        let seen = regions.eu.count("1") + regions.us.count("1");
        assert!(seen == 1 || (seen == 0 && result.is_err()), "{seen}: {result:?}");
        Ok(())
    });
}

#[test]
fn unsent_moves_end_at_the_deadline() {
    simulate(1, async |net| {
        let (host, names) = (net.host("client"), ["a", "b", "c", "d"]);
        net.partition(["client"], names);
        let (timeout, deadline) = (Some(secs(2)), Some(secs(5)));
        let settings = PolicySettings { timeout, deadline, ..PolicySettings::default() };
        let urls = names.map(|name| format!("http://{name}"));
        let layer = ClientLayer::with_settings(&host, &settings)?.upstreams(urls)?;
        let (start, post) = (host.now(), Request::post("/").body(String::new())?);
        assert!(layer.wrap(Client::new(&host)).send(post).await.unwrap_err().is_timeout());
        assert_eq!(host.now() - start, secs(5));
        Ok(())
    });
}

/// The first host has processed the request, although the error says that nothing was sent.
#[test]
fn a_post_is_not_resent_if_its_redirect_is_refused() {
    simulate(1, async |net| {
        let regions = Regions::new(&net, Outage::Refused, millis(1));
        let http = regions.http.clone();
        let redirecting = tower::service_fn(move |request: Request<String>| {
            let (http, mut redirected) = (http.clone(), request.clone());
            *redirected.uri_mut() = "http://eu/".parse().unwrap();
            async move { http.send(request).await.and(http.send(redirected).await) }
        });
        let client = ClientLayer::new(&net.host("client"))?.wrap(redirecting);
        let post = Request::post("http://us/").body("1".to_owned())?;
        assert!(client.send(post).await.unwrap_err().inner().unwrap().is_unsent());
        assert_eq!(regions.us.count("1"), 1);
        Ok(())
    });
}

#[test]
fn a_gateway_sends_every_request_to_its_upstream() {
    simulate(1, async |net| {
        let echo = Router::new().fallback(async |request: Received| {
            format!("{:?} {:?} {}", request.version(), request.headers()["host"], request.uri())
        });
        let _api = Running::simulated(&net, "api", Server::builder(), echo);
        let host = net.host("gateway");
        let client =
            ClientLayer::new(&host)?.upstreams(["http://api/v1"])?.wrap(Client::new(&host));
        let forward = Router::new().fallback(async move |request: Received| {
            let (head, body) = request.into_parts();
            let body = http_body_util::Full::new(body.collect().await.unwrap().to_bytes());
            client.send(Request::from_parts(head, body)).await.unwrap()
        });
        let _gateway = Running::simulated(&net, "gateway", Server::builder(), forward);
        let caller = Client::new(&net.host("client"));
        for version in VERSIONS {
            let seen = fetch(&caller, version, "http://gateway/users?id=1").await?;
            assert_eq!(seen, r#"HTTP/1.1 "api" /v1/users?id=1"#);
        }
        Ok(())
    });
}
