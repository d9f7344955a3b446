//! A slow, a failing, a busy, a departed and a healthy customer.

use std::collections::BTreeSet;
use std::future::pending;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use axum::Router;
use axum::extract::{Path, State};
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use axum::routing::post;
use mtaio::{CancellationToken, RuntimeExt};
use mtaio_jobs::MemoryStore;
use mtaio_sim::Sim;
use mtaio_sim::net::{Host, Net};
use webhooks::Webhooks;

use crate::{call, serve, settings, submit};

const DEAD: &str = "/admin/queues/deliveries/jobs?state=dead";
const EVENTS: usize = 20;

#[derive(Clone)]
struct Customers {
    rt: Host,
    attempted: Arc<Mutex<BTreeSet<String>>>,
    /// The customer of each accepted delivery.
    accepted: Arc<Mutex<Vec<String>>>,
    fixed: CancellationToken,
}

async fn receive(
    State(all): State<Customers>,
    Path(name): Path<String>,
    event: String,
) -> Response {
    let is_first_attempt = all.attempted.lock().unwrap().insert(event);
    match &*name {
        "slow" if is_first_attempt => pending().await,
        "failing" if !all.fixed.is_cancelled() => StatusCode::INTERNAL_SERVER_ERROR.into_response(),
        "busy" if is_first_attempt => {
            (StatusCode::TOO_MANY_REQUESTS, [("retry-after", "7")]).into_response()
        }
        "gone" => StatusCode::GONE.into_response(),
        _ => {
            all.rt.sleep(Duration::from_millis(20)).await;
            all.accepted.lock().unwrap().push(name);
            StatusCode::OK.into_response()
        }
    }
}

#[test]
fn one_customer_delays_no_other() {
    Sim::run(1, |rt| async move {
        let net = Net::new(&rt);
        let customers = Customers {
            rt: net.host("customers"),
            attempted: Arc::default(),
            accepted: Arc::default(),
            fixed: CancellationToken::new(),
        };
        let router = Router::new().route("/{customer}", post(receive));
        serve(&customers.rt, router.with_state(customers.clone()));
        let count = |customer: &str| {
            customers.accepted.lock().unwrap().iter().filter(|name| *name == customer).count()
        };

        let (host, stop) = (net.host("webhooks"), CancellationToken::new());
        let hooks = Webhooks::new(&host, &settings().service, MemoryStore::new()).unwrap();
        for event in 0..EVENTS {
            for customer in ["slow", "failing", "busy", "healthy", "gone"] {
                submit(&hooks, customer, &format!("{customer}-{event}")).await;
            }
        }
        submit(&hooks, "with space", "bad-url").await;
        let delivering = host.spawn({
            let (hooks, stop) = (hooks.clone(), stop.clone());
            async move { hooks.deliver(&stop).await }
        });

        rt.sleep(Duration::from_secs(2)).await;
        assert_eq!(count("healthy"), EVENTS, "a healthy customer should not be delayed by others");
        let (_, dead) = call(&hooks, "GET", DEAD, String::new()).await;
        assert!(dead.contains("bad-url") && dead.contains("status 410"), "{dead}");
        rt.sleep(Duration::from_hours(20)).await;
        assert_eq!((count("busy"), count("slow"), count("failing")), (EVENTS, EVENTS, 0));

        // Dead deliveries wait for an administrator.
        let (_, dead) = call(&hooks, "GET", DEAD, String::new()).await;
        assert!(dead.contains("status 500"), "{dead}");
        customers.fixed.cancel();
        for (id, status) in [("failing-0", 200), ("nobody", 404)] {
            let path = format!("/admin/queues/deliveries/jobs/{id}/retry");
            assert_eq!(call(&hooks, "POST", &path, String::new()).await.0, status);
        }
        rt.sleep(Duration::from_hours(1)).await;
        assert!(count("failing") > 0);
        stop.cancel();
        delivering.await.unwrap().into_result().unwrap();
    });
}
