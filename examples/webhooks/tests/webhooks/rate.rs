//! The rate per customer.

use std::net::IpAddr;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use axum::extract::Path;
use axum::routing::post;
use axum::{Extension, Router};
use mtaio::settings::WithRest;
use mtaio::{CancellationToken, Runtime, RuntimeExt};
use mtaio_hyper::Peer;
use mtaio_jobs::MemoryStore;
use mtaio_jobs::store::JobStore;
use mtaio_sim::Sim;
use mtaio_sim::net::{Host, Net};
use mtaio_sim::redis::Redis;
use webhooks::{Service, Webhooks};

use crate::{serve, settings, submit};

/// The customer, time and sender of each delivery.
type Received = Arc<Mutex<Vec<(String, Duration, IpAddr)>>>;

fn start_customers(host: &Host) -> Received {
    let received = Received::default();
    let (rt, start, record) = (host.clone(), host.now(), Arc::clone(&received));
    let accept = async move |Path(name): Path<String>, peer: Extension<Peer>| {
        record.lock().unwrap().push((name, rt.now() - start, peer.ip()));
    };
    serve(host, Router::new().route("/{customer}", post(accept)));
    received
}

/// Starts a replica whose customers have this rate, with a burst of 2.
fn start(host: &Host, rate: &str, store: impl JobStore) -> Webhooks {
    let text = include_str!("../../webhooks.toml")
        .replace("50/s", rate)
        .replace("burst = 10", "burst = 2");
    let settings: WithRest<Service> = toml::from_str(&text).unwrap();
    let hooks = Webhooks::new(host, &settings.service, store).unwrap();
    let delivering = hooks.clone();
    host.spawn(async move { delivering.deliver(&CancellationToken::new()).await }).detach();
    hooks
}

#[test]
fn a_delivery_that_waits_for_its_rate_holds_no_worker() {
    /// More than there are workers.
    const CUSTOMERS: usize = 70;
    Sim::run(0, |rt| async move {
        let net = Net::new(&rt);
        let received = start_customers(&net.host("customers"));
        let hooks = start(&net.host("webhooks"), "1/min", MemoryStore::new());
        for event in 0..3 * CUSTOMERS {
            submit(&hooks, &(event % CUSTOMERS).to_string(), &event.to_string()).await;
        }
        rt.sleep(Duration::from_secs(10)).await;
        assert_eq!(received.lock().unwrap().len(), 2 * CUSTOMERS);
        submit(&hooks, "newcomer", "welcome").await;
        rt.sleep(Duration::from_secs(1)).await;
        assert_eq!(received.lock().unwrap().last().unwrap().0, "newcomer");
        rt.sleep(Duration::from_mins(1)).await;
        assert_eq!(received.lock().unwrap().len(), 3 * CUSTOMERS + 1);
    });
}

#[test]
fn the_rate_holds_over_replicas() {
    const EVENTS: usize = 30;
    Sim::run(0, |rt| async move {
        let net = Net::new(&rt);
        let received = start_customers(&net.host("customers"));
        Redis::new(&rt).listen(&net.host("redis"), 6379).unwrap();
        let mut service = settings().rest;
        service.jobs = "redis://redis".to_owned();
        let hosts = ["one", "two", "three"].map(|name| net.host(name));
        let replicas =
            hosts.each_ref().map(|host| start(host, "1/s", service.open_store(host).unwrap()));
        for event in 0..EVENTS {
            submit(&replicas[event % 3], "ada", &event.to_string()).await;
        }
        // The replica that takes over doesn't get a fresh burst.
        rt.sleep(Duration::from_millis(10_500)).await;
        let sender = received.lock().unwrap().last().unwrap().2;
        hosts.iter().find(|host| host.ip() == sender).unwrap().crash();
        rt.sleep(Duration::from_secs(40)).await;

        let received = received.lock().unwrap();
        assert_eq!(received.len(), EVENTS);
        for (index, (_, time, _)) in received.iter().enumerate().skip(2) {
            assert!(*time >= Duration::from_secs(index as u64 - 1), "too early: {received:?}");
        }
    });
}
