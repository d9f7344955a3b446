//! A deploy, a rollback and a second deploy on each store, with jobs and a schedule in flight.

use std::collections::BTreeMap;
use std::process::Command;
use std::sync::Arc;
use std::thread::{self, JoinHandle};
use std::time::Duration;

use anyhow::{Context, Result};
use mtaio::CancellationToken;
use mtaio_jobs::FileStore;
use mtaio_test::TempDir;
use mtaio_tokio::Tokio;
use parking_lot::Mutex;

use super::billing;
use crate::process::Process;
use crate::server::Server;

#[test]
#[ignore = "needs PostgreSQL and a build of the last release: run `.ci/code/upgrade`"]
fn nothing_is_lost_or_charged_twice_on_postgres() -> Result<()> {
    let server = Server::start();
    deploy_and_roll_back(&server.url(), Handover::Rolling)
}

#[test]
#[ignore = "needs redis-server and a build of the last release: run `.ci/code/upgrade`"]
fn nothing_is_lost_or_charged_twice_on_redis() -> Result<()> {
    let server = mtaio_test::redis::Server::start();
    deploy_and_roll_back(&server.url(), Handover::Rolling)
}

#[test]
#[ignore = "needs a build of the last release: run `.ci/code/upgrade`"]
fn nothing_is_lost_or_charged_twice_in_a_file() -> Result<()> {
    let folder = TempDir::new();
    deploy_and_roll_back(&folder.join("jobs.db").to_string_lossy(), Handover::Restart)
}

/// A file keeps the layout of the release that created it.
#[test]
#[ignore = "needs a build of the last release: run `.ci/code/upgrade`"]
fn the_last_release_uses_a_file_that_todays_code_has_created() -> Result<()> {
    let folder = TempDir::new();
    let file = folder.join("jobs.db");
    drop(FileStore::open(&file)?);
    deploy_and_roll_back(&file.to_string_lossy(), Handover::Restart)
}

