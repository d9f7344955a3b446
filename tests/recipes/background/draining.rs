//! A server and its worker, which get the shutdown signal after 5 s.

use ::tokio::io::{AsyncReadExt, AsyncWriteExt};
use ::tokio::runtime::Builder;
use ::tokio::time::{Instant, sleep};
use mtaio_test::ms;

use crate::support::{Fault, SECOND, Service, finish};

recipe!("docs/components/shutdown.md#draining-a-server", fulfill);

const WAREHOUSE: Service = Service("warehouse");
const SIGNAL: Duration = Duration::from_secs(5);

thread_local! {
    static RUNTIME: tokio::runtime::Runtime =
        Builder::new_current_thread().enable_time().start_paused(true).build().unwrap();
}

async fn fulfill(order: &str) -> anyhow::Result<()> {
    assert_ne!(order, "poison");
    WAREHOUSE.call(order.parse()?).await
}

#[test]
fn every_order_is_accepted_and_handled_until_the_listener_closes() {
    WAREHOUSE.start_incident(Fault::Delay(ms(150)));
    let (result, accepted) = run_with(place_orders());
    result.unwrap();
    assert_eq!(accepted, Vec::from_iter(0..140));
    assert_eq!(WAREHOUSE.succeeded(), accepted);
}

#[test]
fn later_orders_are_handled_after_each_hang_or_error() {
    WAREHOUSE.inject(Fault::Hang, 1..=1);
    WAREHOUSE.inject(Fault::Fail, 70..=70);
    WAREHOUSE.inject(Fault::Hang, 130..=130);
    let (result, accepted) = run_with(place_orders());
    result.unwrap();
    assert_eq!(WAREHOUSE.called(), accepted);
    assert_eq!(WAREHOUSE.succeeded().len(), 140 - 3);
}

#[test]
fn the_worker_continues_after_each_panic() {
    let (result, ()) = run_with(async {
        for order in ["poison", "1", "poison", "2"] {
            assert_eq!(request("POST /orders", order).await, 200);
        }
    });
    result.unwrap();
    assert_eq!(WAREHOUSE.succeeded(), [1, 2]);
}

#[test]
fn a_backlog_that_outlasts_the_limit_is_an_error() {
    WAREHOUSE.start_incident(Fault::Delay(4 * SECOND));
    let (result, accepted) = run_with(place_orders());
    assert!(accepted.len() < 140, "a full queue should reject orders");

    let left = accepted.len() - WAREHOUSE.called().len();
    assert_eq!(
        result.unwrap_err().to_string(),
        format!("{left} accepted orders were never started")
    );
}

#[test]
fn the_readiness_check_fails_from_the_signal_on() {
    let (result, statuses) = run_with(async {
        let before = request("GET /ready", "").await;
        sleep(SIGNAL + SECOND).await;
        [before, request("GET /ready", "").await]
    });
    result.unwrap();
    assert_eq!(statuses, [200, 503]);
}

#[test]
fn a_request_in_flight_is_finished_and_a_stalled_one_is_cut_off() {
    let start = RUNTIME.with(|runtime| runtime.block_on(async { Instant::now() }));
    let (result, _connections) = run_with(async {
        let mut connections = [tokio::net::connect(), tokio::net::connect()];
        for connection in &mut connections {
            connection
                .write_all(b"POST /orders HTTP/1.0\r\ncontent-length: 1\r\n\r\n")
                .await
                .unwrap();
        }
        sleep(SIGNAL + 12 * SECOND).await;
        connections[0].write_all(b"7").await.unwrap();
        connections
    });
    result.unwrap();
    assert_eq!(WAREHOUSE.succeeded(), [7]);

    let elapsed = RUNTIME.with(|runtime| runtime.block_on(async { start.elapsed() }));
    assert!(elapsed < SIGNAL + 26 * SECOND, "{elapsed:?}");
}

/// Runs `main` beside its clients, and returns the results of both.
fn run_with<T: Send + 'static>(
    clients: impl Future<Output = T> + Send + 'static,
) -> (anyhow::Result<()>, T) {
    let clients = RUNTIME.with(|runtime| runtime.spawn(clients));
    let result = main();
    (result, RUNTIME.with(|runtime| runtime.block_on(finish(clients))).unwrap())
}

/// Places ten orders a second until 9 s after the signal, and returns those that were accepted.
async fn place_orders() -> Vec<u64> {
    let mut accepted = Vec::new();
    for order in 0..140_u64 {
        if request("POST /orders", &order.to_string()).await == 200 {
            accepted.push(order);
        }
        sleep(ms(100)).await;
    }
    accepted
}

/// Returns the status of the response.
async fn request(line: &str, body: &str) -> u16 {
    let mut connection = tokio::net::connect();
    let request = format!("{line} HTTP/1.0\r\ncontent-length: {}\r\n\r\n{body}", body.len());
    connection.write_all(request.as_bytes()).await.unwrap();

    let mut response = String::new();
    connection.read_to_string(&mut response).await.unwrap();
    response.split(' ').nth(1).expect("the server should respond").parse().unwrap()
}

mod mtaio_tokio {
    use std::io;

    pub(super) use mtaio_tokio::Tokio;

    use super::{RUNTIME, SIGNAL};
    use crate::support::finish;

    pub(super) fn block_on<T>(main: impl AsyncFnOnce(Tokio) -> T) -> io::Result<T> {
        let main = async { Ok(main(Tokio::current().map_err(io::Error::other)?).await) };
        RUNTIME.with(|runtime| runtime.block_on(finish(main)))
    }

    pub(super) fn shutdown_signal() -> io::Result<impl Future<Output = ()>> {
        Ok(tokio::time::sleep(SIGNAL))
    }
}

mod tokio {
    pub(super) use tokio::*;

    pub(super) use crate::support::net;
}
