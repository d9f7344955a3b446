//! Worker processes that the parent controls through their queue.

use std::path::Path;
use std::process::{Child, Command};

use mtaio::time::Backoff;
use mtaio_jobs::{JobQueue, JobQueueBuilder};
use mtaio_redis::Endpoint;
use mtaio_redis::jobs::RedisJobs;
use mtaio_test::ms;

use super::{LOG, Log, PORTS, PROCESS};
use crate::common::hosts::{On, on_smol, on_tokio};

/// A child process, which is killed when this is dropped.
pub(super) struct Worker(Child);

impl Worker {
    /// Runs the test `processes::{module}::child` in a new process.
    pub(super) fn spawn(module: &str, number: usize, port: u16, log: &Path) -> Self {
        let mut command =
            Command::new(std::env::current_exe().expect("the test binary should exist"));
        let test = format!("processes::{module}::child");
        command.args(["--exact", &test, "--ignored", "--nocapture", "--quiet"]);
        command.env(PROCESS, number.to_string()).env(PORTS, port.to_string()).env(LOG, log);
        Self(command.stdout(std::process::Stdio::null()).spawn().expect("the process should start"))
    }
}

impl Drop for Worker {
    fn drop(&mut self) {
        self.0.kill().expect("`kill` should succeed");
        self.0.wait().expect("`wait` should succeed");
    }
}

/// Calls `work` with the server's port if this is a child process.
pub(super) fn as_child<F: Future<Output = ()>>(work: impl FnOnce(On, u16, Log) -> F) {
    let number = std::env::var(PROCESS).ok().and_then(|number| number.parse().ok());
    let (Some(number), Some(log)) = (number, std::env::var_os(LOG)) else { return };
    let port = std::env::var(PORTS)
        .expect("the parent should set the variable")
        .parse()
        .expect("expected a number");
    let work = |on| work(on, port, Log(log.into(), number));
    if number % 2 == 0 { on_tokio(work) } else { on_smol(work) }
}

pub(super) fn queue(on: &On, port: u16, builder: JobQueueBuilder<u32>) -> JobQueue<u32> {
    let store = RedisJobs::new(&on.node_at(Endpoint::new("127.0.0.1", port)));
    let builder = builder.max_attempts(1_000).backoff(Backoff::constant(ms(10)));
    builder.build(&on.rt, store).expect("valid settings")
}
