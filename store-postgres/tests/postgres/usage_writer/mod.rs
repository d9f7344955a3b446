//! The guide's `BatchWriter` for usage records.

#![allow(dead_code, reason = "tests/recipes runs the program's `main`")]

use std::ops::Range;

use mtaio_test::Rng;
use tokio::task::block_in_place;
use tokio::time::sleep;

use crate::server::{Server, sqlx_pool};

include!("guide_program.rs");

const GUIDE: &str = include_str!("../../../../docs/components/background_writes.md");
const PATIENCE: Duration = Duration::from_secs(200);

#[test]
fn the_guide_shows_the_tested_code() {
    assert!(GUIDE.contains(include_str!("guide_program.rs")));
}

/// Starts a server with the table that the program's comment describes.
fn start_server() -> Server {
    let (_, rest) = GUIDE.split_once("/// The table is `").expect("the guide should describe it");
    let (table, _) = rest.split_once('`').expect("the description should end");
    let server = Server::start();
    server.sql(&format!("create table {table}"));
    server
}

fn row(number: u64) -> Usage {
    Usage { request_id: format!("request {number}"), units: 1 }
}

/// Retries each request until it is accepted, as a client does after a 503.
async fn send(rt: Tokio, usage: BatchWriter<Usage>, requests: Range<u64>) {
    for number in requests {
        while record(&rt, &usage, row(number)).await.is_err() {}
    }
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
async fn two_instances_store_every_accepted_row_once_through_a_crash() -> anyhow::Result<()> {
    const ROWS: u64 = 14_000;
    let rt = Tokio::current()?;
    let server = start_server();
    let start = || usage_writer(&rt, sqlx_pool(&server.url(), 2));
    let writers = [start()?, start()?];
    for (first, usage) in [0, ROWS].into_iter().zip(&writers) {
        send(rt.clone(), usage.clone(), first..first + 2_000).await;
        usage.flush(PATIENCE).await?;
    }

    // The lock keeps an insert of each writer in flight until the crash.
    let mut locker = sqlx_pool(&server.url(), 1).begin().await?;
    sqlx::raw_sql("lock table usage").execute(&mut *locker).await?;
    let senders = [(0, &writers[0]), (ROWS, &writers[1])].map(|(first, usage)| {
        tokio::spawn(send(rt.clone(), usage.clone(), first + 2_000..first + ROWS))
    });
    let waiting = "select count(*) >= 2 from pg_locks where not granted";
    until(|| block_in_place(|| server.sql(waiting)).trim() == "t").await;
    block_in_place(|| server.kill());

    for usage in &writers {
        until(|| usage.stats().failed > 0 && usage.stats().rejected > 0).await;
        assert_eq!(usage.stats().pending, 10_000, "a full writer should reject requests");
    }
    block_in_place(|| server.restart());

    for (sender, usage) in senders.into_iter().zip(&writers) {
        timeout(&rt, PATIENCE, sender).await??;
        usage.shutdown(PATIENCE).await?;
    }
    assert_eq!(server.sql("select count(*), sum(units) from usage").trim(), "28000|28000");
    Ok(())
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn only_a_bad_row_discards_its_batch() -> anyhow::Result<()> {
    let server = start_server();
    let usage = usage_writer(&Tokio::current()?, sqlx_pool(&server.url(), 2))?;
    let write = async |rows: Vec<Usage>| {
        let mark = usage.mark();
        rows.into_iter().for_each(|row| usage.try_put(row).expect("there should be room"));
        usage.flush_since(mark, PATIENCE).await.map_err(|error| mtaio::with_causes(&error))
    };

    let mut rng = Rng::new(0);
    let incompressible = (0..9_000).map(|_| char::from(b'a' + rng.below(26) as u8)).collect();
    for (bad, expected) in [
        (Usage { units: 0, ..row(0) }, "check constraint"),
        (Usage { request_id: "\0".into(), units: 1 }, "0x00"),
        (Usage { request_id: incompressible, units: 1 }, "index row"),
    ] {
        let error = write(vec![bad]).await.expect_err("the row should be discarded");
        assert!(error.contains(expected), "{error}");
    }
    assert_eq!(usage.stats().discarded, 3);

    // Duplicates, within a batch and across batches, are what a retry sends.
    for _ in 0..2 {
        write(vec![row(1), row(1)]).await.expect("a duplicate should be ignored");
    }

    let failed = usage.stats().failed;
    server.sql("alter table usage rename to migrating");
    let repair = async {
        until(|| usage.stats().failed > failed).await;
        server.sql("alter table migrating rename to usage");
    };
    tokio::join!(write(vec![row(2)]), repair).0.expect("a missing table should be retried");
    assert_eq!(server.sql("select count(*) from usage").trim(), "2");

    server.sql(
        "drop table usage;
         create table usage (request_id text primary key, units bigint) partition by hash (request_id)",
    );
    let error = write(vec![row(3)]).await.expect_err("the guide has this pitfall");
    assert!(error.contains("no partition"), "{error}");
    Ok(())
}
