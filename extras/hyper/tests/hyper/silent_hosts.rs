//! Failover from hosts that ignore connects, and patience with names that resolve slowly.

use std::io;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use axum::Router;
use axum::body::Body;
use futures_util::future::{Either, join_all, pending, select};
use http::{Method, Request, Response, Version};
use hyper::server::conn::http2;
use hyper::service::service_fn;
use mtaio::policy::{Endpoints, Policy, PolicySettings, Retry};
use mtaio::{Runtime, RuntimeExt};
use mtaio_http::ClientLayer;
use mtaio_hyper::rt::{Executor, Io};
use mtaio_hyper::{Client, Server, ServerBuilder};
use mtaio_runtime::{Accept, Network};
use mtaio_sim::net::{Host, Net};

use crate::common::*;

/// A resolver waits 5 s for a silent name server before it asks the next one.
const SLOW_LOOKUP: Duration = millis(5_300);

const NAMES: [&str; 3] = ["a", "b", "c"];

#[derive(Clone, Copy, Debug, PartialEq)]
enum Upstream {
    Healthy,
    SlowName,
    Silent,
    Refusing,
}
use Upstream::{Healthy, Refusing, Silent, SlowName};

/// Upstreams named `a`, `b` and `c`, and a client.
struct Fleet {
    host: Host,
    http: Client,
    urls: Vec<String>,
    /// The name of the server and the body of each request that has arrived.
    seen: Arc<Mutex<Vec<(&'static str, String)>>>,
    /// The name in each connect.
    dialed: Arc<Mutex<Vec<String>>>,
    _servers: Vec<Running>,
}

impl Fleet {
    fn new(net: &Net, upstreams: &[Upstream], response_time: Duration) -> Self {
        Self::with_server(net, upstreams, response_time, &Server::builder())
    }

    fn with_server(
        net: &Net,
        upstreams: &[Upstream],
        response_time: Duration,
        server: &ServerBuilder,
    ) -> Self {
        let seen = Arc::<Mutex<Vec<_>>>::default();
        let mut servers = Vec::new();
        let mut slow = Vec::new();
        for (name, &upstream) in NAMES.into_iter().zip(upstreams) {
            let (rt, seen) = (net.host(name), Arc::clone(&seen));
            let router = Router::new().fallback(async move |body: String| {
                seen.lock().unwrap().push((name, body));
                rt.sleep(response_time).await;
            });
            match upstream {
                Healthy => {}
                SlowName => slow.push(name),
                Silent => net.partition(["client"], [name]),
                Refusing => continue,
            }
            servers.push(Running::simulated(net, name, server.clone(), router));
        }

        let host = net.host("client");
        let dialed = Arc::<Mutex<Vec<String>>>::default();
        let (network, log) = (host.clone(), Arc::clone(&dialed));
        let connect = move |name: String, port| {
            log.lock().unwrap().push(name.clone());
            let (network, is_slow) = (network.clone(), slow.contains(&name.as_str()));
            async move {
                if is_slow {
                    network.sleep(SLOW_LOOKUP).await;
                }
                network.dial(&name, port).await
            }
        };
        let http = Client::builder().connector(connect).build(&host).unwrap();
        let urls = NAMES[..upstreams.len()].iter().map(|name| format!("http://{name}")).collect();
        Self { host, http, urls, seen, dialed, _servers: servers }
    }

    fn layer(&self, settings: &PolicySettings) -> ClientLayer {
        ClientLayer::with_settings(&self.host, settings).unwrap().upstreams(&self.urls).unwrap()
    }

    /// Sends a request whose body is `id`, and returns whether it succeeded.
    async fn send(&self, layer: &ClientLayer, kind: &(Method, Version), id: usize) -> bool {
        let (method, version) = kind.clone();
        let http =
            tower::ServiceExt::map_request(self.http.clone(), move |mut request: Request<_>| {
                *request.version_mut() = version;
                request
            });
        let request = Request::builder().method(method).uri("/").body(id.to_string()).unwrap();
        layer.wrap(http).send(request).await.is_ok()
    }

    /// Like `tokio::time::timeout`, which no policy can see.
    async fn within(&self, limit: Duration, call: impl Future<Output = bool>) -> bool {
        matches!(select(Box::pin(call), self.host.sleep(limit)).await, Either::Left((true, _)))
    }

