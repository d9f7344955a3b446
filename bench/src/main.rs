//! Compares mtaio with its peers and prints tables in Markdown.
//!
//! `cargo bench -p mtaio-bench -- --help` lists the options. The sides of a benchmark alternate in each round, so that
//! noise on the machine affects them all equally. Trust the ratios.

#![allow(clippy::disallowed_methods, reason = "it measures by the real clock")]

mod benchmarks;
mod harness;
mod traces;

use std::path::PathBuf;
use std::process::ExitCode;

use lexopt::prelude::*;
use mtaio_bench::measure;

use crate::benchmarks::TABLES;
use crate::harness::{Outcome, TokioHost};

const HELP: &str = "\
Compares mtaio with its peers.

usage: mtaio-bench [OPTIONS] [NAME]

  NAME          run only this table (components, pipelines or threads), or else the
                benchmarks whose names contain NAME
  --quick       at most 5 rounds instead of 31
  --check       exit with code 1 if a target is missed
  --alone SIDE  run a single side of the first benchmark, `mtaio` or a peer by its name, for a profiler
  --times N     how many operations it does, 100000 by default
  --traces DIR  instead, print the hit ratios of caches for the traces in DIR:
                little-endian u32 keys in files named *.u32.gz; if README.md there has
                a table with the columns trace, entries and best, also the gaps to the best
  --help        print this
";

#[derive(Default)]
struct Options {
    name: String,
    quick: bool,
    check: bool,
    alone: Option<String>,
    times: Option<u64>,
    traces: Option<PathBuf>,
}

fn main() -> ExitCode {
    match run() {
        Ok(code) => code,
        Err(error) => {
            eprintln!("mtaio-bench: {error}");
            ExitCode::FAILURE
        }
    }
}

fn run() -> Outcome<ExitCode> {
    let mut options = Options::default();
    let mut parser = lexopt::Parser::from_env();
    while let Some(argument) = parser.next()? {
        match argument {
            Long("help") | Short('h') => {
                print!("{HELP}");
                return Ok(ExitCode::SUCCESS);
            }
            Long("bench") => {} // Passed by `cargo bench`.
            Long("quick") => options.quick = true,
            Long("check") => options.check = true,
            Long("alone") => options.alone = Some(parser.value()?.string()?),
            Long("times") => options.times = Some(parser.value()?.parse()?),
            Long("traces") => options.traces = Some(parser.value()?.into()),
            Value(name) => options.name = name.string()?,
            other => return Err(other.unexpected().into()),
        }
    }
    if let Some(folder) = options.traces {
        let is_met = traces::print_hit_ratios(&folder)?;
        return Ok(if options.check && !is_met { ExitCode::FAILURE } else { ExitCode::SUCCESS });
    }

    compare(&options)
}

fn compare(options: &Options) -> Outcome<ExitCode> {
    let hosts = TokioHost::both()?;
    let is_table = TABLES.iter().any(|table| table.name == options.name);
    let mut has_run = false;
    let mut code = ExitCode::SUCCESS;
    for table in TABLES.iter().filter(|table| !is_table || table.name == options.name) {
        let mut benchmarks = (table.benchmarks)(&hosts)?;
        benchmarks.retain(|benchmark| is_table || benchmark.name.contains(&options.name));
        let Some(first) = benchmarks.first_mut() else { continue };
        if let Some(side) = options.alone.as_deref() {
            first.run_side((side != "mtaio").then_some(side), options.times.unwrap_or(100_000))?;
            return Ok(ExitCode::SUCCESS);
        }

        has_run = true;
        println!("{}, on {}\n", table.name, measure::machine());
        measure::print_header(table.columns);
        for benchmark in benchmarks {
            let rows = benchmark.run(if options.quick { 5 } else { 31 })?;
            (table.print)(&rows);
            for row in rows.iter().filter(|_| options.check) {
                if let Some(target) = row.missed {
                    eprintln!(
                        "{} misses its target beside {}: {target:?}",
                        row.benchmark, row.peer
                    );
                    code = ExitCode::FAILURE;
                }
            }
        }
        println!();
    }
    if has_run {
        Ok(code)
    } else {
        Err(format!("no benchmark has `{}` in its name", options.name).into())
    }
}
