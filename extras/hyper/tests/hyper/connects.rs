//! Requests that aren't polled, or are dropped, while a connection opens.

use std::error::Error;
use std::future::pending;
use std::io;
use std::panic::AssertUnwindSafe;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use anyhow::{Context, Result};
use axum::Router;
use futures_util::future::{join, join_all, maybe_done, poll_immediate, try_join_all};
use futures_util::{FutureExt, StreamExt, stream};
use http::{Request, Version};
use hyper_util::client::legacy;
use mtaio::policy::PolicySettings;
use mtaio::time::timeout;
use mtaio::{Runtime, RuntimeExt, with_causes};
use mtaio_http::ClientLayer;
use mtaio_hyper::{Client, ResponseFuture, Server};
use mtaio_runtime::Network;
use mtaio_sim::net::{Host, Net};
use mtaio_test::callers::Callers;

use crate::common::*;
use crate::tls::Identity;

#[derive(Clone, Copy, Debug)]
pub(crate) struct Protocol {
    pub(crate) url: &'static str,
    pub(crate) requested: Version,
    used: Version,
}

pub(crate) const HTTP1: Protocol =
    Protocol { url: "http://api/", requested: Version::HTTP_11, used: Version::HTTP_11 };
const HTTP2: Protocol = Protocol { requested: Version::HTTP_2, used: Version::HTTP_2, ..HTTP1 };
const HTTP2_OVER_TLS: Protocol = Protocol { url: "https://api:80/", ..HTTP2 };
const NEGOTIATED: Protocol = Protocol { requested: Version::HTTP_11, ..HTTP2_OVER_TLS };
pub(crate) const PROTOCOLS: [Protocol; 4] = [HTTP1, HTTP2, HTTP2_OVER_TLS, NEGOTIATED];

/// A server that records the bodies it receives, and its client.
struct Api {
    net: Net,
    host: Host,
    protocol: Protocol,
    identity: Identity,
    client: Client,
    received: Arc<Mutex<Vec<String>>>,
    server: Option<Running>,
}

impl Api {
    fn simulate(protocols: &[Protocol], seeds: u64, scenario: impl AsyncFn(Self) -> Result<()>) {
        for &protocol in protocols {
            simulate(seeds, async |net| {
                let api = Self::start(net, protocol).await?;
                scenario(api).await.with_context(|| format!("{protocol:?}"))
            });
        }
    }

    async fn start(net: Net, protocol: Protocol) -> Result<Self> {
        let host = net.host("client");
        let identity = Identity::new("api");
        let client = Client::builder().tls(identity.trusted()).build(&host)?;
        let received = Arc::default();

        let mut api = Self { net, host, protocol, identity, client, received, server: None };
        api.restart().await?;
        Ok(api)
    }

    async fn restart(&mut self) -> Result<()> {
        if let Some(server) = self.server.take() {
            server.shut_down().await?;
            self.host.sleep(secs(1)).await;
        }

        let mut builder = Server::builder();
        if self.protocol.url.starts_with("https") {
            builder = builder.tls(self.identity.server());
        }
        let received = Arc::clone(&self.received);
        let record = async move |body: String| received.lock().unwrap().push(body);
        let router = Router::new().fallback(record);
        self.server = Some(Running::simulated(&self.net, "api", builder, router));
        Ok(())
    }

    fn request(&self, body: &str) -> Request<String> {
        let request = Request::post(self.protocol.url).version(self.protocol.requested);
        request.body(body.to_owned()).unwrap()
    }

    fn post(&self, body: &str) -> ResponseFuture {
        self.client.send(self.request(body))
    }

    /// Starts a request, and polls it once.
    async fn begin(&self, body: &str) -> ResponseFuture {
        let mut response = self.post(body);
        assert!(poll_immediate(&mut response).await.is_none());
        response
    }

    fn take_received(&self) -> Vec<String> {
        std::mem::take(&mut self.received.lock().unwrap())
    }

    /// The first page needs no request, so the loop's body runs while the others are connecting.
    async fn read_pages(&self, work: Duration) -> Result<()> {
        let page = async |number| match number {
            0 => {
                self.host.sleep(Duration::from_micros(100)).await;
                Ok(())
            }
            _ => self.post("page").await.map(drop),
        };

        let mut pages = stream::iter(0..4).map(page).buffered(4);
        while let Some(page) = pages.next().await {
            page?;
            self.host.sleep(work).await;
            let response = timeout(&self.host, secs(1), self.post("detail")).await??;
            assert_eq!(response.version(), self.protocol.used);
        }

        let mut received = self.take_received();
        received.sort();
        assert_eq!(received, [&["detail"; 4][..], &["page"; 3]].concat());
        Ok(())
    }
}

