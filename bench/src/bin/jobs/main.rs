//! Measures job queues on every store against their targets, and prints a table in Markdown.
//!
//! `docs/reference/benchmarks.md` describes the method. It runs on Linux, and needs `redis-server` and PostgreSQL.

#![allow(clippy::disallowed_methods, reason = "it measures by the real clock")]

mod idle;
mod load;
#[path = "../../measure.rs"]
mod measure;
mod peers;
mod pickup;
#[path = "../../plain_load.rs"]
mod plain_load;
mod postgres;
#[path = "../../postgres_server.rs"]
mod postgres_server;
#[path = "../../redis_server.rs"]
mod redis_server;
mod repair;
mod scale;
mod store;
#[path = "../../system.rs"]
mod system;
mod table;
mod throughput;
mod waiters;

use std::error::Error;
use std::path::PathBuf;
use std::process::ExitCode;
use std::time::{Duration, Instant};

use futures::FutureExt;
use futures::future::LocalBoxFuture;
use lexopt::prelude::*;

use crate::peers::loads;
use crate::store::Kind;
use crate::table::Row;

type Outcome<T = ()> = Result<T, Box<dyn Error + Send + Sync>>;

const HELP: &str = "\
Measures job queues against their targets.

usage: jobs [OPTIONS] [NAME]...

  NAME            run only the benchmarks whose names contain a NAME
  --list          print the names
  --baseline DIR  also compare with an older commit; `bench/build_baseline` prints DIR
  --quick         1 round instead of 5, and a tenth of the large backlogs
  --check         exit with code 1 if a target is missed
  --help          print this
";

/// A benchmark that takes longer than this fails.
const TIMEOUT: Duration = Duration::from_secs(300);

#[derive(Default)]
struct Options {
    names: Vec<String>,
    list: bool,
    baseline: Option<PathBuf>,
    quick: bool,
    check: bool,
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

    const fn large_backlog(&self) -> u64 {
        if self.quick { 100_000 } else { 1_000_000 }
    }
}

type Benchmark<'a> = (String, LocalBoxFuture<'a, Outcome<Vec<Row>>>);

/// Returns the benchmarks in the order of the table. None starts a server until it is awaited.
fn benchmarks(options: &Options) -> Vec<Benchmark<'_>> {
    let mut all = Vec::new();
    let mut add = |name, kind: Kind, run| all.push((format!("{name}, {kind}"), run));
    add("idle", Kind::Redis, idle::commands(options).boxed_local());
    add("pickup", Kind::Redis, pickup::redis(options).boxed_local());
    add("pickup", Kind::Postgres, pickup::postgres(options).boxed_local());
    add("spawned", Kind::Memory, throughput::spawned(options).boxed_local());
    for kind in Kind::ALL {
        add("throughput", kind, throughput::plain(options, kind).boxed_local());
        add("push_all", kind, throughput::push_all(options, kind).boxed_local());
        add("pipeline", kind, throughput::pipeline(options, kind).boxed_local());
        add("groups", kind, scale::groups(options, kind).boxed_local());
        let backlog = match kind {
            Kind::Postgres => postgres::backlog(options).boxed_local(),
            _ => scale::backlog(options, kind).boxed_local(),
        };
        add("backlog", kind, backlog);
        add("bulk retry", kind, repair::bulk_retry(options, kind).boxed_local());
    }
    for kind in [Kind::Redis, Kind::Postgres] {
        add("waiters", kind, waiters::rate(options, kind).boxed_local());
    }
    add("old transaction", Kind::Postgres, postgres::old_transaction(options).boxed_local());
    add("push_in", Kind::Postgres, postgres::push_in(options).boxed_local());
    for (name, held) in [("peers at 32", 32), ("peers at 128", 128), ("peers at 512", 512)] {
        add(name, Kind::Postgres, loads::backlog(options, held).boxed_local());
    }
    add("peers with 32 workers", Kind::Postgres, loads::equal_workers(options).boxed_local());
    add("peers under a steady load", Kind::Postgres, loads::steady(options).boxed_local());
    add("one worker", Kind::Postgres, loads::one_worker(options).boxed_local());
    add("eight instances", Kind::Postgres, loads::eight_instances(options).boxed_local());
    if let Some(folder) = &options.baseline {
        for kind in [Kind::File, Kind::Redis] {
            add("baseline", kind, throughput::baseline(options, kind, folder).boxed_local());
        }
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
            Long(pickup::WORKER_OPTION) => {
                runtime.block_on(pickup::worker(&parser.value()?.string()?))?;
                return Ok(ExitCode::SUCCESS);
            }
            Long("list") => options.list = true,
            Long("baseline") => options.baseline = Some(parser.value()?.into()),
            Long("quick") => options.quick = true,
            Long("check") => options.check = true,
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
    println!("{}\n\n{}", measure::machine(), table::HEADER);
    let mut code = ExitCode::SUCCESS;
    for (name, benchmark) in benchmarks {
        let began = Instant::now();
        match tokio::time::timeout(TIMEOUT, benchmark).await.unwrap_or_else(|e| Err(e.into())) {
            Ok(rows) => {
                rows.iter().for_each(|row| println!("| {name} {row}"));
                if options.check && rows.iter().any(|row| row.is_met() == Some(false)) {
                    code = ExitCode::FAILURE;
                }
            }
            Err(error) => {
                println!("| {name} | **failed**: {} | | | | | | |", mtaio::with_causes(&*error));
                code = ExitCode::FAILURE;
            }
        }
        eprintln!("{name}: {:.1?}", began.elapsed());
    }
    Ok(code)
}
