//! The errors that fail over, in the page's gateway.

use std::cell::Cell;
use std::rc::Rc;

use axum::Router;
use axum::body::Body;
use futures::future::join_all;
use futures::stream::{self, StreamExt};
use http::Request;
use http_body_util::BodyExt;
use mtaio_tokio::StrictTokio;
use tokio::time::sleep;
use tower::ServiceExt;

use super::gateway::{BACKUP, Gateway, PRIMARY};
use crate::support::streams::{End, Reply};
use crate::support::{MINUTE, SECOND, finish};

recipe!("docs/http/streaming.md#which-errors-fail-over");

/// A gateway whose primary fails the prompts for which `error_for` returns an error.
fn gateway(error_for: impl Fn(&str) -> Option<anyhow::Error> + 'static) -> Gateway {
    PRIMARY.reset();
    BACKUP.reset();
    Gateway::new(&StrictTokio, move |host, prompt| match error_for(prompt) {
        Some(error) if host == PRIMARY.0 => stream::iter([Err(error)]).boxed(),
        _ => Reply::lasting(10, End::Whole).stream(&StrictTokio),
    })
}

async fn is_served(router: &Router, prompt: &'static str) -> bool {
    let request = Request::post("/chat").body(Body::from(prompt)).unwrap();
    let response = finish(router.clone().oneshot(request)).await.unwrap();
    response.status() == 200 && finish(response.into_body().collect()).await.is_ok()
}

/// Starts two calls a second, and returns how many are served.
async fn served(router: &Router, calls: u32, prompt: &'static str) -> usize {
    let call = async |number| {
        sleep(number * SECOND / 2).await;
        is_served(router, prompt).await
    };
    join_all((0..calls).map(call)).await.into_iter().filter(|is_served| *is_served).count()
}

#[tokio::test(start_paused = true)]
async fn all_calls_fail_over_while_a_key_is_revoked_or_a_budget_is_spent() {
    let spent = "Your budget is spent. Buy more credits.";
    for (status, message) in [(400, spent), (401, ""), (402, ""), (408, ""), (429, ""), (500, "")] {
        let is_failing = Rc::new(Cell::new(true));
        let fails = Rc::clone(&is_failing);
        let gateway = gateway(move |_| fails.get().then(|| provider_error(status, message, None)));
        let router = gateway.router_for("a");

        assert_eq!(served(&router, 200, "").await, 200, "status {status}");
        assert_eq!(BACKUP.called().len(), 200, "status {status}");
        assert!(PRIMARY.called().len() <= 10, "status {status} should eject the primary");

        is_failing.set(false);
        sleep(2 * MINUTE).await;
        assert_eq!(served(&router, 10, "").await, 10, "status {status}");
        assert_eq!(BACKUP.called().len(), 200, "traffic should return after status {status}");
    }
}

#[tokio::test(start_paused = true)]
async fn one_tenants_bad_requests_neither_fail_over_nor_eject_a_provider() {
    let quote = "Unknown model: Your budget is spent";
    for (status, message) in [(400, quote), (403, ""), (404, ""), (413, ""), (422, "")] {
        let gateway =
            gateway(move |prompt| (prompt == "bad").then(|| provider_error(status, message, None)));
        let [careless, other] = ["a", "b"].map(|tenant| gateway.router_for(tenant));

        assert_eq!(served(&careless, 20, "bad").await, 0, "status {status}");
        assert!(is_served(&other, "").await, "status {status}");
        assert_eq!([PRIMARY.called().len(), BACKUP.called().len()], [21, 0], "status {status}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_requested_delay_pauses_the_provider() {
    for status in [429, 503] {
        let gateway = gateway(move |_| Some(provider_error(status, "", Some(30 * SECOND))));
        assert_eq!(served(&gateway.router_for("a"), 50, "").await, 50, "status {status}");
        assert_eq!(PRIMARY.called().len(), 1, "status {status}");
    }
}