#[derive(Clone, Copy, PartialEq)]
enum Handover {
    /// Both instances run for a while.
    Rolling,
    /// Only one process can open a file.
    Restart,
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum Release {
    Last,
    Today,
}

fn deploy_and_roll_back(store: &str, handover: Handover) -> Result<()> {
    use Release::{Last, Today};

    let mut logs = Vec::new();
    let mut serving = Instance::start(Last, store, 0)?;
    for (number, release) in (1..).zip([Today, Today, Last, Today]) {
        let is_outage = serving.release() == release;
        let next = || Instance::start(release, store, number * 1_000_000);
        if handover == Handover::Rolling && !is_outage {
            let next = next()?;
            logs.push(std::mem::replace(&mut serving, next).stop()?);
        } else {
            logs.push(serving.stop()?);
            if is_outage {
                #[expect(clippy::disallowed_methods, reason = "the instances are other processes")]
                thread::sleep(Duration::from_secs(4));
            }
            serving = next()?;
        }
    }
    logs.push(serving.stop()?);
    logs.push(finish(store)?);

    check_orders(&logs);
    check_periods(&logs);
    Ok(())
}

/// Runs the jobs that are left.
fn finish(store: &str) -> Result<Log> {
    let (lines, output) = recorder();
    block_on(async {
        let jobs = billing::open(&Tokio::current()?, store).await?;
        assert_eq!(jobs.workers(8, output).until_empty().await.into_result()?.given_up, 0);
        Ok(())
    })?;
    Ok(Log { release: Release::Today, lines: lines.lock().clone() })
}

fn check_orders(logs: &[Log]) {
    let mut charges = BTreeMap::<u64, Vec<_>>::new();
    for log in logs {
        for (order, key) in log.values("charged ").filter_map(|call| call.split_once(' ')) {
            charges.entry(number(order)).or_default().push((key, log.release));
        }
    }

    let pushed = sorted(logs, "pushed ");
    assert_eq!(sorted(logs, "shipped "), pushed, "each order should ship once");
    assert_eq!(Vec::from_iter(charges.keys().copied()), pushed);
    for (order, calls) in &charges {
        let is_once = matches!(calls[..], [(first, _), (retry, _)] if first == retry);
        assert!(is_once, "order {order} should be retried once, with its key: {calls:?}");
    }

    let retries = charges.values().map(|calls| (calls[0].1, calls[1].1));
    let handed_over = retries.filter(|(first, retry)| first != retry).count();
    assert!(handed_over > 0, "some charge should be retried by the other release");
    println!("{} orders, of which {handed_over} changed releases in a charge.", pushed.len());
}

fn check_periods(logs: &[Log]) {
    let billed = sorted(logs, "billed ");

    for pair in billed.windows(2) {
        let (before, after) = (pair[0], pair[1]);
        assert_ne!(before, after, "a period was billed twice");
        assert_eq!(after, before + 1, "the periods between {before} and {after} were lost");
    }
    println!("{} periods.", billed.len());
}

/// The output of an instance, which `billing` describes.
struct Log {
    release: Release,
    lines: Vec<String>,
}

impl Log {
    fn values(&self, prefix: &str) -> impl Iterator<Item = &str> {
        self.lines.iter().filter_map(move |line| line.strip_prefix(prefix))
    }
}

fn sorted(logs: &[Log], prefix: &str) -> Vec<u64> {
    let mut numbers = Vec::from_iter(logs.iter().flat_map(|log| log.values(prefix).map(number)));
    numbers.sort_unstable();
    numbers
}

fn number(text: &str) -> u64 {
    text.parse().expect("expected a number")
}

type Lines = Arc<Mutex<Vec<String>>>;

enum Instance {
    Last(Process),
    Today { lines: Lines, stop: CancellationToken, thread: JoinHandle<Result<()>> },
}

impl Instance {
    /// Returns once the instance has done work of each kind.
    fn start(release: Release, store: &str, first_order: u32) -> Result<Self> {
        let mut instance = match release {
            Release::Last => {
                let program = std::env::var_os("MTAIO_OLD_RELEASE");
                let program =
                    program.context("MTAIO_OLD_RELEASE is not set: run `.ci/code/upgrade`")?;
                let arguments = [store, &first_order.to_string(), "billing"];
                Self::Last(Process::spawn(Command::new(program).args(arguments)))
            }
            Release::Today => {
                let (lines, output) = recorder();
                let stop = CancellationToken::new();
                let (store, token) = (store.to_owned(), stop.clone());
                let serve = move || block_on(billing::serve(&store, first_order, &token, output));
                Self::Today { lines, stop, thread: thread::spawn(serve) }
            }
        };

        for (event, count) in [("pushed ", 40), ("charged ", 10), ("shipped ", 5), ("due ", 3)] {
            instance.wait_for(event, count);
        }
        Ok(instance)
    }

    const fn release(&self) -> Release {
        match self {
            Self::Last(_) => Release::Last,
            Self::Today { .. } => Release::Today,
        }
    }

    fn wait_for(&mut self, event: &str, count: usize) {
        mtaio_test::process::wait_until(event, || match self {
            Self::Last(process) => process.count(event) >= count,
            // `stop` returns its error.
            Self::Today { thread, .. } if thread.is_finished() => true,
            Self::Today { lines, .. } => {
                lines.lock().iter().filter(|line| line.starts_with(event)).count() >= count
            }
        });
    }

    fn stop(self) -> Result<Log> {
        let release = self.release();
        let lines = match self {
            Self::Last(mut process) => {
                process.send("stop");
                mtaio_test::process::wait_until("it has stopped", || process.count("stopped") > 0);
                process.kill()
            }
            Self::Today { lines, stop, thread } => {
                stop.cancel();
                thread.join().expect("the instance should not panic")?;
                lines.lock().clone()
            }
        };
        Ok(Log { release, lines })
    }
}

fn recorder() -> (Lines, billing::Output) {
    let lines = Lines::default();
    let written = Arc::clone(&lines);
    (lines, Arc::new(move |line: &str| written.lock().push(line.to_owned())))
}

/// Runs a future on a runtime of its own, whose end closes its connections and its file.
fn block_on(future: impl Future<Output = Result<()>>) -> Result<()> {
    tokio::runtime::Builder::new_current_thread().enable_all().build()?.block_on(future)
}
