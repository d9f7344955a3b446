//! The warnings about failures whose cause no client sees.

use mtaio::cache::{NodeError, NodeFuture};
use mtaio_test::log::{Recorder, set_subscriber};

use super::*;

const KEY: &[u8] = b"idempotency:3:ada:a";
const FAILED: &str = "message=a call to the node for idempotency keys failed";

/// Runs a scenario, and returns its warnings with their fields.
fn warnings_of(scenario: impl AsyncFnOnce(Sim)) -> Vec<String> {
    let log = Recorder::warnings();
    let _guard = set_subscriber(log.clone());
    Sim::run(0, async |rt| scenario(rt).await);
    log.events().iter().map(|event| Vec::from_iter(event.pairs()).join(" ")).collect()
}

fn fault_node(rt: &Sim) -> FaultNode<MemoryNode> {
    FaultNode::new(rt, MemoryNode::new(rt, 1 << 20).unwrap(), NodeFaults::new()).unwrap()
}

/// Rejects every call, with an error that quotes the key.
struct Denying;

fn denied<'a, T: Send + 'a>(key: &[u8]) -> NodeFuture<'a, T> {
    let error = NodeError::refused(format!("{} is denied", String::from_utf8_lossy(key)));
    Box::pin(std::future::ready(Err(error)))
}

impl CacheNode for Denying {
    mtaio_test::non_atomic_insert_if!();

    fn get<'a>(&'a self, key: &'a [u8]) -> NodeFuture<'a, Option<Vec<u8>>> {
        denied(key)
    }

    fn insert<'a>(&'a self, key: &'a [u8], _: &'a [u8], _: Option<Duration>) -> NodeFuture<'a, ()> {
        denied(key)
    }

    fn remove<'a>(&'a self, key: &'a [u8]) -> NodeFuture<'a, bool> {
        denied(key)
    }

    fn clear<'a>(&'a self, prefix: &'a [u8]) -> NodeFuture<'a, ()> {
        denied(prefix)
    }

    fn ping(&self) -> NodeFuture<'_, ()> {
        denied(b"")
    }
}

#[test]
fn a_rejected_claim_is_logged_once_a_minute_without_its_key() {
    let warnings = warnings_of(async |rt| {
        let orders = Orders::new(&rt);
        let layer = IdempotencyLayer::new(&rt, Denying, user);
        for request in 0..150 {
            let service = orders.under(&layer);
            assert_eq!(ask(&service, post(&format!("k{request}"), "book")).await, "503");
            rt.sleep(seconds(1)).await;
        }
    });

    let error = "the node rejected the call: <key> is denied";
    assert_eq!(warnings, vec![format!("{FAILED} call=\"claim\" error={error:?}"); 3]);
}

#[test]
fn successes_between_failures_cause_no_further_warnings() {
    let warnings = warnings_of(async |rt| {
        let node = fault_node(&rt);
        let service = Orders::new(&rt).under(&IdempotencyLayer::new(&rt, node.clone(), user));
        for request in 0..20 {
            node.set_link(Link::Down);
            assert_eq!(ask(&service, post("a", "book")).await, "503");
            node.set_link(Link::Up);
            assert!(ask(&service, post(&format!("k{request}"), "book")).await.starts_with("201"));
        }
    });
    assert_eq!(warnings.len(), 1, "{warnings:?}");
}

#[test]
fn a_silent_node_is_logged_even_if_the_client_has_left() {
    let warnings = warnings_of(async |rt| {
        let node = fault_node(&rt);
        node.set_link(Link::Silent);
        let service = Orders::new(&rt).under(&IdempotencyLayer::new(&rt, node, user));

        let request = ask(&service, post("a", "book"));
        mtaio::time::timeout(&rt, ms(100), request).await.unwrap_err();

        // The layer tries to release the key until its lease ends.
        rt.sleep(seconds(40)).await;
    });

    let [warning] = &warnings[..] else { panic!("expected one warning: {warnings:?}") };
    let expected = format!("{FAILED} call=\"claim\" error=\"the node did not answer");
    assert!(warning.starts_with(&expected), "{warning}");
}

