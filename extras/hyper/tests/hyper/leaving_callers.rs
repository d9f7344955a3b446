//! The client recovers although connecting takes longer than its callers wait.

use std::future::pending;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use axum::Router;
use futures_util::future::{join, join_all, poll_immediate};
use http::{Request, Version};
use mtaio::policy::{Endpoints, Policy, PolicySettings};
use mtaio::time::{Deadline, timeout};
use mtaio::{Runtime, RuntimeExt, with_causes};
use mtaio_http::ClientLayer;
use mtaio_hyper::{Client, ClientBuilder, ResponseFuture, Server};
use mtaio_runtime::Network;
use mtaio_sim::net::{Host, Net};
use mtaio_test::callers::{Callers, Dependency, Visits};
use mtaio_tokio::StrictTokio;

use crate::common::*;
use crate::connects::{HTTP1, PROTOCOLS, Protocol};
use crate::tls::Identity;

/// 60 calls. Their slow connect takes 1.3 s.
const CALLERS: Callers = Callers { every: secs(1), leave_after: secs(1), during: secs(60) };

/// A server, and the host of its clients.
struct Api {
    net: Net,
    host: Host,
    protocol: Protocol,
    builder: ClientBuilder,
    /// Each client's connector calls this first.
    delay: Dependency,
}

impl Api {
    fn simulate(
        protocols: &[Protocol],
        response_time: Duration,
        scenario: impl AsyncFn(Self) -> Result<()>,
    ) {
        let identity = Identity::new("api");
        for &protocol in protocols {
            simulate(1, async |net| {
                let mut server = Server::builder();
                if protocol.url.starts_with("https") {
                    server = server.tls(identity.server());
                }
                let rt = net.host("api");
                let router = Router::new().fallback(async move || rt.sleep(response_time).await);
                let _server = Running::simulated(&net, "api", server, router);

                let host = net.host("client");
                let builder = Client::builder().tls(identity.trusted());
                let delay = CALLERS.slow_connect(&host);
                let api = Self { net, host, protocol, builder, delay };
                scenario(api).await.with_context(|| format!("{protocol:?}"))
            });
        }
    }

    fn set_connect_time(&mut self, time: Duration) {
        self.delay = Dependency::new(&self.host, time, Duration::ZERO..Duration::ZERO);
    }

    fn client(&self) -> Client {
        let host = self.host.clone();
        let delay = self.delay.clone();
        let connect = move |name: String, port| {
            let host = host.clone();
            let delay = delay.call();
            async move {
                delay.await?;
                host.dial(&name, port).await
            }
        };
        self.builder.clone().connector(connect).build(&self.host).unwrap()
    }

    fn request(&self) -> Request<String> {
        request(self.protocol.requested, self.protocol.url)
    }

    fn send(&self, client: &Client) -> ResponseFuture {
        client.send(self.request())
    }

    async fn visit(&self, client: &Client, callers: Callers) -> Visits {
        callers.run(&self.host, async |_| self.send(client).await).await
    }
}

fn ensure_served(visits: &Visits, from: Duration, at_least: usize) -> Result<()> {
    let tally = visits.arrived(from..);
    ensure!(tally.served >= at_least, "at least {at_least} callers should be served: {tally:?}");
    Ok(())
}

#[test]
fn only_two_callers_miss_a_connect_that_outlasts_them() {
    Api::simulate(&PROTOCOLS, millis(1), async |api| {
        let client = api.client();
        for _reconnect in 0..2 {
            ensure_served(&api.visit(&client, CALLERS).await, Duration::ZERO, 58)?;
            api.host.sleep(secs(100)).await;
        }
        Ok(())
    });
}

#[test]
fn a_slow_tls_handshake_goes_on_without_its_request() {
    Api::simulate(&PROTOCOLS[2..], millis(1), async |api| {
        // TCP and TLS take one round trip each.
        api.net.set_all_links(LINK.latency(millis(325)));
        let client = api.builder.clone().build(&api.host)?;
        let callers = Callers { during: secs(10), ..CALLERS };
        ensure_served(&api.visit(&client, callers).await, secs(2), 8)
    });
}

#[test]
fn a_connect_goes_on_with_a_timeout_that_was_set() {
    Api::simulate(&PROTOCOLS, millis(1), async |mut api| {
        api.builder = api.builder.connect_timeout(secs(20));
        api.set_connect_time(secs(13));
        let callers = Callers { every: secs(10), leave_after: secs(10), during: secs(60) };
        ensure_served(&api.visit(&api.client(), callers).await, secs(20), 4)
    });
}

/// While a request with such a deadline waits, its connect only gets 5 s.
#[test]
fn a_callers_deadline_does_not_shorten_a_connect_that_it_has_left() {
    Api::simulate(&PROTOCOLS, millis(1), async |mut api| {
        api.set_connect_time(millis(5_300));
        let client = api.client();
        let call = async |_| {
            let deadline = Deadline::after(&api.host, millis(900));
            anyhow::Ok(deadline.run(&api.host, api.send(&client)).await??)
        };
        let callers = Callers { during: secs(15), ..CALLERS };
        ensure_served(&callers.run(&api.host, call).await, secs(7), 8)
    });
}

