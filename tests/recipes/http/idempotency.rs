//! A payment service, over connections in memory. It is shut down after an hour.

use std::cell::RefCell;

use ::tokio::io::{AsyncReadExt, AsyncWriteExt};
use ::tokio::time::sleep;

use crate::support::callers::hedged;
use crate::support::sweeps::twice;
use crate::support::{Capacity, Fault, MINUTE, SECOND, Service, finish};

recipe!("examples/recipes/http_idempotency.rs", store);

const DATABASE: Service = Service("database");

thread_local! {
    /// If set, it stands in for Redis. Otherwise, each instance has its own node, as on the page.
    static SHARED: RefCell<Option<::mtaio::cache::MemoryNode>> = const { RefCell::new(None) };
}

async fn store(payment: &str) -> std::io::Result<()> {
    DATABASE.call(payment.parse().unwrap()).await.map_err(std::io::Error::other)
}

/// Sends a payment whose key is its number. Returns the status, or disconnects after `patience`.
async fn send(payment: u8, patience: Duration) -> Option<u16> {
    let mut connection = tokio::net::connect();
    let head = "POST /payments HTTP/1.0\r\nauthorization: Bearer ada-s-token\r\ncontent-length: 1";
    let request = format!("{head}\r\nidempotency-key: \"{payment}\"\r\n\r\n{payment}");
    connection.write_all(request.as_bytes()).await.unwrap();

    let mut response = String::new();
    tokio::time::timeout(patience, connection.read_to_string(&mut response)).await.ok()?.unwrap();
    Some(response.split(' ').nth(1).unwrap().parse().unwrap())
}

