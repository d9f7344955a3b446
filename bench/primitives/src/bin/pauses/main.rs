//! Measures how long a single call blocks its thread while a component grows, and how much memory
//! an item takes, beside the alternatives. An argument selects the rows whose name contains it.
//!
//! It is a program of its own because it replaces the allocator with one that counts.

#![allow(clippy::disallowed_methods, reason = "it measures by the real clock")]

mod caches;
mod debouncer;
#[path = "../../delay_queue.rs"]
mod delay_queue;
mod limits;
mod metrics;
mod sample;

use mtaio_tokio::Tokio;

use crate::sample::{Outcome, Sample};

/// Fills a component with this many items.
type Fill = fn(&Tokio, u64) -> Outcome<Sample>;

struct Row {
    name: &'static str,
    sizes: [u64; 2],
    rounds: usize,
    /// mtaio comes first.
    sides: &'static [(&'static str, Fill)],
}

const ROWS: [Row; 7] = [
    Row {
        name: "cache entries",
        sizes: [100_000, 5_000_000],
        rounds: 3,
        sides: &[("mtaio", caches::ours), ("quick_cache", caches::quick), ("moka", caches::moka)],
    },
    Row {
        name: "weighed entries",
        sizes: [100_000, 5_000_000],
        rounds: 3,
        sides: &[("mtaio", caches::ours_weighed), ("quick_cache", caches::quick_weighed)],
    },
    Row {
        name: "limiter keys",
        sizes: [100_000, 5_000_000],
        rounds: 3,
        sides: &[("mtaio", limits::our_keys), ("governor", limits::governor_keys)],
    },
    Row {
        name: "waiters",
        sizes: [10_000, 1_000_000],
        rounds: 5,
        sides: &[("mtaio", limits::our_waiters), ("tokio", limits::tokio_waiters)],
    },
    Row {
        name: "debounced keys",
        sizes: [100, 10_000],
        rounds: 9,
        sides: &[("mtaio", debouncer::ours), ("`DelayQueue` and a map", debouncer::delay_queue)],
    },
    Row {
        name: "counter series",
        sizes: [5_000, 100_000],
        rounds: 9,
        sides: &[("mtaio", metrics::our_counters), ("prometheus-client", metrics::peer_counters)],
    },
    Row {
        name: "histogram series",
        sizes: [500, 5_000],
        rounds: 9,
        sides: &[
            ("mtaio", metrics::our_histograms),
            ("prometheus-client", metrics::peer_histograms),
        ],
    },
];

fn main() -> Outcome<()> {
    let filter = std::env::args().nth(1).unwrap_or_default();
    let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build()?;
    let rt = Tokio::new(runtime.handle().clone())?;

    println!("| items | number | crate | longest pause | range | bytes per item |");
    println!("| --- | --- | --- | --- | --- | --- |");
    for row in ROWS.iter().filter(|row| row.name.contains(&filter)) {
        for size in row.sizes {
            print_row(&rt, row, size)?;
        }
    }
    Ok(())
}

/// Lets the sides take turns, and prints each one's median round.
fn print_row(rt: &Tokio, row: &Row, size: u64) -> Outcome<()> {
    let mut samples = vec![Vec::new(); row.sides.len()];
    for _ in 0..row.rounds {
        for ((_, fill), samples) in row.sides.iter().zip(&mut samples) {
            samples.push(fill(rt, size)?);
        }
    }

    for ((side, _), mut samples) in row.sides.iter().zip(samples) {
        samples.sort_by_key(|sample| sample.pause);
        let millis = |round: usize| samples[round].pause.as_secs_f64() * 1e3;
        let median = row.rounds / 2;
        println!(
            "| {} | {size} | {side} | {:.3} ms | {:.3} to {:.3} | {:.0} |",
            row.name,
            millis(median),
            millis(0),
            millis(row.rounds - 1),
            samples[median].bytes_per_item
        );
    }
    Ok(())
}
