//! A customer that responds with 429 and `Retry-After` gets the delivery again after that time.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use axum::Router;
use axum::http::{HeaderMap, StatusCode};
use axum::routing::post;
use mtaio::{CancellationToken, Runtime, RuntimeExt};
use mtaio_jobs::MemoryStore;
use mtaio_sim::Sim;
use mtaio_sim::net::Net;
use webhooks::Webhooks;

use crate::{serve, settings, submit};

#[test]
fn a_delivery_waits_as_long_as_its_customer_asks() {
    const PAUSE: Duration = Duration::from_mins(2);
    Sim::run(0, |rt| async move {
        let (net, requests) = (Net::new(&rt), Arc::new(Mutex::new(Vec::new())));
        let (clock, seen) = (rt.clone(), Arc::clone(&requests));
        let customer = async move |headers: HeaderMap| {
            let mut seen = seen.lock().unwrap();
            seen.push((clock.now(), headers["idempotency-key"].clone()));
            let status =
                if seen.len() == 1 { StatusCode::TOO_MANY_REQUESTS } else { StatusCode::OK };
            (status, [("retry-after", "120")])
        };
        serve(&net.host("customers"), Router::new().route("/ada", post(customer)));

        let host = net.host("webhooks");
        let hooks = Webhooks::new(&host, &settings().service, MemoryStore::new()).unwrap();
        submit(&hooks, "ada", "1").await;
        let stop = CancellationToken::new();
        let stopped = stop.clone();
        let delivering = host.spawn(async move { hooks.deliver(&stopped).await });
        rt.sleep(PAUSE * 2).await;
        stop.cancel();
        let report = delivering.await.unwrap();
        assert_eq!((report.failed, report.succeeded), (1, 1), "{report:?}");
        let requests = requests.lock().unwrap();
        let pause = requests[1].0 - requests[0].0;
        assert!(pause >= PAUSE && pause < PAUSE + Duration::from_secs(1), "{pause:?}");
        assert_eq!(requests[0].1, requests[1].1, "both attempts should have the same key");
    });
}
