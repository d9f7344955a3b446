//! Compares mtaio with its peers and prints tables in Markdown.
//!
//! `cargo bench -p mtaio-bench -- --help` lists the options. The sides of a benchmark alternate in each round, so that
//! noise on the machine affects them all equally. Trust the ratios.

#![allow(clippy::disallowed_methods, reason = "it measures by the real clock")]

mod benchmarks;
mod catalog;
mod harness;
mod smol_host;
mod traces;

use std::path::PathBuf;
use std::process::ExitCode;

use lexopt::prelude::*;
pub(crate) use mtaio_bench::Outcome;
use mtaio_bench::measure;

use crate::benchmarks::TABLES;
use crate::catalog::Entry;
use crate::harness::Hosts;

const HELP: &str = "\
Compares mtaio with its peers.

usage: mtaio-bench [OPTIONS] [NAME]

  NAME          run only this table (hot-paths, calls, components, pipelines or threads),
                or else the benchmarks whose names contain NAME
  --quick       at most 5 rounds instead of 31
  --check       exit with code 1 if a target is missed
  --alone SIDE  for a profiler: set up only the benchmark called NAME, or else the first match,
                and run a single side of it, `mtaio` or a peer by its name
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
    if let Some(side) = &options.alone {
        return run_alone(&options, side).map(|()| ExitCode::SUCCESS);
    }

    compare(&options)
}

/// Sets up one benchmark, and runs one of its sides.
fn run_alone(options: &Options, side: &str) -> Outcome {
    let hosts = Hosts::new()?;
    let entries = TABLES.iter().flat_map(|table| table.select(&options.name, &hosts));
    // An exact match wins, because some names are part of an earlier one.
    let Entry { name, set_up } =
        entries.min_by_key(|entry| entry.name != options.name).ok_or_else(|| no_match(options))?;

    let mut benchmark = set_up()?.ok_or_else(|| no_server(&name))?;
    let times = options.times.unwrap_or(100_000);
    println!("{name}: {side}");
    benchmark.run_side((side != "mtaio").then_some(side), times)
}

fn compare(options: &Options) -> Outcome<ExitCode> {
    let hosts = Hosts::new()?;
    let mut has_run = false;
    let mut code = ExitCode::SUCCESS;
    for table in &TABLES {
        let entries = table.select(&options.name, &hosts);
        if entries.is_empty() {
            continue;
        }

        println!("{}, on {}\n", table.name, measure::machine());
        measure::print_header(table.columns);
        for Entry { name, set_up } in entries {
            let Some(benchmark) = set_up()? else {
                eprintln!("skipped: {}", no_server(&name));
                continue;
            };
            has_run = true;
            let rows = benchmark.run(&name, if options.quick { 5 } else { 31 })?;
            (table.print)(&rows);
            for row in rows.iter().filter(|_| options.check) {
                if let Some(target) = row.missed {
                    eprintln!("{name} misses its target beside {}: {target:?}", row.peer);
                    code = ExitCode::FAILURE;
                }
            }
        }
        println!();
    }
    if has_run { Ok(code) } else { Err(no_match(options).into()) }
}

fn no_match(options: &Options) -> String {
    format!("no available benchmark has `{}` in its name", options.name)
}

fn no_server(benchmark: &str) -> String {
    format!("`{benchmark}` needs a server that isn't installed")
}