async fn with_server(clients: impl Future<Output = ()>) {
    let (exit, ()) = finish(futures::future::join(main(), clients)).await;
    exit.unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_retry_pays_once_after_the_database_has_failed_or_hung() {
    with_server(async {
        for (payment, fault) in (1..).zip([Fault::Hang, Fault::Fail, Fault::Hang]) {
            DATABASE.start_incident(fault);
            assert_ne!(send(payment, SECOND).await, Some(200));
            DATABASE.recover();
            sleep(MINUTE).await;
            for _ in 0..2 {
                assert_eq!(send(payment, SECOND).await, Some(200), "{fault:?}");
            }
        }
    })
    .await;
    assert_eq!(DATABASE.succeeded(), [1, 2, 3]);
}

#[tokio::test(start_paused = true)]
async fn a_slow_payment_finishes_once_although_its_client_leaves() {
    DATABASE.start_incident(Fault::CommitAfter(10 * SECOND));
    with_server(async {
        assert_eq!(send(1, SECOND).await, None);
        assert_eq!(send(1, SECOND).await, Some(409));
        sleep(MINUTE).await;
        assert_eq!(send(1, SECOND).await, Some(200));

        // This one is still running at the shutdown.
        sleep(59 * MINUTE - 5 * SECOND).await;
        assert_eq!(send(2, SECOND).await, None);
    })
    .await;
    assert_eq!(DATABASE.succeeded(), [1, 2]);
}

#[tokio::test(start_paused = true)]
async fn a_slow_payment_gets_its_response_during_the_shutdown() {
    DATABASE.start_incident(Fault::Delay(8 * SECOND));
    with_server(async {
        sleep(60 * MINUTE - SECOND).await;
        assert_eq!(send(1, MINUTE).await, Some(200));
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn a_hedged_payment_is_made_once() {
    DATABASE.start_incident(Fault::Delay(SECOND));
    with_server(async {
        assert_eq!(hedged(SECOND / 2, async || send(1, MINUTE).await).await, Some(409));
        sleep(SECOND).await;
        assert_eq!(send(1, SECOND).await, Some(200));
    })
    .await;
    assert_eq!(DATABASE.called(), [1]);
}

#[tokio::test(start_paused = true)]
async fn a_connection_that_is_kept_alive_does_not_delay_the_shutdown() {
    let start = tokio::time::Instant::now();
    let mut connection = tokio::net::connect();
    connection.write_all(b"POST /payments HTTP/1.1\r\nhost: shop\r\n\r\n").await.unwrap();
    finish(main()).await.unwrap();
    assert_eq!(start.elapsed().as_secs(), 3_600);
}

#[tokio::test(start_paused = true)]
async fn a_client_that_stalls_in_its_headers_does_not_block_the_exit() {
    let start = tokio::time::Instant::now();
    let mut connection = tokio::net::connect();
    connection.write_all(b"POST /payments HTTP/1.1\r\n").await.unwrap();

    let error = finish(main()).await.unwrap_err();
    assert!(error.to_string().contains("server"), "{error}");
    assert_eq!(start.elapsed().as_secs(), 3_608);
}

#[tokio::test(start_paused = true)]
async fn a_retry_reaches_the_database_again_after_a_lost_confirmation_or_a_late_commit() {
    DATABASE.inject(Fault::LoseResponse, 1..=1);
    DATABASE.inject(Fault::CommitAfter(2 * MINUTE), 3..=3);
    with_server(async {
        for payment in [1, 2] {
            assert_eq!(send(payment, MINUTE).await, Some(503));
            assert_eq!(send(payment, MINUTE).await, Some(200));
        }
    })
    .await;
    assert_eq!(DATABASE.succeeded(), [1, 1, 2, 2], "the page asks for a unique constraint");
}

#[tokio::test(start_paused = true)]
async fn two_instances_pay_once_only_if_they_share_their_node() {
    let node = MemoryNode::new(&Tokio::current().unwrap(), 64 << 20).unwrap();
    DATABASE.start_incident(Fault::Delay(10 * SECOND));
    for (payment, shared, duplicate) in [(1, None, None), (2, Some(node), Some(409))] {
        SHARED.set(shared);
        // The instances take turns accepting connections.
        with_server(with_server(async {
            sleep(SECOND).await; // Both servers have to be listening first.
            assert_eq!(send(payment, SECOND).await, None);
            assert_eq!(send(payment, SECOND).await, duplicate);
            sleep(MINUTE).await;
            for _ in 0..2 {
                assert_eq!(send(payment, SECOND).await, Some(200));
            }
        }))
        .await;
    }
    assert_eq!(DATABASE.succeeded(), [1, 1, 2]);
}

#[tokio::test(start_paused = true)]
async fn retries_after_an_overload_pay_only_what_had_timed_out() {
    let capacity = Capacity { concurrency: 1, latency: 5 * SECOND };
    DATABASE.set_capacity(capacity);
    with_server(async {
        let pay = async |payment| send(payment as u8, MINUTE).await.ok_or(());
        twice(capacity, 25 * SECOND).run(&Tokio::current().unwrap(), pay).await;
        sleep(MINUTE).await;
        assert!(DATABASE.succeeded().len() < 10, "the last payments should time out");

        for payment in 0..10 {
            assert_eq!(send(payment, MINUTE).await, Some(200));
        }
    })
    .await;
    assert_eq!(DATABASE.succeeded(), Vec::from_iter(0..10));
}

mod mtaio {
    pub(super) use mtaio::{CancellationToken, Runtime, supervisor};

    pub(super) mod cache {
        use mtaio::{ConfigError, Runtime, cache};

        use crate::http::idempotency::SHARED;

        pub(crate) struct MemoryNode;

        impl MemoryNode {
            #[allow(clippy::new_ret_no_self, reason = "it replaces only the constructor")]
            pub(crate) fn new(
                rt: &impl Runtime,
                capacity: usize,
            ) -> Result<cache::MemoryNode, ConfigError> {
                let shared = SHARED.with_borrow(Clone::clone);
                shared.map_or_else(|| cache::MemoryNode::new(rt, capacity), Ok)
            }
        }
    }
}

mod mtaio_tokio {
    pub(super) use mtaio_tokio::Tokio;

    pub(super) fn shutdown_signal() -> std::io::Result<impl Future<Output = ()>> {
        Ok(tokio::time::sleep(60 * crate::support::MINUTE))
    }
}

mod tokio {
    pub(super) use tokio::*;

    pub(super) use crate::support::net;
}
