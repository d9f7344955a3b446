//! A tool that sends usage statistics, and exits.

#![allow(dead_code, reason = "only `hung_lookup` runs `main`")]

use std::cell::Cell;

use tokio::time::Instant;

use super::conditions::SINK;
use crate::support::{Fault, MINUTE, SECOND, finish};

recipe!("examples/recipes/writer_cli.rs", upload, compile);

thread_local! {
    static RUNS: Cell<usize> = const { Cell::new(1) };
    static IS_BROKEN: Cell<bool> = const { Cell::new(false) };
}

async fn upload(events: Vec<String>) -> anyhow::Result<()> {
    SINK.call(events.len() as u64).await
}

fn compile(statistics: &BatchWriter<String>) -> anyhow::Result<()> {
    (0..RUNS.get()).try_for_each(|_| _compile(statistics))?;
    anyhow::ensure!(!IS_BROKEN.get(), "a syntax error");
    Ok(())
}

async fn timed_run() -> (anyhow::Result<()>, Duration) {
    let start = Instant::now();
    (finish(run(Tokio::current().unwrap())).await, start.elapsed())
}

#[tokio::test(start_paused = true)]
async fn no_fault_changes_the_exit_code_and_only_a_slow_request_delays_the_exit() {
    for runs in [1, 20_000] {
        RUNS.set(runs);
        for (fault, expected) in [
            (Fault::Fail, Duration::ZERO),
            (Fault::Reject, Duration::ZERO),
            (Fault::Throttle(MINUTE), Duration::ZERO),
            (Fault::Hang, SECOND),
            (Fault::CommitAfter(MINUTE), SECOND),
        ] {
            SINK.start_incident(fault);
            let (result, time) = timed_run().await;
            result.unwrap();
            assert_eq!(time, expected, "{runs} events during {fault:?}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_command_that_fails_still_sends_its_statistics() {
    IS_BROKEN.set(true);
    SINK.start_incident(Fault::Delay(SECOND / 10));
    let (result, time) = timed_run().await;
    assert_eq!(result.unwrap_err().to_string(), "a syntax error");
    assert_eq!((SINK.succeeded(), time), (vec![1], SECOND / 10));
}

/// The whole program, whose upload waits for a lookup that never ends.
mod hung_lookup {
    use std::sync::mpsc::{Sender, channel};
    use std::sync::{Barrier, Mutex};

    recipe!("examples/recipes/writer_cli.rs", compile, upload);

    static HAS_BEGUN: Barrier = Barrier::new(2);
    static LOOKUPS: Mutex<Vec<Sender<()>>> = Mutex::new(Vec::new());

    async fn upload(_events: Vec<String>) -> anyhow::Result<()> {
        let (lookup, ended) = channel();
        LOOKUPS.lock().unwrap().push(lookup);
        let resolve = move || {
            HAS_BEGUN.wait();
            ended.recv()
        };
        Ok(tokio::task::spawn_blocking(resolve).await??)
    }

    /// Blocks its thread until the writer has begun to send a full batch.
    fn compile(statistics: &BatchWriter<String>) -> anyhow::Result<()> {
        (0..100).try_for_each(|_| _compile(statistics))?;
        HAS_BEGUN.wait();
        Ok(())
    }

    #[test]
    fn the_writer_runs_while_the_command_blocks_and_the_lookup_does_not_block_the_exit() {
        main().unwrap();
        let lookup = LOOKUPS.lock().unwrap().pop().unwrap();
        lookup.send(()).expect("the lookup should still be running");
    }
}
