//! Measures what several instances with many kinds of jobs cost their server.
//!
//! `docs/reference/benchmarks.md` describes the method. `bench/build_fleet` also compiles this
//! program against an older commit, so it must not use newer APIs.

#![allow(clippy::disallowed_methods, reason = "it measures by the real clock")]

mod graphile;
mod kinds;
#[path = "../../measure.rs"]
#[expect(dead_code, reason = "other programs use the rest")]
mod measure;
mod ours;
#[path = "../../postgres_server.rs"]
#[expect(dead_code, reason = "other programs use the rest")]
mod postgres_server;
#[path = "../../redis_server.rs"]
mod redis_server;
mod river;
#[path = "../../system.rs"]
mod system;
mod table;
mod trial;

use std::error::Error;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

use lexopt::prelude::*;

use crate::trial::{Load, Queue, Sample, Trial};

type Outcome<T = ()> = Result<T, Box<dyn Error + Send + Sync>>;

const HELP: &str = "\
usage: fleet [OPTIONS] small|large|idle|backlog

  --baseline PROGRAM  also run this build of an older commit: see bench/build_fleet
  --only TEXT         run only the queues whose names contain this
  --rounds N          default: 5
  --seconds N         how long a round lasts, except for a backlog; default: 30";

const QUEUES: [(&str, Queue); 4] = [
    ("mtaio on PostgreSQL", Queue::Postgres),
    ("riverqueue", Queue::River),
    ("graphile_worker", Queue::Graphile),
    ("mtaio on Redis", Queue::Redis),
];

fn main() -> Outcome {
    let mut baseline = None;
    let mut only = String::new();
    let mut rounds = 5;
    let mut seconds = 30;
    let mut shape = String::new();
    let mut parser = lexopt::Parser::from_env();
    while let Some(argument) = parser.next()? {
        match argument {
            Long("baseline") => baseline = Some(PathBuf::from(parser.value()?)),
            Long("only") => only = parser.value()?.string()?,
            Long("rounds") => rounds = parser.value()?.parse()?,
            Long("seconds") => seconds = parser.value()?.parse()?,
            Long("trial") => return run_trial(&parser.value()?.string()?),
            Value(name) => shape = name.string()?,
            _ => exit_with_help(),
        }
    }
    let (instances, kinds, load) = match &*shape {
        _ if rounds == 0 || seconds == 0 => exit_with_help(),
        "small" => (3, 14, Load::Steady),
        "large" => (10, 30, Load::Steady),
        "idle" => (3, 14, Load::Idle),
        "backlog" => (3, 14, Load::Backlog),
        _ => exit_with_help(),
    };

    let mut columns = Vec::new();
    for (name, queue) in QUEUES.into_iter().filter(|(name, _)| name.contains(&only)) {
        let trial = Trial { queue, instances, kinds, load, seconds };
        columns.push((name.to_owned(), std::env::current_exe()?, trial));
        if let (Some(program), Queue::Postgres | Queue::Redis) = (&baseline, queue) {
            columns.push((format!("{name}, baseline"), program.clone(), trial));
        }
    }

    let mut samples = Vec::new();
    for _ in 0..rounds {
        let children = columns.iter().map(|(_, program, trial)| spawn(program, trial));
        let round: Outcome<Vec<Sample>> = match load {
            // Idle fleets don't disturb each other.
            Load::Idle => {
                Vec::from_iter(children).into_iter().map(|child| finish(child?)).collect()
            }
            _ => children.map(|child| finish(child?)).collect(),
        };
        samples.push(round?);
    }

    println!("{shape}: {instances} instances, {kinds} kinds, on {}\n", measure::machine());
    table::print(load, &Vec::from_iter(columns.into_iter().map(|(name, ..)| name)), &samples);
    Ok(())
}

fn exit_with_help() -> ! {
    eprintln!("{HELP}");
    std::process::exit(2)
}

fn spawn(program: &Path, trial: &Trial) -> Outcome<Child> {
    let trial = serde_json::to_string(trial)?;
    Ok(Command::new(program).args(["--trial", &trial]).stdout(Stdio::piped()).spawn()?)
}

fn finish(child: Child) -> Outcome<Sample> {
    let output = child.wait_with_output()?;
    if !output.status.success() {
        return Err(format!("a trial failed: {}", output.status).into());
    }
    Ok(serde_json::from_slice(&output.stdout)?)
}

/// What a child process does.
fn run_trial(json: &str) -> Outcome {
    let trial: Trial = serde_json::from_str(json)?;
    let sample = tokio::runtime::Runtime::new()?.block_on(trial.run())?;
    println!("{}", serde_json::to_string(&sample)?);
    Ok(())
}
