//! Summarises flights from New York by airline: it validates the rows of a file, enriches them with
//! concurrent lookups, and adds them up. The same code runs on tokio, on smol, and in the
//! simulator.
//!
//! ```text
//! cargo run --release -p flights --example flights -- --runtime smol --json summary.json
//! cargo run --release -p flights --example flights -- --faults 0.45 --page flights.html
//! ```
//!
//! The second command writes a page for the browser that shows the finished run.
//!
//! `pipeline.rs` has the pipeline, written once against `Runtime`. `lookups.rs` shows the policies,
//! `news.rs` the events, and `metrics.rs` the registry. Only `on_runtime` below names the runtimes.
//! The other files handle arguments, input and output.

#![allow(unreachable_pub)] // In a program nothing is reachable: `pub` is what a module offers.

mod airports;
pub(crate) mod args;
mod console;
mod csv;
mod dead_letters;
pub(crate) mod failure;
pub(crate) mod faults;
mod flight;
pub(crate) mod job;
pub(crate) mod journal;
mod json;
mod json_lines;
mod lookups;
mod metrics;
mod news;
mod page;
mod pipeline;
mod reader;
mod serve;
mod summary;
mod table;
mod tables;
#[cfg(test)]
mod tests;
mod writers;

use std::env;
use std::ffi::OsString;
use std::io::{self, IsTerminal, Write};
use std::process::ExitCode;

use mtaio::DynRuntime;
use mtaio_sim::Sim;

use self::args::{Command, RuntimeName};
use self::console::{Console, Message};
use self::failure::Failure;
use self::job::{Job, Outcome};
use self::json::JsonOutput;
use self::table::{activity, alerts, table};

fn main() -> ExitCode {
    let arguments = env::args_os().skip(1);
    let is_terminal = io::stderr().is_terminal();
    match run_at(arguments, &mut io::stdout(), &mut io::stderr(), is_terminal) {
        Ok(()) => ExitCode::SUCCESS,
        Err(failure) => {
            eprintln!("flights: {failure}");
            ExitCode::from(failure.exit_code())
        }
    }
}

/// Runs the program, independent of the process, so that tests can call it.
#[cfg(test)]
pub(crate) fn run(
    arguments: impl IntoIterator<Item = OsString>,
    stdout: &mut impl Write,
    stderr: &mut (impl Write + Send),
) -> Result<(), Failure> {
    run_at(arguments, stdout, stderr, false)
}

/// Runs the program, with a progress bar and a table of stages on a terminal.
fn run_at(
    arguments: impl IntoIterator<Item = OsString>,
    stdout: &mut impl Write,
    stderr: &mut (impl Write + Send),
    is_terminal: bool,
) -> Result<(), Failure> {
    let args = match args::parse(arguments)? {
        Command::Run(args) => args,
        Command::Help => return print(args::HELP, stdout),
    };
    let json = args.json.as_deref().map(JsonOutput::open).transpose()?;
    let mut console = Console::new(stderr, is_terminal && !args.quiet);
    let job = Job::prepare(&args, |message| console.notify(message))?;

    let worked = on_runtime(args.runtime, args.seed, job, |message| console.notify(message));
    console.erase();
    let Outcome { summary, news, metrics, stages } = worked?;
    if let Some(flights) = summary.without_aircraft() {
        console.notify(Message::NoAircraft { flights, planes: &args.planes });
    }

    let json_on_stdout = matches!(json, Some(JsonOutput::Stdout));
    if let Some(json) = json {
        json.write(&summary, stdout)?;
    }
    if !args.quiet && !json_on_stdout {
        print(&alerts(&news.alerts), stdout)?;
        print(&table(&metrics), stdout)?;
        // These figures vary from run to run, so they go to standard error, unless `--metrics`
        // exports them.
        if args.metrics.is_none() {
            console.notify(Message::Activity(&activity(&metrics)));
        }
        if is_terminal {
            console.notify(Message::Activity(&stages));
        }
    }
    console.report_count();
    Ok(())
}

fn print(text: &str, stdout: &mut impl Write) -> Result<(), Failure> {
    stdout.write_all(text.as_bytes()).map_err(Failure::Output)
}

/// Runs the job on the chosen runtime. The seed is for the simulator.
///
/// `DynRuntime` wraps any of them, so that the job is compiled once rather than three times.
fn on_runtime(
    runtime: RuntimeName,
    seed: u64,
    job: Job,
    notify: impl FnMut(Message) + Send,
) -> Result<Outcome, Failure> {
    match runtime {
        RuntimeName::Tokio => {
            mtaio_tokio::block_on(async move |rt| job.run(&DynRuntime::new(&rt), notify).await)
                .map_err(Failure::Runtime)?
        }
        RuntimeName::Smol => {
            mtaio_smol::block_on(async move |rt| job.run(&DynRuntime::new(&rt), notify).await)
                .map_err(Failure::Runtime)?
        }
        RuntimeName::Sim => {
            Sim::try_run(seed, async move |rt| job.run(&DynRuntime::new(&rt), notify).await)?
        }
    }
}
