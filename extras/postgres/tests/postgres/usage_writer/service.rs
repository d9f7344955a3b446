//! A process that records usage under load, and is killed or told to stop.

use std::collections::BTreeSet;
use std::env;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use mtaio::batch::BatchWriter;
use mtaio_test::process::{Process, this_binary};
use mtaio_tokio::{Tokio, shutdown_signal};

use super::{PATIENCE, Usage, record, row, start_server, usage_writer};
use crate::server::{Server, sqlx_pool};

const URL: &str = "MTAIO_USAGE_URL";
const CLIENTS: u64 = 100;

/// Sends one request after another. Each run starts over, and so repeats earlier requests.
async fn client(usage: BatchWriter<Usage>, first: u64, is_stopping: Arc<AtomicBool>) {
    let mut number = first;
    while !is_stopping.load(Ordering::SeqCst) {
        match record(&usage, row(number)).await {
            Ok(()) => {
                println!("stored {number}");
                number += CLIENTS;
            }
            Err(error) => println!("failed {number} ({error})"),
        }
    }
}

/// Not a test, but the process that the tests start.
#[test]
fn child() -> anyhow::Result<()> {
    let Ok(url) = env::var(URL) else { return Ok(()) };
    println!(); // Ends the harness's line.

    mtaio_tokio::block_on(async |rt: Tokio| {
        let signal = shutdown_signal()?;
        let usage = usage_writer(&rt, sqlx_pool(&url, 2))?;
        let is_stopping = Arc::new(AtomicBool::new(false));
        let start = |first| tokio::spawn(client(usage.clone(), first, Arc::clone(&is_stopping)));
        let clients = Vec::from_iter((0..CLIENTS).map(start));

        // The limit ends this process if its test was killed.
        tokio::time::timeout(3 * PATIENCE, signal).await?;
        is_stopping.store(true, Ordering::SeqCst);
        for client in clients {
            client.await?;
        }
        Ok(usage.shutdown(Duration::from_secs(5)).await?)
    })?
}

fn acknowledged(service: &Process) -> BTreeSet<u64> {
    let output = service.output();
    output.lines().filter_map(|line| line.strip_prefix("stored ")?.parse().ok()).collect()
}

/// Starts the service, and waits until it has acknowledged this many records.
fn start_service(server: &Server, records: usize) -> Process {
    let mut command = this_binary();
    command.args(["--exact", "usage_writer::service::child", "--nocapture"]);
    let mut service = Process::spawn(command.env(URL, server.url()));
    service.run_until("it is under load", |service| acknowledged(service).len() >= records);
    service
}

fn assert_stored_once(server: &Server, acknowledged: &BTreeSet<u64>) {
    let rows = server.sql("select request_id, sum(units) from usage group by request_id");
    let rows = BTreeSet::from_iter(rows.lines());
    let is_missing = |number: &&u64| !rows.contains(&*format!("request {number}|1"));
    assert_eq!(Vec::from_iter(acknowledged.iter().filter(is_missing)), [&0; 0]);
    assert!(rows.iter().all(|row| row.ends_with("|1")), "no request should be billed twice");
}

#[test]
#[ignore = "needs PostgreSQL"]
fn every_acknowledged_record_is_stored_once_after_kill_9_under_load() {
    let server = start_server();
    let mut stored = 0;
    for _ in 0..3 {
        let mut service = start_service(&server, stored + 1_000);
        assert!(!service.stop("KILL").success());

        let acknowledged = acknowledged(&service);
        assert_stored_once(&server, &acknowledged);
        stored = acknowledged.len();
    }
}

#[test]
#[ignore = "needs PostgreSQL"]
fn every_acknowledged_record_is_stored_once_after_sigterm_during_an_outage() {
    let server = start_server();
    let mut service = start_service(&server, 1_000);
    server.kill();
    service.wait_for_output("failed");
    assert!(service.stop("TERM").success(), "each request should have got its own error");

    server.restart();
    let before = acknowledged(&service);
    assert_stored_once(&server, &before);

    // The clients send their failed requests to the next instance.
    let mut service = start_service(&server, before.len() + 1_000);
    assert!(service.stop("TERM").success());
    assert_stored_once(&server, &acknowledged(&service));
}
