//! A component gets something other than a runtime.

use mtaio::{CancellationToken, TaskExecutor};

fn executor(stop: &CancellationToken) -> TaskExecutor {
    TaskExecutor::new(stop)
}

fn main() {}
