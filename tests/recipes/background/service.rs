//! A whole service behind a load balancer, which gets the shutdown signal.

use std::cell::RefCell;

use ::tokio::task::{JoinHandle, spawn};
use futures::future::try_join_all;
use mtaio::cache::{FaultNode, Link, NodeFaults};
use mtaio::monitor::Severity;
use mtaio_jobs::MemoryStore;
use mtaio_test::ms;

use super::deploy::{Client, SIGNAL, deploy, mtaio_tokio, pass, tokio};
use crate::support::{Capacity, Fault, SECOND, Service};

recipe!(
    "examples/recipes/shutdown_service.rs",
    check_order,
    send_parcel,
    job_store,
    cache_node,
    start_monitor
);

/// How long the program keeps its port open after the signal.
const DELAY: Duration = Duration::from_secs(2);

const SHOP: Service = Service("shop");
const WAREHOUSE: Service = Service("warehouse");
const PAGER: Service = Service("pager");

thread_local! {
    static STORE: MemoryStore = MemoryStore::new();
    static NODE: RefCell<Option<FaultNode<MemoryNode>>> = const { RefCell::new(None) };
}

async fn check_order(id: u64) -> Result<()> {
    SHOP.call(id).await
}

async fn send_parcel(id: u64) -> Result<()> {
    WAREHOUSE.call(id).await
}

fn job_store() -> Result<MemoryStore> {
    Ok(STORE.with(MemoryStore::clone))
}

fn cache_node(rt: &Tokio) -> Result<impl CacheNode> {
    let node = FaultNode::new(rt, MemoryNode::new(rt, 1 << 20)?, NodeFaults::new())?;
    NODE.set(Some(node.clone()));
    Ok(node)
}

fn start_monitor(rt: &Tokio) -> Result<Monitor> {
    let monitor = Monitor::builder(rt).without_system();
    let monitor = monitor.on_alert(async |_: &Alert| PAGER.call(0).await).start()?;
    monitor.alert(Severity::Warning, "the disk is nearly full");
    Ok(monitor)
}

fn set_cache(link: Link) {
    NODE.with_borrow(|node| node.as_ref().unwrap().set_link(link));
}

#[track_caller]
fn assert_loses(result: Result<()>, entries: &[&str]) {
    let error = result.unwrap_err().to_string();
    let names = error.split("; ").filter_map(|error| error.split('`').nth(1));
    assert_eq!(Vec::from_iter(names), entries, "{error}");
}

#[test]
fn the_page_shows_this_shutdown_in_twelve_lines() {
    let page = include_str!("../../../docs/components/supervision.md");
    let (_, shown) = page.split_once("```rs\n").unwrap();
    let (shown, _) = shown.split_once("```").unwrap();
    let indented = String::from_iter(shown.lines().map(|line| format!("    {line}\n")));
    assert!(include_str!("../../../examples/recipes/shutdown_service.rs").contains(&indented));
    assert!(shown.lines().count() <= 12);
}

#[test]
fn every_order_of_busy_keep_alive_clients_is_shipped() {
    WAREHOUSE.start_incident(Fault::Delay(ms(500)));
    let (result, sent) = deploy(main, async {
        let mut pool = Vec::new();
        let mut sent = 0_u64;
        for round in 0..50_u32 {
            // The load balancer routes connections, so those that are open stay in use.
            let is_listed = round * ms(200) < SIGNAL + SECOND;
            while is_listed && pool.len() < 4 {
                pool.push(Client::connect().await);
            }

            for mut client in std::mem::take(&mut pool) {
                let reply = client.order(&sent.to_string()).await;
                let reply = reply.expect("no connection should close unannounced");
                assert_eq!(reply.status, 202);
                assert!(!reply.is_last || round * ms(200) >= SIGNAL);
                pool.extend((!reply.is_last).then_some(client));
                sent += 1;
            }
            pass(ms(200)).await;
        }
        sent
    });
    result.unwrap();

    let mut shipped = WAREHOUSE.succeeded();
    shipped.sort_unstable();
    assert_eq!((sent, shipped), (120, Vec::from_iter(0..120)));
    assert_eq!(PAGER.succeeded(), [0]);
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
        pass(SIGNAL + DELAY + 2 * SECOND).await;
        client.send("7").await.unwrap()
    });
    result.unwrap();
    assert_eq!(reply.status, 202);
}

