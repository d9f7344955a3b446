//! What a handler sees, and how a shutdown waits for it.

use mtaio::time::timeout;
use mtaio_http::server::IdempotencyKey;

use super::*;

tokio::task_local!(static TENANT: &'static str);

fn without(header: &str) -> Request<Body> {
    let mut request = post("a", "book");
    request.headers_mut().remove(header);
    request
}

#[test]
fn a_handler_gets_the_parsed_key_of_a_protected_request() {
    Sim::run(0, |rt| async move {
        let handler = service_fn(async |request: Request<Body>| {
            let key = request.extensions().get().map_or("none", IdempotencyKey::as_str);
            Ok(Response::builder().header("location", key).body(Body::default()).unwrap())
        });
        let service = ServiceBuilder::new().layer(layer(&rt)).service(handler);
        assert_eq!(ask(&service, post(r#""a \"b\"""#, "book")).await, r#"200 a "b" "#);
        assert_eq!(ask(&service, without("idempotency-key")).await, "200 none ");
        assert_eq!(ask(&service, without("user")).await, "401");
    });
}

#[test]
fn a_handler_sees_the_same_task_locals_with_and_without_a_key() {
    Sim::run(0, |rt| async move {
        let handler = service_fn(async move |_: Request<Body>| {
            let before = TENANT.get();
            tokio::task::yield_now().await;
            Ok(Response::builder()
                .header("location", before)
                .body(Body::from(TENANT.get()))
                .unwrap())
        });
        let service = ServiceBuilder::new().layer(layer(&rt)).service(handler);
        for request in [without("idempotency-key"), post("a", "book")] {
            assert_eq!(TENANT.scope("acme", ask(&service, request)).await, "200 acme acme");
        }
    });
}

/// The client disconnects at each of its awaits. After a drain, another instance replays the response.
#[test]
fn a_drain_waits_for_a_handler_whose_client_has_left() {
    survives(|rt| async move {
        let (orders, node) = (Orders::new(&rt), MemoryNode::new(&rt, 1 << 20).unwrap());
        let stopping = IdempotencyLayer::new(&rt, node.client(), user);
        let service = orders.under(&stopping);
        let client =
            rt.spawn_named("worker", async move { ask(&service, post("a", "book")).await });
        assert!(!client.await.is_err_and(|error| error.is_panicked()));
        stopping.drain(seconds(1)).await.unwrap();

        let other = orders.under(&IdempotencyLayer::new(&rt, node.client(), user));
        assert_eq!(ask(&other, post("a", "book")).await, "201 /1 order 1");
    });
}

#[test]
fn a_drain_waits_for_the_response_to_be_stored_but_not_past_its_limit() {
    Sim::run(0, |rt| async move {
        let node = MemoryNode::new(&rt, 1 << 20).unwrap();
        let node = FaultNode::new(&rt, node, NodeFaults::new()).unwrap();
        let layer = IdempotencyLayer::new(&rt, Arc::new(node.clone()), user);
        let service = Orders::new(&rt).under(&layer);
        assert!(timeout(&rt, ms(10), ask(&service, post("a", "book"))).await.is_err());
        node.set_link(Link::Down);
        assert!(layer.drain(seconds(5)).await.is_err());
        node.set_link(Link::Up);
        layer.drain(seconds(5)).await.unwrap();
        assert_eq!(ask(&service, post("a", "book")).await, "201 /1 order 1");
    });
}

#[test]
fn a_scope_waits_for_a_handler_whose_client_has_left_or_reports_it() {
    for (budget, is_done) in [(seconds(5), true), (ms(2), false)] {
        Sim::run(0, |rt| async move {
            let orders = Orders::new(&rt);
            let layer = layer(&rt);
            let service = orders.under(&layer);
            assert!(timeout(&rt, ms(10), ask(&service, post("a", "book"))).await.is_err());

            let scope = mtaio::ResourceScope::new(&rt).close_within(budget).unwrap();
            scope.add("idempotency", layer.clone());
            assert_eq!(scope.close().await.is_ok(), is_done);
            assert_eq!(layer.drain(ms(1)).await.is_ok(), is_done);
            layer.drain(seconds(5)).await.unwrap();
        });
    }
}

#[cfg(feature = "tracing")]
#[test]
fn a_handler_that_holds_its_key_for_ten_leases_is_logged_once() {
    use mtaio_test::log::{Recorder, set_subscriber};

    // The handler takes 300 s, whether or not its client waits.
    for (lease, patience, expected) in [(33, 400, &[][..]), (9, 400, &["90s"]), (9, 2, &["90s"])] {
        let log = Recorder::warnings();
        let _guard = set_subscriber(log.clone());
        Sim::run(0, |rt| async move {
            let service = Orders::new(&rt).under(&layer(&rt).lease(seconds(lease)).unwrap());
            let _ = timeout(&rt, seconds(patience), ask(&service, post("a", "slow"))).await;
            rt.sleep(seconds(600)).await;
            assert_eq!(ask(&service, post("a", "slow")).await, "201 /1 order 1");
        });

        let events = log.events();
        let ages: Vec<_> = events.iter().map(|event| event.field("running_for").unwrap()).collect();
        assert_eq!(ages, expected, "a lease of {lease} s, and a client that waits {patience} s");
    }
}
