//! The guide's `BatchWriter` for usage records.

#![allow(dead_code, reason = "tests/recipes runs the program's `main`")]

#[cfg(unix)]
mod service;

use std::ops::Range;

use futures_util::future::join_all;
use mtaio_test::Rng;
use tokio::task::block_in_place;
use tokio::time::sleep;

use crate::server::{Server, sqlx_pool};

include!("../../../../../examples/recipes/writer_postgres.rs");

const PROGRAM: &str = include_str!("../../../../../examples/recipes/writer_postgres.rs");
const PATIENCE: Duration = Duration::from_secs(200);

/// Starts a server with the table that the program's comment describes.
fn start_server() -> Server {
    let (_, rest) = PROGRAM.split_once("/// The table is `").expect("the program should say it");
    let (table, _) = rest.split_once('`').expect("the description should end");
    let server = Server::start();
    server.sql(&format!("create table {table}"));
    server
}

fn row(number: u64) -> Usage {
    Usage { request_id: format!("request {number}"), units: 1 }
}

/// Sends all requests concurrently, and retries each until it is acknowledged, as after a 503.
async fn send(usage: BatchWriter<Usage>, requests: Range<u64>) {
    let usage = &usage;
    let request = |number| async move {
        while let Err(error) = record(usage, row(number)).await {
            assert!(!error.is_invalid(), "{}", mtaio::with_causes(&error));
        }
    };
    join_all(requests.map(request)).await;
}

async fn until(condition: impl Fn() -> bool) {
    let poll = async {
        while !condition() {
            sleep(Duration::from_millis(5)).await;
        }
    };
    tokio::time::timeout(PATIENCE, poll).await.expect("the condition should come true");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs PostgreSQL"]
async fn two_instances_store_every_row_once_through_a_crash_of_the_server() -> anyhow::Result<()> {
    const ROWS: u64 = 3_000;
    let rt = Tokio::current()?;
    let server = start_server();
    let start = || usage_writer(&rt, sqlx_pool(&server.url(), 2));
    let writers = [start()?, start()?];
    for (first, usage) in [0, ROWS].into_iter().zip(&writers) {
        send(usage.clone(), first..first + 1_000).await;
    }

    // The lock keeps an insert of each writer in flight until the crash.
    let mut locker = sqlx_pool(&server.url(), 1).begin().await?;
    sqlx::raw_sql("lock table usage").execute(&mut *locker).await?;
    let senders = [(0, &writers[0]), (ROWS, &writers[1])]
        .map(|(first, usage)| tokio::spawn(send(usage.clone(), first + 1_000..first + ROWS)));
    let waiting = "select count(*) >= 2 from pg_locks where not granted";
    until(|| block_in_place(|| server.sql(waiting)).trim() == "t").await;
    block_in_place(|| server.kill());

    for usage in &writers {
        until(|| usage.stats().failed > 0 && usage.stats().rejected > 0).await;
    }
    block_in_place(|| server.restart());

    for (sender, usage) in senders.into_iter().zip(&writers) {
        tokio::time::timeout(PATIENCE, sender).await??;
        usage.shutdown(PATIENCE).await?;
    }
    assert_eq!(server.sql("select count(*), sum(units) from usage").trim(), "6000|6000");
    Ok(())
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn only_a_bad_row_is_invalid() -> anyhow::Result<()> {
    let server = start_server();
    let usage = usage_writer(&Tokio::current()?, sqlx_pool(&server.url(), 2))?;
    let write = |row| usage.write(row, PATIENCE);

    let mut rng = Rng::new(0);
    let mut incompressible = |bytes| Usage {
        request_id: (0..bytes).map(|_| char::from(b'a' + rng.below(26) as u8)).collect(),
        units: 1,
    };
    for (bad, expected) in [
        (Usage { units: 0, ..row(0) }, "check constraint"),
        (Usage { request_id: "\0".into(), units: 1 }, "0x00"),
        (incompressible(4_000), "index row size"),
        (incompressible(9_000), "index row requires"),
    ] {
        // Duplicates, within a batch and across batches, are what a retry sends.
        let (before, bad, after) = tokio::join!(write(row(1)), write(bad), write(row(1)));
        before.and(after)?;
        let error = bad.expect_err("the row should be refused");
        let text = mtaio::with_causes(&error);
        assert!(error.is_invalid() && text.contains(expected), "{text}");
    }

    let failed = usage.stats().failed;
    server.sql("alter table usage rename to migrating");
    let repair = async {
        until(|| usage.stats().failed > failed).await;
        server.sql("alter table migrating rename to usage");
    };
    tokio::join!(write(row(2)), repair).0.expect("a missing table should be retried");
    assert_eq!(server.sql("select count(*) from usage").trim(), "2");

    server.sql(
        "drop table usage;
         create table usage (request_id text primary key, units bigint) partition by hash (request_id)",
    );
    assert!(write(row(3)).await.is_err_and(|it| it.is_invalid()), "the guide has this pitfall");
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs PostgreSQL"]
async fn a_server_that_stops_for_wraparound_costs_no_row() -> anyhow::Result<()> {
    let server = start_server();
    // The slot keeps autovacuum from repairing the server.
    server.sql("select pg_create_logical_replication_slot('forgotten', 'pgoutput')");
    server.sql("alter system set autovacuum_naptime = 1");
    server.skip_transaction_ids((1 << 31) - (1 << 21));

    let usage = usage_writer(&Tokio::current()?, sqlx_pool(&server.url(), 2))?;
    loop {
        let error = record(&usage, row(0)).await.expect_err("the server should refuse writes");
        assert!(!error.is_invalid(), "{}", mtaio::with_causes(&error));
        if mtaio::with_causes(&error).contains("wraparound") {
            break;
        }
    }

    let failed = usage.stats().failed;
    let sender = tokio::spawn(send(usage.clone(), 0..5_000));
    until(|| usage.stats().failed > failed + 1).await;
    block_in_place(|| server.sql("select pg_drop_replication_slot('forgotten')"));
    tokio::time::timeout(PATIENCE, sender).await??;

    // A failed call discards the rows of writes that have timed out, and `send` repeats those.
    assert_eq!(server.sql("select count(*) from usage").trim(), "5000");
    Ok(())
}