#[test]
fn a_call_that_fails_after_the_claim_is_logged_and_the_client_gets_its_response() {
    for (body, call, response) in [
        ("slow", "renew", "201 /1 order 1"),
        ("book", "store", "201 /1 order 1"),
        ("503", "release", "503 /1 order 1"),
        ("error", "release", "broken"),
    ] {
        let warnings = warnings_of(async |rt| {
            let node = fault_node(&rt);
            let service = Orders::new(&rt).under(&IdempotencyLayer::new(&rt, node.clone(), user));
            let request = rt.spawn(async move { ask(&service, post("a", body)).await });

            rt.sleep(ms(50)).await;
            node.set_link(Link::Down);
            rt.sleep(seconds(15)).await;
            node.set_link(Link::Up);
            assert_eq!(request.await.unwrap(), response);
            rt.sleep(seconds(1)).await;
        });

        let warnings = Vec::from_iter(warnings.iter().filter(|text| text.starts_with(FAILED)));
        let [warning] = warnings[..] else { panic!("expected one warning: {warnings:?}") };
        assert!(warning.contains(&format!("call={call:?} error=\"node unreachable")), "{warning}");
    }
}

#[test]
fn a_record_that_cannot_be_decoded_is_logged() {
    type Damage = fn(&mut Vec<u8>);
    let damages: [(Damage, &str); 4] = [
        (|record| record[0] = 2, "409"),
        (|record| record[1] = 9, "409"),
        (|record| record.truncate(10), "422"),
        (|record| record.truncate(40), "409"),
    ];
    for (damage, status) in damages {
        let warnings = warnings_of(async |rt| {
            let node = MemoryNode::new(&rt, 1 << 20).unwrap();
            let service = Orders::new(&rt).under(&IdempotencyLayer::new(&rt, node.clone(), user));
            ask(&service, post("a", "book")).await;

            let mut record = node.get(KEY).await.unwrap().unwrap();
            damage(&mut record);
            node.insert(KEY, &record, None).await.unwrap();
            for _ in 0..3 {
                assert_eq!(ask(&service, post("a", "book")).await, status);
            }
        });

        let [warning] = &warnings[..] else { panic!("expected one warning: {warnings:?}") };
        assert!(warning.contains("can't be decoded"), "{warning}");
    }
}

#[test]
fn a_response_is_logged_only_if_it_exceeds_max_body() {
    for (max_body, retry, expected) in [(5_000, "201", 0), (4_999, "409", 1)] {
        let warnings = warnings_of(async |rt| {
            let service = Orders::new(&rt).under(&layer(&rt).max_body(max_body));
            assert!(ask(&service, post("a", "large")).await.starts_with("201"));

            // Later requests with this key cause no warning.
            rt.sleep(seconds(120)).await;
            assert!(ask(&service, post("a", "large")).await.starts_with(retry));
            assert_eq!(ask(&service, post("a", "pen")).await, "422");
        });

        assert_eq!(warnings.len(), expected, "{warnings:?}");
        assert!(warnings.iter().all(|text| text.contains("raise `max_body`")), "{warnings:?}");
    }
}

#[test]
fn a_layer_outside_the_authentication_runs_no_handler_and_warns_once() {
    let warnings = warnings_of(async |rt| {
        let orders = Orders::new(&rt);
        let node = MemoryNode::new(&rt, 1 << 20).unwrap();
        let layer = IdempotencyLayer::new(&rt, node, |_: &Parts| None);

        for layer in [layer.clone(), layer.clone().required(), layer] {
            assert_eq!(ask(&orders.under(&layer), post("a", "book")).await, "401");
            rt.sleep(seconds(120)).await;
        }
        assert_eq!(orders.count(), 0);
    });

    let [warning] = &warnings[..] else { panic!("expected one warning: {warnings:?}") };
    assert!(warning.contains("inside the authentication layer"), "{warning}");
}
