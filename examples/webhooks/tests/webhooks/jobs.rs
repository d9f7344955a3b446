//! Each test calls a route, asserts what it pushed, and drains the jobs.

use std::assert_matches;
use std::sync::{Arc, Mutex};
use std::time::{Duration, SystemTime};

use axum::Router;
use axum::extract::Path;
use axum::http::StatusCode;
use axum::routing::post;
use mtaio::{CancellationToken, Network, RuntimeExt};
use mtaio_hyper::Server;
use mtaio_jobs::testing::{self, DrainError};
use mtaio_jobs::{JobKind, MemoryStore};
use mtaio_sim::Sim;
use mtaio_sim::net::Net;
use serde_json::{Value, json};
use webhooks::jobs::{Alert, Broadcast, Delivery, Replay};
use webhooks::{Service, Webhooks};

use crate::{call, settings};

/// The service, and a server that plays its customers and the operators' chat.
struct Fixture {
    hooks: Webhooks,
    base_url: String,
    inbox: Arc<Mutex<Inbox>>,
}

#[derive(Default)]
struct Inbox {
    /// The recipient and the body of each request that was accepted.
    received: Vec<String>,
    /// The recipient whose requests fail, and their status.
    failing: Option<(&'static str, StatusCode)>,
}

impl Fixture {
    /// Opens the service on the store that a `jobs` setting names.
    async fn open(rt: &impl Network, jobs: &str) -> Self {
        let settings = settings();
        let service = Service { jobs: jobs.to_owned(), ..settings.rest };
        service.migrate(rt).await.unwrap();
        Self::new(rt, Webhooks::open(rt, &settings.service, &service).unwrap())
    }

    fn new(rt: &impl Network, mut hooks: Webhooks) -> Self {
        let inbox = Arc::<Mutex<Inbox>>::default();
        let shared = Arc::clone(&inbox);
        let receive = async move |Path(name): Path<String>, body: String| {
            let mut inbox = shared.lock().unwrap();
            if let Some((_, status)) = inbox.failing.filter(|(failing, _)| *failing == name) {
                return status;
            }
            inbox.received.push(format!("{name}: {body}"));
            StatusCode::OK
        };
        let server = Server::bind(rt, "127.0.0.1:0").unwrap();
        let base_url = format!("http://{}", server.local_addr());
        let router = Router::new().route("/{name}", post(receive));
        rt.spawn(server.serve(router, &CancellationToken::new())).detach();
        hooks.notify = Some(format!("{base_url}/chat"));
        Self { hooks, base_url, inbox }
    }

    async fn post(&self, path: &str, body: Value) -> (u16, String) {
        call(&self.hooks, "POST", path, body.to_string()).await
    }

    async fn post_event(&self, event: &str, customer: &str) -> u16 {
        let url = format!("{}/{customer}", self.base_url);
        let body = json!({ "event": event, "customer": customer, "url": url, "body": event });
        self.post("/events", body).await.0
    }

    async fn post_broadcast(&self, event: &str, customers: &[&str]) -> u16 {
        let recipients: Vec<_> = customers.iter().map(|name| self.recipient(name)).collect();
        let body = json!({ "event": event, "body": event, "recipients": recipients });
        self.post("/broadcasts", body).await.0
    }

    fn recipient(&self, customer: &str) -> Value {
        json!({ "customer": customer, "url": format!("{}/{customer}", self.base_url) })
    }

    /// Returns the ids of a kind's jobs that have not ended.
    async fn pushed<K: JobKind>(&self) -> Vec<String> {
        let jobs = testing::pushed(self.hooks.jobs.queue::<K>().unwrap()).await.unwrap();
        let mut ids: Vec<_> = jobs.into_iter().map(|job| job.status.id).collect();
        ids.sort();
        ids
    }

    fn drain(&self) -> testing::DrainJobs<Webhooks> {
        self.hooks.jobs.drain(self.hooks.clone())
    }