    fn servers_of(&self, id: usize) -> Vec<&'static str> {
        let seen = self.seen.lock().unwrap();
        seen.iter().filter(|(_, body)| *body == id.to_string()).map(|(name, _)| *name).collect()
    }
}

fn kinds() -> impl Iterator<Item = (Method, Version)> {
    [Method::POST, Method::GET].into_iter().flat_map(|method| VERSIONS.map(|v| (method.clone(), v)))
}

fn with_deadline(seconds: u64) -> PolicySettings {
    PolicySettings { deadline: Some(secs(seconds)), timeout: None, ..PolicySettings::default() }
}

fn without_retry() -> PolicySettings {
    PolicySettings { timeout: Some(secs(6)), retry: None, ..PolicySettings::default() }
}

/// Sends 60 requests within a minute. Each must arrive only at `server`, and succeed in `limit`.
fn all_reach(
    server: &str,
    upstreams: &[Upstream],
    settings: &PolicySettings,
    response_time: Duration,
    limit: Duration,
) {
    for kind in kinds() {
        simulate(1, async |net| {
            let fleet = Fleet::new(&net, upstreams, response_time);
            let layer = fleet.layer(settings);
            let calls = (0..60).map(async |id| {
                fleet.host.sleep(millis(fleet.host.entropy() % 60_000)).await;
                fleet.within(limit, fleet.send(&layer, &kind, id)).await
            });
            let failed = join_all(calls).await.into_iter().filter(|is_ok| !is_ok).count();
            assert_eq!(failed, 0, "{kind:?}, {upstreams:?}");

            fleet.host.sleep(secs(10)).await;
            for id in 0..60 {
                assert_eq!(fleet.servers_of(id), [server], "{kind:?}, {upstreams:?}");
            }
            Ok(())
        });
    }
}

#[test]
fn requests_fail_over_within_the_callers_own_timeout() {
    all_reach("b", &[Silent, Healthy], &PolicySettings::default(), millis(500), secs(7));
}

#[test]
fn a_deadline_leaves_time_for_a_slow_response() {
    all_reach("b", &[Silent, Healthy], &with_deadline(10), secs(3), secs(10));
}

#[test]
fn a_deadline_leaves_time_to_pass_two_silent_hosts() {
    all_reach("c", &[Silent, Silent, Healthy], &with_deadline(12), millis(500), secs(12));
}

#[test]
fn requests_fail_over_without_a_retry() {
    all_reach("b", &[Silent, Healthy], &without_retry(), millis(500), secs(6));
}

#[test]
fn the_next_upstream_gets_a_whole_timeout() {
    all_reach("b", &[Silent, Healthy], &PolicySettings::default(), secs(9), secs(15));
}

#[test]
fn a_slow_lookup_is_not_abandoned_for_an_upstream_that_is_no_faster() {
    for upstreams in [&[SlowName, SlowName][..], &[SlowName, Silent], &[SlowName, Refusing]] {
        for settings in [PolicySettings::default(), with_deadline(7), without_retry()] {
            for kind in kinds() {
                simulate(1, async |net| {
                    let fleet = Fleet::new(&net, upstreams, millis(1));
                    let layer = fleet.layer(&settings);
                    let is_ok = fleet.within(millis(5_400), fleet.send(&layer, &kind, 0)).await;
                    assert!(is_ok, "{upstreams:?}, {kind:?}, {settings:?}");
                    assert_eq!(fleet.servers_of(0), ["a"]);
                    Ok(())
                });
            }
        }
    }
}

#[test]
fn a_request_moves_to_the_first_upstream_that_has_connected() {
    for (upstreams, server) in [
        ([SlowName, Silent, Healthy], "c"),
        ([SlowName, SlowName, Healthy], "c"),
        ([Silent, Silent, Healthy], "c"),
        ([Silent, Healthy, Healthy], "b"),
    ] {
        for settings in [PolicySettings::default(), without_retry()] {
            for kind in kinds() {
                simulate(1, async |net| {
                    let fleet = Fleet::new(&net, &upstreams, millis(1));
                    net.set_link("client", "b", LINK.latency(millis(50)));
                    let layer = fleet.layer(&settings);
                    let is_ok = fleet.within(millis(5_400), fleet.send(&layer, &kind, 0)).await;
                    assert!(is_ok, "{upstreams:?}, {kind:?}, {settings:?}");
                    assert_eq!(fleet.servers_of(0), [server]);
                    Ok(())
                });
            }
        }
    }
}

