//! The whole service in the simulator: three instances, Redis, the upstream service and their
//! clients, with slow and broken connections, a partition and a crash.

use std::time::Duration;

use axum::Router;
use http::Request;
use http_body_util::BodyExt;
use mtaio::time::timeout;
use mtaio::{CancellationToken, Instant, Runtime, RuntimeExt};
use mtaio_hyper::{Client, Server};
use mtaio_sim::net::{Host, Link, Net};
use mtaio_sim::redis::Redis;
use mtaio_sim::{Explore, Sim};
use simulated_service::{FailedRemoval, Fleet, instance};

const INSTANCES: [&str; 3] = ["seats-1", "seats-2", "seats-3"];

const FAULTS: Link = Link::new()
    .latency(Duration::from_millis(1))
    .jitter(Duration::from_millis(20))
    .partial_io(0.05)
    .resets(0.05)
    .half_open(0.02)
    .refused_connects(0.02);

/// Delays that stay within the service's timeouts, and no other faults.
const DELAYS: Link = Link::new().latency(Duration::from_millis(1)).jitter(Duration::from_millis(2));

/// Serves `router` on port 80 of a host.
fn start(host: &Host, router: Router) {
    let server = Server::bind(host, "0.0.0.0:80").unwrap();
    host.spawn_named("server", server.serve(router, &CancellationToken::new())).detach();
}

fn start_instance(host: &Host, removal: FailedRemoval) {
    start(host, instance(host, "redis://redis", "http://fleet", removal).unwrap());
}

/// The whole service, and the network that connects it.
fn start_all(rt: &Sim, link: Link, removal: FailedRemoval) -> Net {
    let net = Net::new(rt);
    net.set_all_links(link);
    start(&net.host("fleet"), Fleet::new().router());
    Redis::new(rt).listen(&net.host("redis"), 6379).unwrap();
    for name in INSTANCES {
        start_instance(&net.host(name), removal);
    }
    net
}

/// Sends a request to an instance. Returns the body of a successful response.
async fn call(host: &Host, method: &str, to: &str, seats: &str) -> Option<String> {
    let request = Request::builder().method(method).uri(format!("http://{to}/seats/N10156"));
    let exchange = async {
        let response = Client::new(host).send(request.body(seats.to_owned()).unwrap()).await.ok();
        let body = response.filter(|response| response.status().is_success())?.collect().await;
        String::from_utf8(body.ok()?.to_bytes().into()).ok()
    };
    timeout(host, Duration::from_secs(3), exchange).await.ok()?
}

/// Once a change has succeeded, all instances return the new seats.
async fn all_learn_of_a_change(rt: Sim, link: Link, removal: FailedRemoval) {
    let net = start_all(&rt, link, removal);
    let customers = INSTANCES.map(|name| {
        let host = net.host("customer");
        rt.spawn_named("customer", async move {
            for _ in 0..2 {
                call(&host, "GET", name, "").await;
            }
        })
    });
    let host = net.host("operator");
    let operator = rt.spawn_named("operator", async move {
        while call(&host, "PUT", "seats-1", "60").await.is_none() {
            host.sleep(Duration::from_millis(100)).await;
        }
    });
    if rt.buggify(0.3) {
        net.partition(["seats-1"], ["redis"]);
        rt.sleep(Duration::from_secs(2)).await;
        net.heal();
    }
    for name in ["seats-1", "seats-2"] {
        if rt.buggify(0.3) {
            start_instance(&net.host(name).restart(), removal);
        }
    }
    for task in customers.into_iter().chain([operator]) {
        task.await.unwrap();
    }

    // New connections work from now on, so that a timeout in the check isn't mistaken for stale
    // data.
    net.set_all_links(DELAYS);
    // Stale seats may stay in an instance's cache for a while, but not in the shared one.
    let (host, end) = (net.host("customer"), rt.now() + Duration::from_secs(5));
    for name in INSTANCES {
        while call(&host, "GET", name, "").await.is_none_or(|seats| seats != "60") {
            assert!(rt.now() < end, "an instance returned stale seats:\n{name}");
            rt.sleep(Duration::from_millis(500)).await;
        }
    }
}

#[test]
fn no_instance_returns_old_seats() {
    let explored = Sim::explore(Explore::new().seeds(0..60), |rt| {
        all_learn_of_a_change(rt, FAULTS, FailedRemoval::Reported)
    });
    println!("{explored:?}");
}

#[test]
fn the_mistake_is_found_and_shrunk() {
    let failure = Sim::try_explore(Explore::new().seeds(0..1_000), |rt| {
        all_learn_of_a_change(rt, DELAYS, FailedRemoval::Ignored)
    });
    let failure = failure.unwrap_err();
    println!("{failure}");
    assert!(
        failure.panic_message().unwrap().starts_with("an instance returned stale seats"),
        "{failure}"
    );
    assert!(failure.replay().unwrap().len() <= 3, "{failure}");
}

#[test]
fn all_instances_share_one_rate_limit() {
    Sim::run(0, |rt| async move {
        let net = start_all(&rt, Link::new(), FailedRemoval::Reported);
        let calls = [(); 20].map(|()| INSTANCES).concat().into_iter().map(|name| {
            let host = net.host("customer");
            rt.spawn(async move { call(&host, "GET", name, "").await.is_some() })
        });
        for call in calls.collect::<Vec<_>>() {
            assert!(call.await.unwrap());
        }
        // 60 requests: a burst of 20, and then 100 per second.
        let took = rt.now() - Instant::ZERO;
        assert!((380..450).contains(&took.as_millis()), "{took:?}");
    });
}
