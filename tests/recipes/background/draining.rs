//! A server behind a load balancer, which gets the shutdown signal.

use ::tokio::task::{JoinHandle, spawn};
use futures::future::try_join_all;
use mtaio_test::ms;

use super::deploy::{Client, SIGNAL, deploy, mtaio_tokio, pass, tokio};
use crate::support::{Capacity, Fault, SECOND, Service};

recipe!("examples/recipes/shutdown_server.rs", place_order);

const SHOP: Service = Service("shop");

async fn place_order(order: String) -> StatusCode {
    let placed = SHOP.call(order.parse().unwrap()).await;
    placed.map_or(StatusCode::BAD_GATEWAY, |()| StatusCode::OK)
}

#[test]
fn busy_keep_alive_clients_lose_no_request() {
    let (result, sent) = deploy(main, async {
        let mut pool = Vec::new();
        let mut sent = 0_u64;
        for round in 0..70_u32 {
            // The load balancer routes connections, so those that are open stay in use.
            let is_listed = round * ms(200) < SIGNAL + 4 * SECOND;
            while is_listed && pool.len() < 4 {
                pool.push(Client::connect().await);
            }

            for mut client in std::mem::take(&mut pool) {
                let reply = client.order(&sent.to_string()).await;
                let reply = reply.expect("no connection should close unannounced");
                assert_eq!(reply.status, 200);
                assert!(!reply.is_last || round * ms(200) >= SIGNAL);
                pool.extend((!reply.is_last).then_some(client));
                sent += 1;
            }
            pass(ms(200)).await;
        }
        sent
    });
    result.unwrap();
    assert_eq!(sent, 180);
    assert_eq!(SHOP.succeeded(), Vec::from_iter(0..sent));
}

#[test]
fn a_websocket_handshake_during_the_delay_keeps_its_connection_header() {
    let stop = CancellationToken::new();
    stop.cancel();

    let handshake = Response::builder().status(101).header("connection", "upgrade");
    let handshake = handshake.body(axum::body::Body::empty()).unwrap();
    let response = futures::executor::block_on(end_keep_alive(State(stop), handshake));
    assert_eq!(response.headers()["connection"], "upgrade");
}

#[test]
fn the_readiness_check_fails_from_the_signal_on() {
    let status =
        async || Client::connect().await.send("GET /ready HTTP/1.1\r\n\r\n").await.unwrap().status;
    let (result, statuses) = deploy(main, async move {
        let before = status().await;
        pass(SIGNAL + SECOND).await;
        [before, status().await]
    });
    result.unwrap();
    assert_eq!(statuses, [200, 503]);
}

#[test]
fn a_request_in_flight_outlasts_the_listener() {
    let (result, reply) = deploy(main, async {
        let mut client = Client::begin_order().await;
        pass(SIGNAL + DELAY + 3 * SECOND).await;
        client.send("7").await.unwrap()
    });
    result.unwrap();
    assert_eq!(reply.status, 200);
}

#[test]
fn failed_requests_do_not_fail_the_deploy() {
    SHOP.inject(Fault::Fail, 1..=1);
    SHOP.inject(Fault::Fail, 3..=3);
    let (result, ()) = deploy(main, async {
        for status in [502, 200, 502, 200] {
            assert_eq!(Client::connect().await.order("7").await.unwrap().status, status);
            pass(3 * SECOND).await;
        }
    });
    result.unwrap();
}

#[test]
fn a_request_that_is_cut_off_fails_the_deploy() {
    let (result, _client) = deploy(main, Client::begin_order());
    let error = result.unwrap_err().to_string();
    assert!(error.ends_with("the shutdown timed out while waiting for `server`"), "{error}");
}

#[test]
fn neither_an_idle_connection_nor_a_cancelled_request_fails_the_deploy() {
    let (result, _idle) = deploy(main, async {
        drop(Client::begin_order().await);
        let mut idle = Client::connect().await;
        idle.order("7").await.unwrap();
        pass(SIGNAL).await;
        idle
    });
    result.unwrap();
    assert_eq!(SHOP.succeeded(), [7]);
}

#[test]
fn the_backlog_of_an_overload_is_served_during_the_drain() {
    let (result, statuses) = deploy(main, async {
        let requests = overload(SIGNAL).await;
        pass(DELAY + 2 * SECOND).await;
        try_join_all(requests).await.unwrap()
    });
    result.unwrap();
    assert_eq!(statuses, [200; 10]);
}

#[test]
fn an_overload_whose_backlog_outlasts_the_limit_fails_the_deploy() {
    let (result, _requests) = deploy(main, overload(SIGNAL + DELAY - SECOND));
    let error = result.unwrap_err().to_string();
    assert!(error.ends_with("the shutdown timed out while waiting for `server`"), "{error}");
}

/// Sends two orders a second to a shop that takes one. Each task returns its response's status.
async fn overload(during: Duration) -> Vec<JoinHandle<u16>> {
    let capacity = Capacity { concurrency: 1, latency: SECOND };
    SHOP.set_capacity(capacity);

    let mut requests = Vec::new();
    for _ in 0..2 * during.as_secs() {
        let mut client = Client::begin_order().await;
        requests.push(spawn(async move { client.send("7").await.unwrap().status }));
        pass(capacity.interval() / 2).await;
    }
    requests
}
