//! The admin service inside axum.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use axum::Router;
use axum::body::Body;
use axum::http::{Request, StatusCode};
use axum::routing::post;
use mtaio::{CancellationToken, RuntimeExt};
use mtaio_jobs::MemoryStore;
use mtaio_sim::Sim;
use mtaio_sim::net::Net;
use serde_json::Value;
use tower::ServiceExt;
use webhooks::Webhooks;

use crate::{PASSWORD, call, serve, settings, submit};

async fn admin(hooks: &Webhooks, method: &str, path: &str) -> Value {
    let (status, body) = call(hooks, method, &format!("/admin/queues{path}"), String::new()).await;
    assert_eq!(status, 200, "{path}: {body}");
    serde_json::from_str(&body).unwrap()
}

#[test]
fn the_page_is_served_with_and_without_a_trailing_slash() {
    Sim::run(0, |rt| async move {
        let host = Net::new(&rt).host("webhooks");
        let hooks = Webhooks::new(&host, &settings().service, MemoryStore::new()).unwrap();
        for path in ["/admin", "/admin/", "/admin?from=bookmark"] {
            let (status, page) = call(&hooks, "GET", path, String::new()).await;
            assert!(status == 200 && page.contains(r#"["deliveries"]"#), "{path}: {status}");
        }
    });
}

#[test]
fn jobs_are_shown_only_with_the_password() {
    Sim::run(0, |rt| async move {
        let host = Net::new(&rt).host("webhooks");
        let hooks = Webhooks::new(&host, &settings().service, MemoryStore::new()).unwrap();
        for path in ["/admin/queues", "/jobs/queues"] {
            let get = || Request::get(path).body(Body::empty()).unwrap();
            let admin = hooks.admin_routes(PASSWORD).unwrap();
            assert_eq!(hooks.routes().oneshot(get()).await.unwrap().status(), 404, "{path}");
            assert_eq!(admin.oneshot(get()).await.unwrap().status(), 401, "{path}");
        }
    });
}

#[test]
fn an_operator_pauses_a_customer_and_retries_and_cancels_deliveries() {
    Sim::run(0, |rt| async move {
        let (net, received) = (Net::new(&rt), Arc::new(Mutex::new(Vec::new())));
        let record = Arc::clone(&received);
        let reject_first = async move |event: String| {
            let mut received = record.lock().unwrap();
            received.push(event);
            if received.len() == 1 { StatusCode::GONE } else { StatusCode::OK }
        };
        serve(&net.host("customers"), Router::new().route("/{customer}", post(reject_first)));
        let (host, stop) = (net.host("webhooks"), CancellationToken::new());
        let hooks = Webhooks::new(&host, &settings().service, MemoryStore::new()).unwrap();
        let (workers, stopped) = (hooks.clone(), stop.clone());
        let delivering = host.spawn(async move { workers.deliver(&stopped).await });

        admin(&hooks, "POST", "/deliveries/groups/bob/pause").await;
        for (customer, event) in [("bob", "1"), ("bob", "2"), ("ada", "a/../50% <b>")] {
            submit(&hooks, customer, event).await;
        }
        rt.sleep(Duration::from_secs(5)).await;
        let queues = admin(&hooks, "GET", "").await;
        assert!(
            queues[0]["counts"]["waiting"] == 2 && queues[0]["counts"]["dead"] == 1,
            "{queues}"
        );
        let path = "/deliveries/jobs/a%2F..%2F50%25%20%3Cb%3E";
        let job = admin(&hooks, "GET", path).await;
        assert!(
            job["state"] == "dead"
                && job["last_error"] == "status 410 Gone"
                && job["payload"].is_null(),
            "{job}"
        );

        admin(&hooks, "POST", &format!("{path}/retry")).await;
        rt.sleep(Duration::from_secs(5)).await;
        admin(&hooks, "POST", "/deliveries/jobs/1/cancel").await;
        admin(&hooks, "POST", "/deliveries/groups/bob/resume").await;
        rt.sleep(Duration::from_secs(5)).await;
        assert_eq!(*received.lock().unwrap(), ["a/../50% <b>", "a/../50% <b>", "2"]);
        stop.cancel();
        delivering.await.unwrap().into_result().unwrap();
    });
}