#[test]
fn the_last_upstream_may_have_a_slow_lookup() {
    all_reach("b", &[Silent, SlowName], &PolicySettings::default(), millis(1), secs(14));
}

#[test]
fn a_busy_client_stays_with_its_first_upstream_if_all_lookups_are_slow() {
    all_reach("a", &[SlowName, SlowName], &with_deadline(15), secs(9), millis(14_500));
}

#[test]
fn checking_a_distant_upstream_does_not_delay_a_burst() {
    simulate(1, async |net| {
        let fleet = Fleet::new(&net, &[Silent, Healthy], millis(1));
        net.set_link("client", "b", LINK.latency(millis(200)));
        let layer = fleet.layer(&without_retry());
        let kind = (Method::POST, Version::HTTP_11);
        let results = join_all((0..100).map(|id| fleet.send(&layer, &kind, id))).await;
        assert!(results.into_iter().all(|is_ok| is_ok));
        assert_eq!(fleet.dialed.lock().unwrap().iter().filter(|name| *name == "b").count(), 100);
        Ok(())
    });
}

#[test]
fn a_connect_that_a_request_has_left_serves_the_next_one() {
    for kind in kinds() {
        simulate(2, async |net| {
            let fleet = Fleet::new(&net, &[SlowName, Healthy], millis(1));
            let layer = fleet.layer(&without_retry());
            assert!(fleet.send(&layer, &kind, 0).await, "{kind:?}");
            fleet.host.sleep(secs(5)).await;
            assert!(fleet.within(secs(1), fleet.send(&layer, &kind, 1)).await, "{kind:?}");

            assert_eq!([fleet.servers_of(0), fleet.servers_of(1)], [["b"], ["a"]]);
            assert_eq!(*fleet.dialed.lock().unwrap(), ["a", "b"]);
            Ok(())
        });
    }
}

#[test]
fn a_spare_connection_that_the_server_has_closed_loses_no_post() {
    for version in VERSIONS {
        simulate(3, async |net| {
            let server = Server::builder().header_timeout(secs(2));
            let fleet = Fleet::with_server(&net, &[SlowName, Healthy], millis(1), &server);
            let layer = fleet.layer(&PolicySettings::default());
            for id in 0..2 {
                assert!(fleet.send(&layer, &(Method::POST, version), id).await, "{version:?}");
                assert_eq!(fleet.servers_of(id).len(), 1);
                fleet.host.sleep(secs(10)).await;
            }
            Ok(())
        });
    }
}

#[test]
fn a_post_arrives_once_if_both_hosts_connect_at_the_same_time() {
    for version in VERSIONS {
        simulate(30, async |net| {
            let fleet = Fleet::new(&net, &[SlowName, Healthy], millis(1));
            // The connect to `b` begins at 4 s, and takes a round trip.
            net.set_link("client", "b", LINK.latency(millis(645 + fleet.host.entropy() % 10)));
            let layer = fleet.layer(&PolicySettings::default());
            assert!(fleet.send(&layer, &(Method::POST, version), 0).await);
            fleet.host.sleep(secs(10)).await;
            assert_eq!(fleet.servers_of(0).len(), 1);
            Ok(())
        });
    }
}

#[test]
fn a_slow_response_is_not_mistaken_for_a_slow_connect() {
    all_reach("a", &[Healthy, Healthy], &PolicySettings::default(), secs(9), secs(10));
}

#[test]
fn requests_fail_over_from_a_host_that_was_connected_before() {
    for kind in kinds() {
        simulate(1, async |net| {
            let fleet = Fleet::new(&net, &[Healthy, Healthy], millis(1));
            let layer = fleet.layer(&PolicySettings::default());
            assert!(fleet.send(&layer, &kind, 0).await);
            fleet.host.sleep(secs(100)).await;
            net.partition(["client"], ["a"]);
            assert!(fleet.within(secs(7), fleet.send(&layer, &kind, 1)).await, "{kind:?}");
            Ok(())
        });
    }
}

#[test]
fn a_connect_timeout_that_was_set_applies_in_full() {
    simulate(1, async |net| {
        let mut fleet = Fleet::new(&net, &[Silent, Healthy], millis(1));
        fleet.http = Client::builder().connect_timeout(secs(7)).build(&fleet.host)?;
        let (layer, start) = (fleet.layer(&PolicySettings::default()), fleet.host.now());
        assert!(fleet.send(&layer, &(Method::POST, Version::HTTP_11), 0).await);
        assert_eq!((fleet.host.now() - start).as_secs(), 7);
        Ok(())
    });
}