#[test]
fn a_buffered_loop_finishes_while_a_connection_opens_or_reopens() {
    Api::simulate(&PROTOCOLS, 3, async |mut api| {
        api.read_pages(Duration::ZERO).await.context("at first")?;

        api.restart().await?;
        api.read_pages(Duration::ZERO).await.context("after a restart")?;

        api.host.sleep(secs(31)).await;
        api.read_pages(Duration::ZERO).await.context("after the idle timeout")
    });
}

/// The connect timeout is 8 s, and the server closes an unused connection after 10 s.
#[test]
fn a_loop_body_may_outlast_the_timeouts_of_a_new_http2_connection() {
    for work in [2, 9, 15, 100] {
        let protocols = [HTTP2, HTTP2_OVER_TLS, NEGOTIATED];
        Api::simulate(&protocols, 1, async |api| api.read_pages(secs(work)).await);
    }
}

#[test]
fn a_connection_that_ends_while_its_request_is_unpolled_is_replaced() {
    Api::simulate(&[HTTP2, HTTP2_OVER_TLS], 2, async |mut api| {
        // The server has sent its `GOAWAY`, but hasn't closed the connection yet.
        let idle = api.begin("idle").await;
        api.host.sleep(millis(10_500)).await;
        idle.await.context("after a GOAWAY")?;

        api.restart().await?;
        let idle = api.begin("idle").await;
        api.host.sleep(millis(100)).await;
        api.server = None;
        api.host.sleep(millis(100)).await;
        api.restart().await?;

        api.post("other").await.context("after a crash")?;
        idle.await?;
        assert_eq!(api.take_received(), ["idle", "other", "idle"]);
        Ok(())
    });
}

#[test]
fn a_request_that_stops_at_any_await_holds_up_no_other() {
    for polls in 1..=8 {
        Api::simulate(&PROTOCOLS, 1, async |api| {
            // Without TLS, even the HTTP/2 preface has to wait for room.
            let buffer = if api.protocol.url == HTTP2.url { 16 } else { 128 };
            api.net.set_all_links(LINK.buffer(buffer));

            let mut idle = Box::pin(maybe_done(api.post("idle")));
            for _ in 0..polls {
                poll_immediate(&mut idle).await;
                api.host.sleep(millis(10)).await;
            }
            timeout(&api.host, secs(1), api.post("other")).await??;

            (&mut idle).await;
            idle.as_mut().take_output().unwrap()?;
            assert_eq!(api.take_received().len(), 2);
            Ok(())
        });
    }
}

#[test]
fn a_request_is_not_sent_while_it_is_unpolled_or_after_it_is_dropped() {
    Api::simulate(&PROTOCOLS, 8, async |api| {
        let dropped = api.begin("dropped").await;
        let unpolled = api.begin("unpolled").await;
        let leave = async {
            api.host.sleep(millis(api.host.entropy() % 20)).await;
            drop(dropped);
        };
        join(api.post("polled"), leave).await.0?;

        api.host.sleep(secs(2)).await;
        assert_eq!(api.take_received(), ["polled"]);

        unpolled.await?;
        assert_eq!(api.take_received(), ["unpolled"]);
        Ok(())
    });
}

#[test]
fn a_post_that_times_out_during_the_connect_is_reported_as_unsent() {
    Api::simulate(&PROTOCOLS, 2, async |api| {
        api.net.set_all_links(LINK.latency(secs(1)));
        let settings = PolicySettings { timeout: Some(millis(500)), ..PolicySettings::default() };
        let client = ClientLayer::with_settings(&api.host, &settings)?.wrap(api.client.clone());

        for result in join_all(["a", "b"].map(|body| client.send(api.request(body)))).await {
            let expected = "the request timed out (no host has received the request)";
            assert_eq!(result.unwrap_err().to_string(), expected);
        }

        api.post("later").await?;
        assert_eq!(api.take_received(), ["later"]);
        Ok(())
    });
}

#[test]
fn the_connect_of_an_unpolled_request_times_out_for_those_that_share_it() {
    Api::simulate(&[HTTP2], 3, async |api| {
        api.net.set_all_links(LINK.hanging_connects(1.0));
        let start = api.host.now();
        let idle = api.begin("idle").await;

        for result in join_all([api.post("a"), api.post("b")]).await {
            let error = result.unwrap_err();
            assert!(error.is_connect() && with_causes(&error).ends_with("timed out after 8s"));
        }
        assert_eq!(api.host.now() - start, secs(8));

        api.net.set_all_links(LINK);
        api.post("later").await?;

        let error = idle.await.unwrap_err();
        assert!(error.source().unwrap().downcast_ref().is_some_and(legacy::Error::is_connect));
        assert_eq!(api.take_received(), ["later"]);
        Ok(())
    });
}

