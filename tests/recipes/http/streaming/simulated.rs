//! The gateway's router in virtual time, without its socket.

use std::time::Duration;

use axum::Router;
use axum::body::Body;
use futures::future::{join, join_all};
use http::{Request, Response};
use http_body_util::BodyExt;
use mtaio::RuntimeExt;
use mtaio::monitor::{Monitor, Page};
use mtaio::time::timeout;
use tower::ServiceExt;

use super::gateway::{BACKUP, Gateway, PRIMARY, QUOTA, STREAMS};
use crate::jobs::simulated::{HOUR, sim, simulate, sleep};
use crate::support::streams::{End, Reply};
use crate::support::{Fault, MINUTE, SECOND};

/// A reply of 2,000 tokens, which is what the gateway reserves.
const FULL: Reply = Reply { chunks: 4, bytes: 2_000, interval: SECOND, end: End::Whole };

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Outcome {
    Whole,
    Broken,
    Rejected(u16),
}

fn gateway(plan: impl Fn(&str, &str) -> Reply + 'static) -> Gateway {
    Gateway::new(&sim(), move |host, prompt| plan(host, prompt).stream(&sim()))
}

async fn send(router: &Router, prompt: &str) -> Response<Body> {
    let request = Request::post("/chat").body(Body::from(prompt.to_owned())).unwrap();
    router.clone().oneshot(request).await.unwrap()
}

async fn read(response: Response<Body>) -> Outcome {
    if response.status() != 200 {
        return Outcome::Rejected(response.status().as_u16());
    }
    let Ok(body) = response.into_body().collect().await else { return Outcome::Broken };
    assert!(body.to_bytes().ends_with(b"event: done\ndata: [DONE]\n\n"), "expected the end marker");
    Outcome::Whole
}

/// Starts a call in each `period`, and returns how many have the `expected` outcome.
async fn count(router: &Router, calls: u32, period: Duration, expected: Outcome) -> usize {
    let mut clients = Vec::new();
    for _ in 0..calls {
        let router = router.clone();
        let client = async move { read(send(&router, "").await).await };
        clients.push(sim().spawn(client));
        sleep(period).await;
    }
    let outcomes = join_all(clients).await.into_iter().map(Result::unwrap);
    outcomes.filter(|outcome| *outcome == expected).count()
}

#[test]
fn few_replies_break_if_the_primary_breaks_each_one_after_70_seconds() {
    simulate(async || {
        let gateway = gateway(|host, _| match host == PRIMARY.0 {
            true => Reply::lasting(70, End::Breaks),
            false => Reply::lasting(80, End::Whole),
        });
        let broken = count(&gateway.router_for("a"), 720, 5 * SECOND, Outcome::Broken).await;
        println!("{broken} of 720 replies broke");
        assert!(broken < 72, "{broken} of 720 replies broke");
        assert_eq!([gateway.requests("error"), gateway.requests("200")], [broken, 720 - broken]);
        Ok(())
    });
}

#[test]
fn the_live_page_lists_a_route_whose_replies_break_or_stall_late() {
    for (end, is_listed) in [(End::Whole, false), (End::Breaks, true), (End::Stalls, true)] {
        simulate(async || {
            let gateway = gateway(move |_, _| Reply::lasting(60, end));
            let monitor = Monitor::builder(&sim()).registry(&gateway.registry).without_system();
            let monitor = monitor.start()?;
            let page = Page::new(&sim(), "gateway", &gateway.registry).monitor(&monitor);

            let broken = count(&gateway.router_for("a"), 60, 5 * SECOND, Outcome::Broken).await;
            assert_eq!(broken, if is_listed { 60 } else { 0 });
            let page: serde_json::Value = serde_json::from_str(&page.json())?;
            let symptoms = page["symptoms"].to_string();
            assert_eq!(symptoms.contains("/chat"), is_listed, "{end:?}: {symptoms}");
            Ok(())
        });
    }
}

