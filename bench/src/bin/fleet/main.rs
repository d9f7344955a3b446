//! Measures what several instances with many kinds of jobs cost their server.
//!
//! `bench/jobs.md` describes the method.

#![allow(clippy::disallowed_methods, reason = "it measures by the real clock")]

mod counted;
mod graphile;
mod kinds;
mod ours;
mod river;
mod table;
mod trial;

use std::process::{Child, Command, Stdio};

use lexopt::prelude::*;
use mtaio_bench::{Outcome, measure};

use crate::trial::{Load, Queue, Sample, Trial};

const HELP: &str = "\
usage: fleet [OPTIONS] small|large|idle|backlog|keyed

  --only TEXT  run only the queues whose names contain this
  --rounds N   default: 5
  --seconds N  how long a round lasts, except for a backlog; default: 30
               CPU time is counted in ticks of 10 ms, so much shorter rounds are noisy";

const QUEUES: [(&str, Queue); 6] = [
    ("mtaio on PostgreSQL", Queue::Postgres),
    ("mtaio on PostgreSQL, batched", Queue::BatchedPostgres),
    ("riverqueue", Queue::River),
    ("graphile_worker", Queue::Graphile),
    ("mtaio on Redis", Queue::Redis),
    ("mtaio on Redis, batched", Queue::BatchedRedis),
];

fn main() -> Outcome {
    let mut only = String::new();
    let mut rounds = 5;
    let mut seconds = 30;
    let mut shape = String::new();
    let mut parser = lexopt::Parser::from_env();
    while let Some(argument) = parser.next()? {
        match argument {
            Long("only") => only = parser.value()?.string()?,
            Long("rounds") => rounds = parser.value()?.parse()?,
            Long("seconds") => seconds = parser.value()?.parse()?,
            Long("trial") => return run_trial(&parser.value()?.string()?),
            Value(name) => shape = name.string()?,
            _ => exit_with_help(),
        }
    }

    let small = Trial {
        queue: Queue::Postgres,
        instances: 3,
        kinds: 14,
        workers: 16,
        load: Load::Steady,
        job_millis: 20,
        is_keyed: false,
        seconds,
    };
    let backlog = |job_millis, workers| Trial { load: Load::Backlog, job_millis, workers, ..small };
    let trials = match &*shape {
        _ if rounds == 0 || seconds == 0 => exit_with_help(),
        "small" => vec![small],
        "large" => vec![Trial { instances: 10, kinds: 30, ..small }],
        "idle" => vec![Trial { load: Load::Idle, ..small }],
        "backlog" => vec![backlog(0, 16), backlog(0, 64), backlog(20, 16), backlog(20, 64)],
        "keyed" => vec![Trial { is_keyed: true, ..backlog(0, 16) }],
        _ => exit_with_help(),
    };

    let applies = |queue: Queue| trials[0].load == Load::Backlog || !queue.batches_calls();
    let (names, queues): (Vec<_>, Vec<_>) =
        QUEUES.into_iter().filter(|(name, queue)| name.contains(&only) && applies(*queue)).unzip();
    println!("{shape}, on {}\n", measure::machine());
    table::header(trials[0].load, &names);
    for trial in trials {
        table::rows(trial, &alternate(trial, &queues, rounds)?);
    }
    Ok(())
}

/// Runs `trial` on each queue in every round, and returns the samples of each.
fn alternate(trial: Trial, queues: &[Queue], rounds: usize) -> Outcome<Vec<Vec<Sample>>> {
    let mut columns = Vec::from_iter(queues.iter().map(|_| Vec::new()));
    for _ in 0..rounds {
        let mut running = Vec::new();
        for (&queue, samples) in queues.iter().zip(&mut columns) {
            if trial.is_keyed && matches!(queue, Queue::River | Queue::Graphile) {
                continue;
            }
            let child = spawn(Trial { queue, ..trial })?;
            match trial.load {
                Load::Backlog => samples.push(finish(child)?),
                // These leave the cores mostly idle. Side by side, they all see the same noise.
                Load::Idle | Load::Steady => running.push((child, samples)),
            }
        }
        for (child, samples) in running {
            samples.push(finish(child)?);
        }
    }
    Ok(columns)
}

fn exit_with_help() -> ! {
    eprintln!("{HELP}");
    std::process::exit(2)
}

fn spawn(trial: Trial) -> Outcome<Child> {
    let program = std::env::current_exe()?;
    let trial = serde_json::to_string(&trial)?;
    Ok(Command::new(program).args(["--trial", &trial]).stdout(Stdio::piped()).spawn()?)
}

fn finish(child: Child) -> Outcome<Sample> {
    let output = child.wait_with_output()?;
    if !output.status.success() {
        return Err(format!("a trial failed: {}", output.status).into());
    }
    Ok(serde_json::from_slice(&output.stdout)?)
}

/// Runs one trial in a child process.
fn run_trial(json: &str) -> Outcome {
    let trial: Trial = serde_json::from_str(json)?;
    let sample = tokio::runtime::Runtime::new()?.block_on(trial.run())?;
    println!("{}", serde_json::to_string(&sample)?);
    Ok(())
}