#[test]
fn upstreams_that_a_middleware_renames_fail_over_without_being_dialed() {
    simulate(1, async |net| {
        let fleet = Fleet::new(&net, &[Silent, Healthy], millis(1));
        let http = tower::ServiceExt::map_request(fleet.http.clone(), |mut request: Request<_>| {
            *request.uri_mut() = request.uri().to_string().replace("alias-", "").parse().unwrap();
            request
        });
        let layer =
            ClientLayer::new(&fleet.host)?.upstreams(["http://alias-a", "http://alias-b"])?;
        let (client, post) = (layer.wrap(http), Request::post("/").body("0".to_owned())?);
        assert!(fleet.within(secs(7), async { client.send(post).await.is_ok() }).await);
        assert_eq!(*fleet.dialed.lock().unwrap(), ["a", "b"]);
        Ok(())
    });
}

#[test]
fn a_streaming_body_waits_for_its_connect_and_ejects_only_a_silent_host() {
    for (first, failures) in [(SlowName, 0), (Silent, 5)] {
        simulate(1, async |net| {
            let fleet = Fleet::new(&net, &[first, Healthy], millis(1));
            let layer = fleet.layer(&PolicySettings::default());
            let client = layer.streaming().wrap(fleet.http.clone());
            let mut failed = 0;
            for _ in 0..20 {
                let upload = client.send(Request::post("/").body(Body::from("file"))?);
                failed += u32::from(!fleet.within(secs(7), async { upload.await.is_ok() }).await);
            }
            assert_eq!(failed, failures, "{first:?}");
            Ok(())
        });
    }
}

#[test]
fn your_own_endpoints_eject_a_silent_host_although_callers_give_up_first() {
    for version in VERSIONS {
        simulate(1, async |net| {
            let fleet = Fleet::new(&net, &[Silent, Healthy], millis(1));
            let endpoints = Endpoints::in_order(fleet.urls.clone()).build(&fleet.host)?;
            let policy = Policy::builder(&fleet.host)
                .retry(Retry::builder().any_error().build()?)
                .build()?;
            let send = |url: Arc<String>, _| fleet.http.send(request(version, &url));
            let mut failed = 0;
            for _ in 0..20 {
                let call = async { endpoints.run(&policy, send).await.is_ok() };
                failed += u32::from(!fleet.within(secs(7), call).await);
            }
            assert_eq!(failed, 5, "{version:?}");
            Ok(())
        });
    }
}

/// Unlike ours, most HTTP/2 servers send their settings before the client's first byte.
#[test]
fn a_spare_connection_keeps_the_servers_greeting() {
    simulate(3, async |net| {
        let fleet = Fleet::new(&net, &[Silent, Refusing], millis(1));
        let host = net.host("b");
        let listener = host.listen(80)?;
        let builder = http2::Builder::new(Executor::new(&host));
        let _server = host.spawn(async move {
            let (stream, _) = Accept::accept(&listener).await.unwrap();
            let respond = service_fn(async |_| io::Result::Ok(Response::new(String::new())));
            builder.serve_connection(Io::new(stream), respond).await
        });

        let layer = fleet.layer(&without_retry());
        assert!(fleet.send(&layer, &(Method::POST, Version::HTTP_2), 0).await);
        assert_eq!(*fleet.dialed.lock().unwrap(), ["a", "b"]);
        Ok(())
    });
}

async fn a_post_fails_over_on_real_sockets(rt: impl Network) -> anyhow::Result<()> {
    let server = Running::local(&rt, Server::builder(), Router::new().fallback(async || "hello"));
    let (network, port) = (rt.clone(), server.address.port());
    let connect = move |name: String, _| {
        let network = network.clone();
        async move {
            if name == "a" {
                pending::<()>().await;
            }
            network.dial("127.0.0.1", port).await
        }
    };
    let settings = PolicySettings { deadline: None, timeout: None, ..PolicySettings::default() };
    let layer = ClientLayer::with_settings(&rt, &settings)?.upstreams(["http://a", "http://b"])?;
    let client = layer.wrap(Client::builder().connector(connect).build(&rt)?);

    assert_eq!(client.send(Request::post("/").body(String::new())?).await?.status(), 200);
    Ok(())
}
on_tokio_and_smol!(a_post_fails_over_on_real_sockets);
