//! A server and its worker, which get the shutdown signal.

use mtaio_test::ms;

use super::deploy::{Client, SIGNAL, deploy, mtaio_tokio, pass, tokio};
use crate::support::{Capacity, Fault, SECOND, Service};

recipe!("examples/recipes/shutdown_phases.rs", fulfill);

const WAREHOUSE: Service = Service("warehouse");

async fn fulfill(order: &str) -> anyhow::Result<()> {
    assert_ne!(order, "poison");
    WAREHOUSE.call(order.parse()?).await
}

#[test]
fn every_accepted_order_of_a_busy_keep_alive_client_is_fulfilled() {
    WAREHOUSE.set_capacity(Capacity { concurrency: 1, latency: ms(100) }); // 10 of 25 a second.
    let (result, accepted) = deploy(main, place_orders());
    result.unwrap();
    assert!(accepted.len() >= 125, "all orders before the signal should be accepted");
    assert_eq!(WAREHOUSE.succeeded(), accepted);
}

#[test]
fn later_orders_are_handled_after_each_hang_or_error() {
    WAREHOUSE.inject(Fault::Hang, 1..=1);
    WAREHOUSE.inject(Fault::Fail, 70..=70);
    WAREHOUSE.inject(Fault::Hang, 120..=120);
    let (result, accepted) = deploy(main, place_orders());
    result.unwrap();
    assert_eq!(WAREHOUSE.called(), accepted);
    assert_eq!(WAREHOUSE.succeeded().len(), accepted.len() - 3);
}

#[test]
fn an_order_that_commits_after_its_timeout_is_fulfilled_once() {
    WAREHOUSE.inject(Fault::CommitAfter(3 * SECOND), 1..=1);
    let (result, ()) = deploy(main, place(&["1", "2"]));
    result.unwrap();
    assert_eq!(WAREHOUSE.succeeded(), [2, 1]);
}

#[test]
fn the_worker_continues_after_each_panic() {
    let (result, ()) = deploy(main, place(&["poison", "1", "poison", "2"]));
    result.unwrap();
    assert_eq!(WAREHOUSE.succeeded(), [1, 2]);
}

#[test]
fn a_panic_in_the_last_phase_fails_the_deploy() {
    WAREHOUSE.start_incident(Fault::Delay(ms(1_900)));
    let (result, ()) = deploy(main, place(&["1", "2", "3", "poison", "4"]));
    assert_fails(result, "task `worker` ended: it panicked");
    assert_eq!(WAREHOUSE.succeeded(), [1, 2, 3]);
}

#[test]
fn a_backlog_that_outlasts_the_limit_fails_the_deploy() {
    WAREHOUSE.start_incident(Fault::Delay(SECOND));
    let (result, accepted) = deploy(main, place_orders());
    assert_fails(result, "the shutdown timed out while waiting for `worker`");
    assert!(accepted.len() < 125, "a full queue should reject orders");
}

#[test]
fn a_stalled_request_fails_the_deploy_but_the_worker_still_finishes() {
    WAREHOUSE.start_incident(Fault::Delay(ms(1_900)));
    let (result, _stalled) = deploy(main, async {
        let stalled = Client::begin_order().await;
        let mut slow = Client::begin_order().await;
        pass(SIGNAL + 5 * SECOND).await;
        assert_eq!(slow.send("7").await.unwrap().status, 202);
        stalled
    });
    assert_fails(result, "the shutdown timed out while waiting for `server`");
    assert_eq!(WAREHOUSE.succeeded(), [7]);
}

#[test]
fn a_port_that_is_taken_is_an_error() {
    let second_instance = || {
        let _first = mtaio_tokio::block_on(async |_| TcpListener::bind("127.0.0.1:0").await)??;
        main()
    };
    let (result, ()) = deploy(second_instance, async {});
    assert_fails(result, "task `server` ended: it failed: address in use");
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
    assert_eq!(WAREHOUSE.succeeded(), [7]);
}

#[track_caller]
fn assert_fails(result: anyhow::Result<()>, expected: &str) {
    let error = result.unwrap_err().to_string();
    assert!(error.contains(expected), "{error}");
}

async fn place(orders: &[&str]) {
    let mut client = Client::connect().await;
    for order in orders {
        assert_eq!(client.order(order).await.unwrap().status, 202);
    }
}

/// Places 25 orders a second until the connection closes, and returns those that were accepted.
async fn place_orders() -> Vec<u64> {
    let mut client = Client::connect().await;
    let mut accepted = Vec::new();
    for order in 0..1_000_u64 {
        let Ok(reply) = client.order(&order.to_string()).await else { break };
        if reply.status == 202 {
            accepted.push(order);
        }
        pass(ms(40)).await;
    }
    accepted
}