#[test]
fn only_a_reply_over_1_mib_or_150_seconds_is_failed_however_many_tokens_it_has() {
    let instant = Reply { chunks: 1, bytes: 100_000, interval: Duration::ZERO, end: End::Whole };
    for (reply, expected) in [
        (Reply { chunks: 10, ..instant }, Outcome::Whole),
        (Reply { chunks: 11, ..instant }, Outcome::Broken),
        (Reply { chunks: usize::MAX, bytes: 0, ..instant }, Outcome::Broken),
        (Reply::lasting(140, End::Whole), Outcome::Whole),
        (Reply::lasting(160, End::Whole), Outcome::Broken),
    ] {
        simulate(async || {
            let gateway = gateway(move |_, _| reply);
            assert_eq!(read(send(&gateway.router_for("a"), "").await).await, expected, "{reply:?}");
            assert_eq!(gateway.open.now(), 0);
            Ok(())
        });
    }
}

#[test]
fn a_tenant_that_has_used_its_quota_is_told_when_to_return() {
    simulate(async || {
        let gateway = gateway(|_, _| FULL);
        let router = gateway.router_for("a");
        assert_eq!(count(&router, 510, SECOND, Outcome::Whole).await, QUOTA / 2_000);
        assert_eq!(read(send(&gateway.router_for("b"), "").await).await, Outcome::Whole);

        sleep(HOUR).await;
        let rejection = send(&router, "").await;
        assert_eq!(rejection.status(), 429);
        sleep(SECOND * rejection.headers()["retry-after"].to_str()?.parse()?).await;
        assert_eq!(read(send(&router, "").await).await, Outcome::Whole);
        Ok(())
    });
}

#[test]
fn a_prompt_is_charged_if_its_client_disconnects_but_not_if_the_providers_fail() {
    simulate(async || {
        let gateway = gateway(|_, _| FULL);
        let router = gateway.router_for("a");
        let prompt = "word".repeat(QUOTA * 2 / 5);
        for fault in [Fault::Fail, Fault::Hang, Fault::Fail, Fault::Hang] {
            PRIMARY.start_incident(fault);
            BACKUP.start_incident(fault);
            assert!(send(&router, &prompt).await.status().is_server_error(), "{fault:?}");
        }

        for _ in 0..2 {
            assert!(timeout(&sim(), 2 * SECOND, send(&router, &prompt)).await.is_err());
        }
        PRIMARY.recover();
        BACKUP.recover();
        assert_eq!(send(&router, &prompt).await.status(), 429);
        assert_eq!(read(send(&router, "").await).await, Outcome::Whole);
        Ok(())
    });
}

#[test]
fn clients_that_stop_reading_hold_their_permits_only_until_their_replies_end() {
    simulate(async || {
        let gateway = gateway(|_, _| Reply::lasting(60, End::Whole));
        let tenants = ["a", "b", "c"].map(|tenant| gateway.router_for(tenant));
        let mut unread = Vec::new();
        for _ in 0..2 {
            let calls = (0..STREAMS).map(|number| send(&tenants[number % 2], ""));
            unread.extend(join_all(calls).await);
            assert_eq!(read(send(&tenants[2], "").await).await, Outcome::Rejected(503));

            sleep(MINUTE).await;
            assert_eq!(gateway.open.now(), 0);
        }

        assert_eq!(read(send(&tenants[2], "").await).await, Outcome::Whole);
        for response in unread {
            assert_eq!(read(response).await, Outcome::Whole);
        }
        Ok(())
    });
}

#[test]
fn a_small_tenant_is_served_beside_floods() {
    // One flood of long replies needs the tenants' shares, and many floods need their turns.
    for (floods, seconds) in [(1, 140), (10, 20)] {
        simulate(async || {
            let gateway = gateway(move |_, _| Reply::lasting(seconds, End::Whole));
            let flood = async |tenant: u32| {
                let router = gateway.router_for(&tenant.to_string());
                let period = SECOND * floods / 30 + SECOND / 10;
                let calls = (2 * MINUTE).div_duration_f64(period) as u32;
                count(&router, calls, period, Outcome::Rejected(503)).await
            };
            let router = gateway.router_for("small");
            let period = if floods == 1 { 3 * SECOND } else { 5 * SECOND };
            let small = async {
                sleep(20 * SECOND).await;
                count(&router, 60, period, Outcome::Whole).await
            };

            let (rejected, served) = join(join_all((0..floods).map(flood)), small).await;
            assert!(rejected.iter().all(|calls| *calls > 0), "expected floods: {rejected:?}");
            assert_eq!(served, 60, "beside {floods} floods");
            assert!(gateway.open.most() <= STREAMS);
            Ok(())
        });
    }
}
