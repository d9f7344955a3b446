//! The benchmarks, in the order of their tables.

mod cache;
mod endpoints;
mod event;
mod flagship;
mod jobs;
mod limits;
mod metrics;
mod pipelines;
mod policies;
mod queue;
mod redis;
mod request;
mod streams;
mod tasks;
mod threads;
mod timed_batch;

use mtaio_bench::measure::Number;

use crate::harness::{Benchmark, Outcome, Row, TokioHost};

/// A wall ratio is printed only if it is further than this from the CPU ratio.
const WALL_TOLERANCE: f64 = 0.02;

/// A table of `docs/reference/benchmarks.md`.
pub(crate) struct Table {
    pub(crate) name: &'static str,
    pub(crate) columns: &'static [&'static str],
    pub(crate) benchmarks: fn(&[TokioHost; 2]) -> Outcome<Vec<Benchmark>>,
    /// Prints the results of one benchmark.
    pub(crate) print: fn(&[Row]),
}

pub(crate) const TABLES: [Table; 3] = [
    Table {
        name: "components",
        columns: &["benchmark", "mtaio", "alternative", "its time", "CPU ratio", "middle half"],
        benchmarks: components,
        print: print_each_peer,
    },
    Table {
        name: "pipelines",
        columns: &["work", "mtaio", "futures", "tasks and channels", "pumps", "par-stream"],
        benchmarks: pipelines::benchmarks,
        print: print_peers_side_by_side,
    },
    Table {
        name: "threads",
        columns: &[
            "operation",
            "one thread",
            "two threads",
            "speedup",
            "alternative",
            "one thread",
            "two threads",
            "speedup",
        ],
        benchmarks: threads::benchmarks,
        print: threads::print,
    },
];

fn components(hosts: &[TokioHost; 2]) -> Outcome<Vec<Benchmark>> {
    let mut benchmarks = Vec::from(request::benchmarks(&hosts[0])?);
    benchmarks.extend(tasks::benchmarks(hosts));
    benchmarks.extend(cache::benchmarks(&hosts[0])?);
    benchmarks.extend(limits::benchmarks(&hosts[0])?);
    benchmarks.extend(policies::benchmarks(&hosts[0])?);
    benchmarks.extend(endpoints::benchmarks(&hosts[0])?);
    benchmarks.extend(metrics::benchmarks(&hosts[0])?);
    benchmarks.extend(event::benchmarks(&hosts[0]));
    benchmarks.extend(streams::benchmarks(&hosts[0]));
    benchmarks.push(timed_batch::benchmark(&hosts[0]));
    benchmarks.extend(queue::benchmarks(hosts));
    benchmarks.extend(flagship::benchmarks(hosts));
    benchmarks.extend(redis::benchmarks(&hosts[0])?);
    Ok(benchmarks)
}

fn print_each_peer(rows: &[Row]) {
    for Row { benchmark, peer, ours, theirs, wall, cpu, cpu_quartiles: [low, high], .. } in rows {
        print!("| {benchmark} | {} ns | {peer} | {} ns", Number(*ours), Number(*theirs));
        if (wall - cpu).abs() > WALL_TOLERANCE {
            print!(" (wall ratio {wall:.2})");
        }
        println!(" | {cpu:.2} | {low:.2} to {high:.2} |");
    }
}

fn print_peers_side_by_side(rows: &[Row]) {
    let Some(Row { benchmark, ours, .. }) = rows.first() else { return };
    let ratios = rows.iter().map(|row| format!("{}; {}", Number(row.wall), Number(row.cpu)));
    println!("| {benchmark} | {} ns | {} |", Number(*ours), Vec::from_iter(ratios).join(" | "));
}
