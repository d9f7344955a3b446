//! Two replicas share a Redis, which takes one line in their settings.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use axum::extract::Path;
use axum::routing::post;
use axum::{Extension, Router};
use mtaio::{CancellationToken, RuntimeExt};
use mtaio_hyper::Peer;
use mtaio_sim::Sim;
use mtaio_sim::net::{Host, Net};
use mtaio_sim::redis::Redis;
use webhooks::Webhooks;

use crate::{serve, settings, submit};

const EVENTS: usize = 60;

/// The bodies that each customer got, each with the replica that sent it.
type Accepted = Arc<Mutex<BTreeMap<String, Vec<(String, IpAddr)>>>>;

/// Starts a replica, as `main` does.
fn start(host: &Host) -> Webhooks {
    let mut settings = settings();
    settings.rest.jobs = "redis://redis".to_owned();
    let store = settings.rest.open_store(host).unwrap();
    let hooks = Webhooks::new(host, &settings.service, store).unwrap();
    let delivering = hooks.clone();
    host.spawn(async move { delivering.deliver(&CancellationToken::new()).await }).detach();
    hooks
}

fn start_customers(host: &Host) -> Accepted {
    let accepted = Accepted::default();
    let (rt, record) = (host.clone(), Arc::clone(&accepted));
    let accept = async move |Path(name): Path<String>, peer: Extension<Peer>, body: String| {
        rt.sleep(Duration::from_millis(20)).await;
        record.lock().unwrap().entry(name).or_default().push((body, peer.ip()));
    };
    serve(host, Router::new().route("/{customer}", post(accept)));
    accepted
}

#[test]
fn replicas_share_deliveries_and_take_over() {
    Sim::run(1, |rt| async move {
        let net = Net::new(&rt);
        let accepted = start_customers(&net.host("customers"));
        Redis::new(&rt).listen(&net.host("redis"), 6379).unwrap();
        let [one, two] = ["one", "two"].map(|name| net.host(name));
        let mut replicas = vec![start(&one)];
        for event in 0..EVENTS {
            let to = if event > EVENTS / 2 { 1 } else { event % 2 };
            submit(&replicas[to], &(event % 3).to_string(), &format!("{event:02}")).await;
            if event == 0 {
                // Idle replicas race for each delivery, so the first gets a head start to win at least one.
                rt.sleep(Duration::from_millis(5)).await;
                replicas.push(start(&two));
            } else if event == EVENTS / 2 {
                rt.sleep(Duration::from_millis(200)).await;
                one.crash();
            }
        }
        // The deliveries of a dead replica are free after its lease of 30 s.
        rt.sleep(Duration::from_mins(1)).await;
        let accepted = accepted.lock().unwrap();
        let by_one = accepted.values().flatten().filter(|(_, sender)| *sender == one.ip()).count();
        assert!(by_one > 0 && by_one < EVENTS, "both replicas should deliver events: {accepted:?}");
        for (customer, bodies) in &*accepted {
            let mut bodies: Vec<&String> = bodies.iter().map(|(body, _)| body).collect();
            assert!(bodies.is_sorted(), "customer {customer} got {bodies:?}");
            bodies.dedup();
            assert_eq!(bodies.len(), EVENTS / 3, "customer {customer} got {bodies:?}");
        }
    });
}