#[test]
fn a_client_layer_recovers_although_its_timeout_is_shorter_than_the_connect() {
    for has_upstreams in [false, true] {
        Api::simulate(&PROTOCOLS, millis(1), async |api| {
            let settings = PolicySettings { timeout: Some(secs(1)), ..PolicySettings::default() };
            let mut layer = ClientLayer::with_settings(&api.host, &settings)?;
            if has_upstreams {
                layer = layer.upstreams([api.protocol.url])?;
            }
            let client = layer.wrap(api.client());

            let call = async |_| {
                let mut request = api.request();
                if has_upstreams {
                    *request.uri_mut() = "/".parse()?;
                }
                anyhow::Ok(client.send(request).await?)
            };
            let callers = Callers { leave_after: secs(30), during: secs(10), ..CALLERS };
            ensure_served(&callers.run(&api.host, call).await, Duration::ZERO, 10)
        });
    }
}

#[test]
fn endpoints_recover_although_their_timeout_is_shorter_than_the_connect() {
    Api::simulate(&PROTOCOLS, millis(1), async |api| {
        let client = api.client();
        let endpoints = Endpoints::in_order([api.protocol.url]).build(&api.host)?;
        let policy = Policy::builder(&api.host).timeout(secs(1)).build()?;
        let send = |url: Arc<&str>, _| client.send(request(api.protocol.requested, &url));

        let callers = Callers { leave_after: secs(30), during: secs(10), ..CALLERS };
        let visits = callers.run(&api.host, async |_| endpoints.run(&policy, send).await).await;
        ensure_served(&visits, secs(2), 8)
    });
}

/// The third request gets the connection with 0.7 s left, and closes it when it leaves.
#[test]
fn a_new_request_gets_the_connection_if_a_waiting_one_had_too_little_time() {
    Api::simulate(&[HTTP1], millis(800), async |api| {
        ensure_served(&api.visit(&api.client(), CALLERS).await, secs(5), 55)
    });
}

#[test]
fn concurrent_callers_recover() {
    for connect_time in [millis(1_300), millis(2_500)] {
        Api::simulate(&PROTOCOLS[..2], millis(150), async |mut api| {
            api.set_connect_time(connect_time);
            let callers = Callers { every: millis(100), during: secs(40), ..CALLERS };
            ensure_served(&api.visit(&api.client(), callers).await, secs(35), 50)
        });
    }
}

#[test]
fn a_connect_that_hangs_in_the_background_is_replaced_after_its_timeout() {
    Api::simulate(&PROTOCOLS, millis(1), async |mut api| {
        api.delay = Dependency::new(&api.host, millis(1_300), Duration::ZERO..secs(5));
        let callers = Callers { during: secs(20), ..CALLERS };
        ensure_served(&api.visit(&api.client(), callers).await, secs(10), 10)
    });
}

#[test]
fn a_connect_that_hangs_in_the_background_delays_no_failover_to_its_host() {
    Api::simulate(&[HTTP1], millis(1), async |mut api| {
        api.delay = Dependency::new(&api.host, millis(1), Duration::ZERO..millis(200));
        let client = api.client();
        let callers = Callers { every: millis(100), leave_after: millis(100), during: millis(200) };
        assert_eq!(api.visit(&client, callers).await.arrived(..).left, 2);

        api.net.partition(["client"], [api.net.host("off").name()]);
        let layer = ClientLayer::new(&api.host)?.upstreams(["http://off", "http://api"])?;
        let client = layer.wrap(client);
        timeout(&api.host, millis(5_100), client.send(request(Version::HTTP_11, "/"))).await??;
        Ok(())
    });
}

#[test]
fn one_connect_outlives_its_requests_until_it_times_out_or_the_client_is_dropped() {
    Api::simulate(&PROTOCOLS[..2], millis(1), async |api| {
        let connects = Arc::new(());
        let running = || Arc::strong_count(&connects) - 1;
        let weak = Arc::downgrade(&connects);
        let host = api.host.clone();
        let connect = move |name: String, port| {
            let host = host.clone();
            let running = weak.upgrade();
            async move {
                let _running = running;
                host.dial(&name, port).await
            }
        };
        let client = Client::builder().connector(connect).build(&api.host)?;
        api.net.set_all_links(LINK.hanging_connects(1.0));

        let callers = Callers { during: secs(5), ..CALLERS };
        join(api.visit(&client, callers), api.host.sleep(secs(8))).await;
        assert_eq!(running(), 1);
        api.host.sleep(secs(2)).await;
        assert_eq!(running(), 0);

        join(api.visit(&client, callers), api.host.sleep(secs(6))).await;
        assert_eq!(running(), 1);
        drop(client);
        api.host.sleep(millis(1)).await;
        assert_eq!(running(), 0);
        Ok(())
    });
}

