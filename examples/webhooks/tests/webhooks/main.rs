//! The service in the simulator, with its customers on a host of their own.

#![allow(clippy::unwrap_used, reason = "a test may fail")]

mod admin;
mod customers;
mod jobs;
mod postgres;
mod rate;
mod replicas;
mod retry_after;
#[cfg(unix)]
mod shutdown;

use axum::Router;
use axum::body::Body;
use axum::http::Request;
use http_body_util::BodyExt;
use mtaio::settings::WithRest;
use mtaio::{CancellationToken, RuntimeExt};
use mtaio_hyper::Server;
use mtaio_sim::net::Host;
use tower::ServiceExt;
use webhooks::{Service, Webhooks};

const PASSWORD: &str = "secret";

/// The `Authorization` header with [`PASSWORD`].
const LOGIN: &str = "Basic OnNlY3JldA==";

fn settings() -> WithRest<Service> {
    toml::from_str(include_str!("../../webhooks.toml")).unwrap()
}

/// Serves the endpoints of the customers on port 80.
fn serve(host: &Host, router: Router) {
    let server = Server::bind(host, "0.0.0.0:80").unwrap();
    host.spawn(server.serve(router, &CancellationToken::new())).detach();
}

async fn call(hooks: &Webhooks, method: &str, path: &str, body: String) -> (u16, String) {
    let mut routes = hooks.routes();
    let mut request =
        Request::builder().method(method).uri(path).header("content-type", "application/json");
    if path.starts_with("/admin") || path.starts_with("/jobs") {
        routes = routes.merge(hooks.admin_routes(PASSWORD).unwrap());
        request = request.header("authorization", LOGIN);
    }

    let response = routes.oneshot(request.body(Body::from(body)).unwrap()).await.unwrap();
    let status = response.status().as_u16();
    (status, String::from_utf8(response.collect().await.unwrap().to_bytes().into()).unwrap())
}

/// Submits an event for `http://customers/{customer}`. Its body is its id.
async fn submit(hooks: &Webhooks, customer: &str, event: &str) {
    let url = format!("http://customers/{customer}");
    let body = format!(
        r#"{{"event": "{event}", "customer": "{customer}", "url": "{url}", "body": "{event}"}}"#
    );
    assert_eq!(call(hooks, "POST", "/events", body).await.0, 202);
}