    fn fail(&self, failing: Option<(&'static str, StatusCode)>) {
        self.inbox.lock().unwrap().failing = failing;
    }

    fn take_received(&self) -> Vec<String> {
        let mut received = std::mem::take(&mut self.inbox.lock().unwrap().received);
        received.sort();
        received
    }
}

/// Runs a test in the simulator.
fn simulate(test: impl AsyncFnOnce(Fixture, Sim) + 'static) {
    Sim::run(0, |sim| async move {
        let host = Net::new(&sim).host("webhooks");
        let hooks = Webhooks::new(&host, &settings().service, MemoryStore::new()).unwrap();
        test(Fixture::new(&host, hooks), sim).await;
    });
}

async fn broadcast_reaches_each_recipient_once(app: &Fixture) {
    for _sender_retries in 0..2 {
        assert_eq!(app.post_broadcast("sale", &["ada", "bob"]).await, 202);
    }
    assert_eq!(app.pushed::<Broadcast>().await, ["sale"]);
    assert!(app.pushed::<Delivery>().await.is_empty());

    assert_eq!(app.drain().await.unwrap().succeeded, 3);
    assert_eq!(app.take_received(), ["ada: sale", "bob: sale"]);
}

#[test]
fn a_broadcast_reaches_each_recipient_once_on_a_file() {
    let name = format!("webhooks-{}.db", std::process::id());
    let path = std::path::Path::new(env!("CARGO_TARGET_TMPDIR")).join(name);
    mtaio_smol::block_on(async |rt| {
        let app = Fixture::open(&rt, path.to_str().unwrap()).await;
        broadcast_reaches_each_recipient_once(&app).await;
    })
    .unwrap();
    std::fs::remove_file(path).unwrap();
}

#[test]
#[ignore = "needs PostgreSQL"]
fn jobs_commit_with_their_billing_rows_on_postgres() {
    let postgres = mtaio_test::postgres::Server::start();
    let billed = || postgres.sql("select string_agg(id, ' ' order by id) from webhook_events");
    mtaio_tokio::block_on(async |rt| {
        let app = Fixture::open(&rt, &postgres.url()).await;
        broadcast_reaches_each_recipient_once(&app).await;
        assert_eq!(billed().trim(), "sale/ada sale/bob");

        // The row is rejected after the push, which must roll back with it.
        postgres.sql("alter table webhook_events add check (customer <> 'eve')");
        assert_eq!(app.post_event("1", "eve").await, 503);
        assert_eq!(app.post_event("", "ada").await, 400);
        assert_eq!(app.post_event("2", "ada").await, 202);
        assert_eq!(app.pushed::<Delivery>().await, ["2"]);

        app.drain().await.unwrap();
        assert_eq!(app.take_received(), ["ada: 2"]);
        assert_eq!(billed().trim(), "2 sale/ada sale/bob");
    })
    .unwrap();
}

#[test]
fn a_broadcast_to_an_invalid_customer_is_not_retried() {
    simulate(async |app, _| {
        assert_eq!(app.post_broadcast("sale", &[""]).await, 202);
        let error = app.drain().await.unwrap_err();
        assert_matches!(error, DrainError::Failed { kind: "broadcasts", .. });
        assert_eq!(app.hooks.jobs.queue::<Broadcast>().unwrap().counts().await.unwrap().dead, 1);
    });
}

#[test]
fn dead_deliveries_raise_one_alert_and_can_be_replayed() {
    simulate(async |app, _| {
        app.fail(Some(("ada", StatusCode::GONE)));
        for event in ["1", "2"] {
            assert_eq!(app.post_event(event, "ada").await, 202);
        }
        let error = app.drain().await.unwrap_err();
        assert_eq!(error.to_string(), r#"the deliveries job "1" failed: status 410 Gone"#);
        assert_eq!(app.pushed::<Alert>().await, ["ada"]);

        app.drain().skip_delays().await.unwrap();
        assert_eq!(app.take_received(), ["chat: dead deliveries to ada: 2"]);

        app.fail(None);
        assert_eq!(app.post("/customers/ada/replay", Value::Null).await.0, 202);
        assert_eq!(app.pushed::<Replay>().await, ["ada"]);
        app.drain().await.unwrap();
        assert_eq!(app.take_received(), ["ada: 1", "ada: 2"]);
    });
}

#[test]
fn a_ping_reports_how_the_customer_responded() {
    simulate(async |app, _| {
        app.fail(Some(("bob", StatusCode::GONE)));
        for (customer, outcome) in [("ada", "ok"), ("bob", "status 410 Gone")] {
            let (_, id) = app.post("/pings", app.recipient(customer)).await;
            let path = format!("/pings/{id}");
            assert_eq!(call(&app.hooks, "GET", &path, String::new()).await.0, 202);
            app.drain().await.unwrap();
            assert_eq!(call(&app.hooks, "GET", &path, String::new()).await, (200, outcome.into()));
        }
        assert_eq!(call(&app.hooks, "GET", "/pings/none", String::new()).await.0, 404);
    });
}

#[test]
fn the_digest_is_sent_at_seven() {
    simulate(async |app, sim| {
        let day = Duration::from_hours(24);
        sim.set_wall_clock(
            SystemTime::UNIX_EPOCH + 20_000 * day + Duration::from_secs(7 * 3_600 - 60),
        );
        let hooks = app.hooks.clone();
        sim.spawn(async move { hooks.deliver(&CancellationToken::new()).await }).detach();
        sim.sleep(Duration::from_secs(50)).await;
        assert!(app.take_received().is_empty());
        sim.sleep(Duration::from_secs(20)).await;
        assert_eq!(app.take_received(), ["chat: deliveries: 0 queued, 0 dead"]);
    });
}

#[test]
fn the_jobs_page_has_all_kinds() {
    simulate(async |app, _| {
        let (_, queues) = call(&app.hooks, "GET", "/jobs/queues", String::new()).await;
        let queues: Vec<Value> = serde_json::from_str(&queues).unwrap();
        let names: Vec<_> = queues.iter().map(|queue| queue["name"].as_str().unwrap()).collect();
        assert_eq!(names, ["deliveries", "broadcasts", "pings", "replays", "alerts", "digests"]);
    });
}