#[test]
fn callers_that_leave_a_hanging_connect_are_served_once_the_host_is_back() {
    for leave_after in [secs(2), secs(6)] {
        Api::simulate(&PROTOCOLS, 2, async |mut api| {
            for _outage in 0..2 {
                api.net.set_all_links(LINK.hanging_connects(1.0));
                let heal = api.host.sleep(secs(10)).map(|()| api.net.set_all_links(LINK));
                let callers = Callers { every: millis(700), leave_after, during: secs(14) };
                let visits = callers.run(&api.host, async |_| api.post("order").await);
                let (visits, ()) = join(visits, heal).await;

                let early = visits.arrived(..secs(4));
                assert_eq!(early.left, early.total());
                visits.assert_served(secs(10)..);

                api.restart().await?;
                assert_eq!(api.take_received().len(), visits.arrived(..).served);
            }
            Ok(())
        });
    }
}

#[test]
fn a_rarely_polled_request_fails_on_a_server_that_closes_every_connection() {
    simulate(3, async |net| {
        let host = net.host("client");
        let listener = net.host("api").listen(80)?;
        let _server = host.spawn(async move { while listener.accept().await.is_ok() {} });

        let mut response = Client::new(&host).send(request(Version::HTTP_2, "http://api/"));
        for _ in 0..10 {
            if let Some(result) = poll_immediate(&mut response).await {
                assert_eq!(result.unwrap_err().to_string(), "request to http://api:80 failed");
                return Ok(());
            }
            host.sleep(secs(2)).await;
        }
        anyhow::bail!("the request should have failed")
    });
}

#[test]
fn a_panic_in_a_shared_connect_reaches_only_the_request_that_started_it() {
    Api::simulate(&[HTTP2], 3, async |mut api| {
        let host = api.host.clone();
        let healthy_at = host.now() + millis(5);
        let connect = move |name: String, port| {
            let host = host.clone();
            async move {
                if host.now() < healthy_at {
                    host.sleep_until(healthy_at).await;
                    panic!("broken connector");
                }
                host.dial(&name, port).await
            }
        };
        api.client = Client::builder().connector(connect).build(&api.host)?;

        let first = api.begin("first").await;
        api.post("second").await?;

        let panic = AssertUnwindSafe(first).catch_unwind().await.unwrap_err();
        assert_eq!(panic.downcast_ref(), Some(&"broken connector"));
        Ok(())
    });
}

#[test]
fn a_connect_ends_when_its_last_request_leaves() {
    Api::simulate(&[HTTP2], 3, async |mut api| {
        let connects = Arc::new(());
        let weak = Arc::downgrade(&connects);
        let connect = move |_, _| {
            let running = weak.upgrade();
            pending::<io::Result<<Host as Network>::Stream>>().inspect(move |_| drop(running))
        };
        api.client = Client::builder().connector(connect).build(&api.host)?;

        let requests = [api.begin("a").await, api.begin("b").await];
        assert_eq!(Arc::strong_count(&connects) - 1, 1);

        drop(requests);
        api.host.sleep(millis(1)).await;
        assert_eq!(Arc::strong_count(&connects) - 1, 0);
        Ok(())
    });
}

#[test]
fn concurrent_http2_requests_open_one_connection() {
    simulate(5, async |net| {
        let _api = Running::simulated(&net, "api", Server::builder(), hello());
        let host = net.host("client");
        let client = Client::new(&host);
        for _opening in 0..2 {
            let calls = (0..10).map(|_| fetch(&client, Version::HTTP_2, "http://api/peer"));
            let mut peers = try_join_all(calls).await?;
            peers.dedup();
            assert_eq!(peers.len(), 1, "{peers:?}");
            host.sleep(secs(31)).await;
        }
        Ok(())
    });
}

#[test]
fn without_a_pool_each_http2_request_connects_concurrently() {
    Api::simulate(&[HTTP2], 1, async |mut api| {
        api.net.set_all_links(LINK.latency(secs(1)));
        api.client = Client::builder().max_idle_per_host(0).build(&api.host)?;

        timeout(&api.host, secs(5), try_join_all((0..5).map(|_| api.post("order")))).await??;
        Ok(())
    });
}

async fn an_unpolled_request_holds_up_no_other_task(rt: impl Network) -> Result<()> {
    let api = Running::local(&rt, Server::builder(), hello());
    let url = format!("http://{}/", api.address);
    let patient = secs(600);
    let builder =
        Client::builder().connect_timeout(patient).idle_timeout(patient).ping_timeout(patient);

    for _ in 0..5 {
        let client = builder.clone().build(&rt)?;
        let call = || {
            let client = client.clone();
            let url = url.clone();
            async move { fetch(&client, Version::HTTP_2, &url).await }.boxed()
        };

        let mut idle = call();
        let early = poll_immediate(&mut idle).await;
        let others = try_join_all((0..16).map(|_| rt.spawn(call())));
        let others = timeout(&rt, patient, others).await??;

        let own = if let Some(result) = early { result } else { idle.await };
        for result in others.into_iter().chain([own]) {
            assert_eq!(result?, "hello");
        }
    }
    Ok(())
}
on_tokio_and_smol!(an_unpolled_request_holds_up_no_other_task);