#[test]
fn failed_requests_and_attempts_do_not_fail_the_deploy() {
    SHOP.inject(Fault::Fail, 1..=1);
    SHOP.inject(Fault::Fail, 3..=3);
    WAREHOUSE.start_incident(Fault::Fail);
    let (result, ()) = deploy(main, async {
        for status in [502, 202, 502, 202] {
            assert_eq!(Client::connect().await.order("7").await.unwrap().status, status);
            pass(2 * SECOND).await;
        }
    });
    result.unwrap();
}

#[test]
fn a_stalled_request_fails_the_deploy_but_the_workers_still_finish() {
    WAREHOUSE.start_incident(Fault::Delay(SECOND));
    let (result, _stalled) = deploy(main, async {
        let stalled = Client::begin_order().await;
        let mut slow = Client::begin_order().await;
        pass(SIGNAL + 4 * SECOND).await;
        assert_eq!(slow.send("7").await.unwrap().status, 202);
        pass(ms(100)).await;
        stalled
    });
    assert_loses(result, &["server"]);
    assert_eq!(WAREHOUSE.succeeded(), [7]);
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

#[test]
fn the_backlog_of_an_overload_is_served_during_the_drain() {
    let (result, statuses) = deploy(main, async {
        let requests = overload(4 * SECOND).await;
        pass(5 * SECOND).await;
        try_join_all(requests).await.unwrap()
    });
    result.unwrap();
    assert_eq!(statuses, [202; 8]);
}

#[test]
fn an_overload_whose_backlog_outlasts_the_share_fails_the_deploy() {
    let (result, _requests) = deploy(main, overload(SIGNAL + SECOND));
    assert_loses(result, &["server"]);
}

#[test]
fn a_job_that_hangs_is_released_for_the_next_instance() {
    WAREHOUSE.hang_once();
    let (result, ()) = deploy(main, order_after(Duration::ZERO));
    result.unwrap();
    assert!(WAREHOUSE.succeeded().is_empty());

    let (result, ()) = deploy(main, pass(SECOND));
    result.unwrap();
    assert_eq!(WAREHOUSE.succeeded(), [7]);
}

#[test]
fn the_exit_waits_for_a_cache_that_comes_back() {
    let (result, ()) = deploy(main, async {
        pass(SIGNAL + SECOND).await;
        set_cache(Link::Down);
        order_after(Duration::ZERO).await;
        pass(2 * SECOND).await;
        set_cache(Link::Up);
    });
    result.unwrap();
    assert_eq!(WAREHOUSE.succeeded(), [7]);
}

#[test]
fn every_loss_is_named_even_if_everything_hangs() {
    PAGER.start_incident(Fault::Hang);
    WAREHOUSE.inject(Fault::Hang, 2..=2);
    let (result, _stalled) = deploy(main, async {
        let stalled = Client::begin_order().await;
        set_cache(Link::Down);
        order_after(SECOND).await;
        order_after(SECOND).await;
        stalled
    });
    assert_loses(result, &["server", "statuses", "monitor"]);
}

#[test]
fn a_port_that_is_taken_is_an_error() {
    let second_instance = || {
        let _first = mtaio_tokio::block_on(async |_| TcpListener::bind("127.0.0.1:0").await)??;
        main()
    };
    let (result, ()) = deploy(second_instance, async {});
    assert_eq!(result.unwrap_err().to_string(), "address in use");
}

async fn order_after(time: Duration) {
    pass(time).await;
    assert_eq!(Client::connect().await.order("7").await.unwrap().status, 202);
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
