//! The real program on a real PostgreSQL server.

use std::net::TcpListener;
use std::path::Path;
use std::process::{Child, Command};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use axum::Router;
use axum::http::Request;
use axum::routing::post;
use http_body_util::BodyExt;
use mtaio::time::timeout;
use mtaio::{CancellationToken, Network, RuntimeExt};
use mtaio_hyper::{Client, Server};
use serde_json::json;

use crate::{LOGIN, PASSWORD};

/// A process that is killed when this is dropped.
struct Replica {
    process: Child,
    address: String,
}

impl Replica {
    fn start(runtime: &str, jobs: &str) -> Self {
        let address = TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap().to_string();
        let settings = include_str!("../../webhooks.toml");
        let path = Path::new(env!("CARGO_TARGET_TMPDIR")).join(format!("webhooks-{runtime}.toml"));
        std::fs::write(
            &path,
            settings.replace("127.0.0.1:8080", &address).replace("webhooks.db", jobs),
        )
        .unwrap();
        let process = Command::new(env!("CARGO_BIN_EXE_webhooks"))
            .arg(path)
            .env("ADMIN_PASSWORD", PASSWORD)
            .args(["--runtime", runtime])
            .spawn();
        Self { process: process.unwrap(), address }
    }

    /// Repeats a request until its response is a success that contains `expected`.
    async fn request(
        &mut self,
        rt: &impl Network,
        method: &str,
        path: &str,
        body: String,
        expected: &str,
    ) {
        let client = Client::new(rt);
        loop {
            assert_eq!(self.process.try_wait().unwrap(), None, "the replica has exited");
            let request =
                Request::builder().method(method).uri(format!("http://{}{path}", self.address));
            let request = request.header("authorization", LOGIN);
            let request =
                request.header("content-type", "application/json").body(body.clone()).unwrap();
            let response = client.send(request).await.ok();
            if let Some(response) = response.filter(|response| response.status().is_success()) {
                let text = response.into_body().collect().await.unwrap().to_bytes();
                if String::from_utf8_lossy(&text).contains(expected) {
                    return;
                }
            }
            rt.sleep(Duration::from_millis(100)).await;
        }
    }
}

impl Drop for Replica {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

async fn scenario(rt: &impl Network, url: &str) {
    let received = Arc::new(Mutex::new(Vec::new()));
    let record = Arc::clone(&received);
    let customer = Router::new()
        .route("/", post(async move |event: String| record.lock().unwrap().push(event)));
    let server = Server::bind(rt, "127.0.0.1:0").unwrap();
    let target = format!("http://{}/", server.local_addr());
    let _serving = rt.spawn(server.serve(customer, &CancellationToken::new()));

    // Both migrate the empty database.
    let mut replicas = ["tokio", "smol"].map(|runtime| Replica::start(runtime, url));
    replicas[0]
        .request(rt, "POST", "/admin/queues/deliveries/pause", String::new(), "changed")
        .await;
    let events: Vec<String> = (0..10).map(|event| event.to_string()).collect();
    for (index, event) in events.iter().enumerate() {
        let body = json!({ "event": event, "customer": "ada", "url": target, "body": event });
        replicas[index % 2].request(rt, "POST", "/events", body.to_string(), "").await;
    }
    replicas[1]
        .request(rt, "GET", "/admin/queues/deliveries/groups/ada", String::new(), r#""waiting":10"#)
        .await;
    drop(replicas);
    assert!(received.lock().unwrap().is_empty());

    let mut replica = Replica::start("smol", url);
    replica.request(rt, "POST", "/admin/queues/deliveries/resume", String::new(), "changed").await;
    replica.request(rt, "GET", "/admin/queues/deliveries/jobs/9", String::new(), "succeeded").await;
    let mut received = received.lock().unwrap().clone();
    // On an overloaded machine, an attempt may time out and run again.
    received.dedup();
    assert_eq!(received, events);
}

#[test]
#[ignore = "needs PostgreSQL"]
fn replicas_migrate_at_startup_and_lose_nothing_when_killed() {
    let postgres = mtaio_test::postgres::Server::start();
    let url = postgres.url();
    let limit = Duration::from_mins(2);
    mtaio_tokio::block_on(async |rt| timeout(&rt, limit, scenario(&rt, &url)).await)
        .unwrap()
        .unwrap();
}
