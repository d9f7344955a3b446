//! The `flights` example, compared with a hand-written equivalent.

mod by_hand;
mod faults;
mod program;

use std::env;
use std::fs;
use std::path::{Path, PathBuf};
use std::process;
use std::sync::PoisonError;
use std::sync::atomic::{AtomicU64, Ordering};

use self::faults::Faults;
use self::program::{Alert, Desk, Journal, Lookups, Newspaper, Outputs, Summary, Tables};
use crate::catalog::Catalog;
use crate::harness::{Benchmark, Outcome, Side, Target, TokioHost};

/// The flights of January 2013, and what is known of them.
const ROWS: u64 = 27_004;
const ALERTS: usize = 13;

pub(super) fn list<'a>(catalog: &mut Catalog<'a>, hosts: &'a [TokioHost; 2]) {
    for host in hosts {
        catalog.add(format!("`flights`, per row, {}", host.name), || Ok(benchmark(host)));
    }
}

/// With a lookup service that takes 0.2 to 1.2 ms.
fn benchmark(host: &TokioHost) -> Benchmark {
    let rt = host.adapter.clone();
    let ours = host.side(move |_| {
        let rt = rt.clone();
        async move {
            let desk = Desk::new(Lookups::new(&rt, tables()?, Faults::none())?);
            let paper = Newspaper::about(&desk.emitter);
            let flights = program::open(&data("flights-2013-01.csv"))?;
            let outputs = Outputs { journal: Some(journal()?), ..Outputs::default() };
            program::work(&rt, flights, &desk, outputs, &mut |_| {}).await?;
            let summary = desk.summary.lock().unwrap_or_else(PoisonError::into_inner);
            complete(&summary, &paper.read().alerts)
        }
    });
    Benchmark::new(ours).operations(ROWS).max_rounds(7).peer(
        "hand-written",
        Some(Target::Cpu(1.5)),
        by_hand(host),
    )
}

fn by_hand(host: &TokioHost) -> Side {
    let rt = host.adapter.clone();
    host.side(move |_| {
        let rt = rt.clone();
        async move {
            let (flights, faults) = (data("flights-2013-01.csv"), Faults::none());
            let (tables, journal) = (tables()?, journal()?);
            let work = by_hand::streams(&rt, &flights, tables, faults, journal);
            let (summary, alerts) = work.await?;
            complete(&summary, &alerts)
        }
    })
}

fn tables() -> Outcome<Tables> {
    Ok(Tables::load(&data("planes.csv"), &data("airlines.csv"), drop)?)
}

fn data(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../examples/data").join(name)
}

/// A file that is unlinked once it is open.
fn journal() -> Outcome<Journal> {
    static NUMBER: AtomicU64 = AtomicU64::new(0);
    let number = NUMBER.fetch_add(1, Ordering::Relaxed);
    let path = env::temp_dir().join(format!("mtaio-bench-{}-{number}.jsonl", process::id()));
    let journal = Journal::create(&path)?;
    fs::remove_file(&path)?;
    Ok(journal)
}

fn complete(summary: &Summary, alerts: &[Alert]) -> Outcome {
    let seats: u64 = summary.carriers.values().map(|carrier| carrier.seats).sum();
    let found = (summary.rows, seats, alerts.len());
    let expected = (ROWS, expected_seats()?, ALERTS);
    if found == expected { Ok(()) } else { Err(format!("{found:?}, not {expected:?}").into()) }
}

fn expected_seats() -> Outcome<u64> {
    let text = fs::read(data("flights-2013-01.expected.json"))?;
    let expected: serde_json::Value = serde_json::from_slice(&text)?;
    let carriers = expected["carriers"].as_object().ok_or("no carriers")?;
    Ok(carriers.values().filter_map(|carrier| carrier["seats"].as_u64()).sum())
}
