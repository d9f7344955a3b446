//! Breakers, endpoints, shared limiters and the runtime's lag.

use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use futures::{AsyncReadExt, AsyncWriteExt};
use mtaio::limit::Rate;
use mtaio::monitor::{Page, Registry};
use mtaio::policy::{Endpoints, Policy, Retry, UnlessPermanent};
use mtaio::{Runtime, RuntimeExt};
use mtaio_redis::limit::SharedRateLimiter;
use mtaio_sim::net::{Host, Link};
use mtaio_test::ms;

use super::{World, node, outcomes};
use crate::support::{MINUTE, SECOND};

/// Starts a healthy server, which replies to each connection after 100 ms.
pub(super) fn start_server(world: &World, name: &str) {
    let host = world.net.host(name);
    let listener = host.listen(80).unwrap();
    let server = host.clone().spawn(async move {
        while let Ok((mut connection, _)) = listener.accept().await {
            let delay = host.sleep(ms(100));
            let reply = async move {
                delay.await;
                connection.write_all(&[0]).await
            };
            host.spawn(reply).detach();
        }
    });
    server.detach();
}

pub(super) async fn call(api: &Host, server: &str) -> anyhow::Result<()> {
    let mut connection = api.connect(&format!("{server}:80")).await?;
    Ok(connection.read_exact(&mut [0]).await?)
}

/// The times at which a stall begins, after the calls have started.
const IN_FLIGHT: Duration = Duration::from_millis(50);
const AFTER_THE_REPLIES: Duration = Duration::from_millis(500);

/// Returns whether calls succeed right after the stall, 4 s later, and 6 s later.
fn standard_policy(stall_at: Duration) -> Vec<[bool; 3]> {
    outcomes(async |world| {
        start_server(&world, "prices");
        let policy = Arc::new(Policy::standard(&world.api, UnlessPermanent));
        let request = || {
            let api = world.api.clone();
            let policy = Arc::clone(&policy);
            world.api.spawn(async move { policy.run(|_| call(&api, "prices")).await.is_ok() })
        };
        let requests = Vec::from_iter((0..20).map(|_| request()));
        world.rt.sleep(stall_at).await;

        world.api.stall(15 * SECOND);
        world.rt.sleep(15 * SECOND + ms(1)).await;
        let resumed = world.rt.now();
        let later = [0, 4, 6].map(async |seconds| {
            world.rt.sleep_until(resumed + seconds * SECOND).await;
            request().await.unwrap()
        });
        let later = join_all(later).await;
        join_all(requests).await;
        later.try_into().unwrap()
    })
}

#[test]
fn a_breaker_can_open_for_5_s_only_if_calls_were_in_flight() {
    assert_eq!(standard_policy(AFTER_THE_REPLIES), [[true; 3]]);
    assert_eq!(standard_policy(IN_FLIGHT), [[false, false, true], [true; 3]]);
}

/// Returns the endpoint that serves the first call after the stall.
fn next_endpoint(stall_at: Duration) -> Vec<&'static str> {
    outcomes(async |world| {
        start_server(&world, "near");
        start_server(&world, "far");
        let endpoints = Endpoints::in_order(["near", "far"]).build(&world.api).unwrap();
        let policy = Policy::builder(&world.api)
            .retry(Retry::builder().any_error().build().unwrap())
            .timeout(SECOND);
        let client = Arc::new((endpoints, policy.build().unwrap()));
        let request = || {
            let api = world.api.clone();
            let client = Arc::clone(&client);
            world.api.spawn(async move {
                let (endpoints, policy) = &*client;
                let attempt = |name: Arc<&'static str>, _| {
                    let api = api.clone();
                    let name = *name;
                    async move { call(&api, name).await.map(|()| name) }
                };
                endpoints.run(policy, attempt).await.unwrap()
            })
        };
        let requests = Vec::from_iter((0..10).map(|_| request()));
        world.rt.sleep(stall_at).await;

        world.api.stall(MINUTE);
        world.rt.sleep(MINUTE).await;
        join_all(requests).await;
        request().await.unwrap()
    })
}

#[test]
fn a_healthy_endpoint_can_be_ejected_only_if_calls_were_in_flight() {
    assert_eq!(next_endpoint(AFTER_THE_REPLIES), ["near"]);
    assert_eq!(next_endpoint(IN_FLIGHT), ["far", "near"]);
}

/// Returns whether a shared limiter has had an outage. The stall is longer than the node's timeout.
fn has_outage(latency: Duration, stall_at: Duration) -> Vec<bool> {
    outcomes(async |World { rt, net, api, .. }| {
        net.set_all_links(Link::new().latency(latency));
        let node = node().connect(&api).unwrap();
        let limiter = SharedRateLimiter::builder(&node, "calls", Rate::per_second(5).unwrap(), 1);
        let limiter = limiter.build(&api).unwrap();
        limiter.acquire().await.unwrap();
        rt.sleep(ms(300)).await;

        let caller = limiter.clone();
        let call = api.spawn(async move { caller.acquire().await });
        rt.sleep(stall_at).await;
        api.stall(MINUTE);
        rt.sleep(MINUTE).await;

        let results = [call.await.unwrap(), limiter.acquire().await];
        assert_eq!(results.iter().any(Result::is_err), limiter.stats().failed > 0);
        limiter.stats().failed > 0
    })
}

#[test]
fn a_shared_limiters_call_in_flight_can_start_an_outage_if_reconnecting_is_slow() {
    assert_eq!(has_outage(ms(10), ms(1)), [false, true]);
    assert_eq!(has_outage(ms(1), ms(1)), [false]);
    assert_eq!(has_outage(ms(10), AFTER_THE_REPLIES), [false]);
}

#[test]
fn the_runtimes_lag_is_a_problem_for_about_a_minute_after_each_stall() {
    outcomes(async |World { rt, api, .. }| {
        let registry = Registry::new();
        registry.watch_runtime("main", &api).unwrap();
        let page = Page::new(&api, "shop", &registry);
        rt.sleep(SECOND).await;

        for _ in 0..2 {
            assert_eq!(page.problems().len(), 0);
            api.stall(10 * SECOND);
            rt.sleep((10 + 45) * SECOND).await;
            assert_eq!(page.problems().len(), 1);
            rt.sleep(30 * SECOND).await;
        }
    });
}
