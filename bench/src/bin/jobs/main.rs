//! Measures job queues on every store, and prints a table in Markdown.
//!
//! `bench/jobs.md` describes the method. It runs on Linux, and needs `redis-server` and PostgreSQL.

#![allow(clippy::disallowed_methods, reason = "it measures by the real clock")]

mod load;
mod opening;
mod peers;
mod postgres;
mod scale;
mod store;
mod table;
mod throughput;

use std::process::ExitCode;
use std::time::{Duration, Instant};

use futures::FutureExt;
use futures::future::LocalBoxFuture;
use lexopt::prelude::*;
use mtaio_bench::{Outcome, measure};

use crate::peers::loads;
use crate::store::Kind;
use crate::table::Row;

const HELP: &str = "\
Measures one job queue.

usage: jobs [OPTIONS] [NAME]...

  NAME     run only the benchmarks whose names contain a NAME
  --list   print the names
  --quick  1 round instead of 5
  --help   print this
";

/// A benchmark that takes longer than this fails.
const TIMEOUT: Duration = Duration::from_mins(5);

#[derive(Default)]
struct Options {
    names: Vec<String>,
    list: bool,
    quick: bool,
}

impl Options {
    /// Measures each of `N` sides once per round, starting each round with another side. Returns each side's samples.
    async fn rounds<const N: usize, T>(
        &self,
        mut measure: impl AsyncFnMut(usize) -> Outcome<T>,
    ) -> Outcome<[Vec<T>; N]> {
        let mut samples = [const { Vec::new() }; N];
        for round in 0..if self.quick { 1 } else { 5 } {
            for turn in 0..N {
                let side = (round + turn) % N;
                samples[side].push(measure(side).await?);
            }
        }
        Ok(samples)
    }
}

type Benchmark<'a> = (String, LocalBoxFuture<'a, Outcome<Vec<Row>>>);

/// Returns the benchmarks in the order of the table. None starts a server until it is awaited.
fn benchmarks(options: &Options) -> Vec<Benchmark<'_>> {
    let mut all = Vec::new();
    let mut add = |name, run| all.push((name, run));
    for kind in Kind::ALL {
        add(format!("throughput, {kind}"), throughput::plain(options, kind).boxed_local());
    }
    add("opening, file".into(), opening::file(options).boxed_local());
    for kind in [Kind::Redis, Kind::Postgres] {
        add(format!("groups, {kind}"), scale::groups(options, kind).boxed_local());
        add(format!("backlog, {kind}"), scale::backlog(options, kind).boxed_local());
    }
    add("off the fast path, Redis".into(), scale::slow_path(options).boxed_local());
    add("`push_in`, PostgreSQL".into(), postgres::push_in(options).boxed_local());
    add("bulk, PostgreSQL".into(), postgres::bulk(options).boxed_local());
    add("eight instances, PostgreSQL".into(), loads::eight_instances(options).boxed_local());
    // A round lasts about half a second for the fastest queue.
    for (held, jobs) in [(32, 4_000), (512, 10_000)] {
        add(format!("{held} jobs held"), loads::backlog(options, held, jobs).boxed_local());
    }
    all
}

fn main() -> Outcome<ExitCode> {
    // With one thread, a server has a core to itself even on a small machine.
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let mut options = Options::default();
    let mut parser = lexopt::Parser::from_env();
    while let Some(argument) = parser.next()? {
        match argument {
            Long("help") | Short('h') => {
                print!("{HELP}");
                return Ok(ExitCode::SUCCESS);
            }
            Long("list") => options.list = true,
            Long("quick") => options.quick = true,
            Value(name) => options.names.push(name.string()?),
            other => return Err(other.unexpected().into()),
        }
    }
    runtime.block_on(run(&options))
}

async fn run(options: &Options) -> Outcome<ExitCode> {
    let mut benchmarks = benchmarks(options);
    if !options.names.is_empty() {
        benchmarks.retain(|(name, _)| options.names.iter().any(|part| name.contains(part)));
    }
    if benchmarks.is_empty() {
        return Err(format!("no benchmark's name contains any of {:?}", options.names).into());
    }
    if options.list {
        benchmarks.iter().for_each(|(name, _)| println!("{name}"));
        return Ok(ExitCode::SUCCESS);
    }
    println!("{}\n", measure::machine());
    measure::print_header(&table::COLUMNS);
    let mut code = ExitCode::SUCCESS;
    for (name, benchmark) in benchmarks {
        let began = Instant::now();
        match tokio::time::timeout(TIMEOUT, benchmark).await.unwrap_or_else(|e| Err(e.into())) {
            Ok(rows) => rows.iter().for_each(|row| println!("| {name} {row}")),
            Err(error) => {
                println!("| {name} | **failed**: {} | | | | |", mtaio::with_causes(&*error));
                code = ExitCode::FAILURE;
            }
        }
        eprintln!("{name}: {:.1?}", began.elapsed());
    }
    Ok(code)
}
