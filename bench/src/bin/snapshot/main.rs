//! Measures what a call costs PostgreSQL while an old snapshot, such as a backup's, keeps every old
//! version of a row. It prints a table in Markdown.
//!
//! `bench/jobs.md` describes the method. It runs on Linux, and needs PostgreSQL
//! with `pg_stat_statements`.

#![allow(clippy::disallowed_methods, reason = "it measures by the real clock")]

mod database;
mod ours;
mod river;

use lexopt::prelude::*;
use mtaio_bench::Outcome;
use mtaio_bench::measure::{self, Number};

use crate::database::Cost;

const HELP: &str = "\
Measures calls to PostgreSQL under an old snapshot.

usage: snapshot [NAME]...

  NAME    run only the calls whose names contain a NAME
  --help  print this
";

const COLUMNS: [&str; 5] =
    ["call", "measure", "without a snapshot", "after 6,000 calls", "after 60,000 calls"];

fn main() -> Outcome {
    let mut names = Vec::new();
    let mut parser = lexopt::Parser::from_env();
    while let Some(argument) = parser.next()? {
        match argument {
            Long("help") | Short('h') => {
                print!("{HELP}");
                return Ok(());
            }
            Value(name) => names.push(name.string()?),
            other => return Err(other.unexpected().into()),
        }
    }

    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    runtime.block_on(run(&names))
}

async fn run(names: &[String]) -> Outcome {
    type Benchmark = std::pin::Pin<Box<dyn Future<Output = Outcome<Vec<Cost>>>>>;

    // None starts a server until it is awaited.
    let mut benchmarks: Vec<(&str, Benchmark)> = vec![
        ("push", Box::pin(ours::push())),
        ("take", Box::pin(ours::take())),
        ("riverqueue's take", Box::pin(river::take())),
        ("lease with nine waiters", Box::pin(ours::lease())),
        ("idempotent request", Box::pin(ours::idempotent_request())),
    ];
    benchmarks.retain(|(name, _)| names.is_empty() || names.iter().any(|part| name.contains(part)));
    if benchmarks.is_empty() {
        return Err(format!("no call's name contains any of {names:?}").into());
    }

    println!("{}\n", measure::machine());
    measure::print_header(&COLUMNS);
    for (name, benchmark) in benchmarks {
        let costs = benchmark.await?;
        let cells = |figure: fn(&Cost) -> f64| {
            Vec::from_iter(costs.iter().map(|cost| Number(figure(cost)).to_string())).join(" | ")
        };
        println!("| {name} | pages | {} |", cells(|cost| cost.pages));
        println!("| | CPU, ms | {} |", cells(|cost| cost.cpu_seconds * 1e3));
    }
    Ok(())
}
