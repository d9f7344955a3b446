//! Every component on a real server, with an everyday mistake or a slow connect. These tests take
//! real time, so they belong to the release tier.

mod instance;
mod slow_connects;
mod table;

use std::fmt::Debug;
use std::thread;
use std::time::Duration;

use anyhow::Result;
use mtaio::RuntimeExt;
use mtaio_test::log::{Recorder, set_subscriber};
use mtaio_test::ms;
use mtaio_tokio::Tokio;

/// A time that even an overloaded machine does not need. It covers a warning that has to wait a
/// minute for its turn.
const PATIENCE: Duration = Duration::from_secs(200);

#[derive(Clone, Copy, Debug)]
enum Driver {
    Deadpool,
    Sqlx,
}

const DRIVERS: &[Driver] = &[Driver::Deadpool, Driver::Sqlx];

/// Checks all cells concurrently. Each has a thread and a runtime, so its log has only its own
/// warnings.
fn check_all<C: Debug + Sync>(
    cells: &[C],
    check: impl AsyncFn(&C, &Tokio, &Recorder) -> Result<()> + Sync,
) {
    let check_one = |cell: &C| {
        let log = Recorder::new(|metadata| {
            metadata.target().starts_with("mtaio") && *metadata.level() <= tracing::Level::WARN
        });
        let _guard = set_subscriber(log.clone());
        let tokio = tokio::runtime::Builder::new_current_thread().enable_all().build();

        let result = tokio
            .expect("the runtime should start")
            .block_on(async { check(cell, &Tokio::current()?, &log).await });
        result.err().map(|error| format!("{cell:?}: {error:#}; logged: {:?}", lines(&log)))
    };

    let failures: Vec<String> = thread::scope(|scope| {
        let threads = Vec::from_iter(cells.iter().map(|cell| scope.spawn(|| check_one(cell))));
        threads.into_iter().filter_map(|thread| thread.join().expect("should not panic")).collect()
    });
    assert!(failures.is_empty(), "{}", failures.join("\n"));
}

fn lines(log: &Recorder) -> Vec<String> {
    log.events().iter().map(|event| event.line(event.target)).collect()
}

/// Returns the delays between a caller's attempts. They grow, since each request that fails leaves
/// `IdempotencyLayer` a task that keeps retrying, which could swamp an overloaded machine.
fn backoff() -> impl FnMut() -> Duration {
    let mut delay = ms(50);
    move || {
        delay = (delay * 2).min(ms(5_000));
        delay
    }
}

async fn until(rt: &Tokio, condition: impl Fn() -> bool) {
    while !condition() {
        rt.sleep(ms(100)).await;
    }
}