#[test]
fn a_connect_that_outlasts_the_clients_limit_fails_and_names_the_setting() {
    Api::simulate(&PROTOCOLS, millis(1), async |mut api| {
        api.set_connect_time(millis(8_100));
        let client = api.client();
        let callers = Callers { during: secs(12), ..CALLERS };
        assert_eq!(api.visit(&client, callers).await.arrived(..).served, 0);

        let start = api.host.now();
        let text = with_causes(&api.send(&client).await.unwrap_err());
        assert!(text.ends_with("exceeded `connect_timeout`: timed out after 8s"), "{text}");
        assert_eq!(api.host.now() - start, secs(8));
        Ok(())
    });
}

/// Its own connect may be waiting for that connection to close, as under a limit on connections.
#[test]
fn a_waiting_request_gets_the_connection_if_no_new_one_takes_it() {
    Api::simulate(&PROTOCOLS, millis(1), async |mut api| {
        api.delay = Dependency::new(&api.host, millis(1_300), millis(40_500)..secs(60));
        let start = api.host.now();
        let client = api.client();
        let visits = api.visit(&client, Callers { during: secs(3), ..CALLERS }).await;
        ensure_served(&visits, secs(2), 1)?;

        // The connection has expired by now. One more caller leaves, and later connects hang.
        api.host.sleep_until(start + secs(40)).await;
        api.visit(&client, Callers { during: secs(1), ..CALLERS }).await;
        timeout(&api.host, secs(2), api.send(&client)).await??;
        Ok(())
    });
}

#[test]
fn a_connection_that_has_closed_while_unused_fails_no_request() {
    Api::simulate(&PROTOCOLS[..2], millis(1), async |api| {
        let host = api.net.host("other");
        let listener = host.listen(80)?;
        let client = api.client();
        let send = || client.send(request(api.protocol.requested, "http://other/"));
        Callers { during: secs(2), ..CALLERS }.run(&api.host, async |_| send().await).await;
        drop(listener.accept().await?);
        drop(listener);

        let _server = Running::simulated(&api.net, "other", Server::builder(), hello());
        api.host.sleep(secs(1)).await;
        send().await?;
        assert_eq!(api.delay.calls(), 3);
        Ok(())
    });
}

#[test]
fn background_connects_are_limited_to_one_for_each_pool() {
    Api::simulate(&PROTOCOLS[..2], millis(1), async |api| {
        let connects = Arc::new(());
        let weak = Arc::downgrade(&connects);
        let host = api.host.clone();
        let connect = move |_: String, port| {
            let host = host.clone();
            let running = weak.upgrade();
            async move {
                let _running = running;
                host.dial("api", port).await
            }
        };
        let client = Client::builder().max_hosts(3).connector(connect).build(&api.host)?;
        api.net.set_all_links(LINK.hanging_connects(1.0));

        let callers = Callers { every: millis(10), leave_after: millis(20), during: millis(50) };
        for number in 0..10 {
            let url = format!("http://host-{number}/");
            let send = async |_| client.send(request(api.protocol.requested, &url)).await;
            callers.run(&api.host, send).await;
        }
        api.host.sleep(millis(1)).await;
        assert_eq!(Arc::strong_count(&connects) - 1, 3);
        Ok(())
    });
}

#[test]
fn an_unpolled_request_does_not_hold_the_connection_that_it_has_waited_for() {
    Api::simulate(&[HTTP1], millis(1), async |api| {
        let client = api.client();
        api.visit(&client, Callers { during: secs(2), ..CALLERS }).await;
        let mut unpolled = api.send(&client);
        assert!(poll_immediate(&mut unpolled).await.is_none());

        api.host.sleep(secs(1)).await;
        timeout(&api.host, millis(100), api.send(&client)).await??;
        unpolled.await?;
        Ok(())
    });
}

/// `StrictTokio` panics if it has to spawn a task there. Catching that is not enough, since a program
/// may abort on panics.
#[test]
fn connecting_requests_can_be_dropped_outside_their_runtime() -> Result<()> {
    static HAS_UNWOUND: AtomicBool = AtomicBool::new(false);
    struct Connecting;
    impl Drop for Connecting {
        fn drop(&mut self) {
            HAS_UNWOUND.fetch_or(std::thread::panicking(), Ordering::Relaxed);
        }
    }

    let connect = async |_, _| {
        let _connecting = Connecting;
        pending::<io::Result<<Host as Network>::Stream>>().await
    };
    let client = Client::builder().connector(connect).build(&StrictTokio)?;
    let send = |_| client.send(request(Version::HTTP_11, "http://api/"));
    let mut requests = join_all((0..3).map(send));

    let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build()?;
    assert!(runtime.block_on(poll_immediate(&mut requests)).is_none());
    drop(requests);
    assert!(!HAS_UNWOUND.load(Ordering::Relaxed));
    Ok(())
}
