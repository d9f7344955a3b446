use std::cell::Cell;
use std::panic::AssertUnwindSafe;

use futures::FutureExt;

use crate::support::{Caller, Fault, MINUTE, SECOND, Service};
use crate::support::{call, elapsed, printed, simulate, sleep};

example!("resource_scope");

const SERVERS: Service = Service("the server");

/// The requests of an import that succeeds.
const STEPS: [&str; 6] = [
    "database: connect",
    "mail server: connect",
    "database: insert an order for 3 items",
    "mail server: send the confirmation",
    "mail server: close",
    "database: close",
];

const ALL: &[usize] = &[0, 1, 2, 3, 4, 5];

/// For each step, the steps of an import that is interrupted there.
const INTERRUPTED: [&[usize]; 6] = [&[0], &[0, 1, 5], &[0, 1, 2, 4, 5], ALL, ALL, ALL];

thread_local!(static PANICS: Cell<bool> = const { Cell::new(false) });

async fn request(server: &str, command: &str) -> io::Result<()> {
    _request(server, command).await?;
    assert!(!(PANICS.get() && command.starts_with("insert")), "the driver panics");
    call(SERVERS, 0_u32).await.map_err(io::Error::other)
}

/// Injects a fault into one step of the next import.
fn inject(fault: Fault, step: usize) {
    let number = SERVERS.called().len() + step + 1;
    SERVERS.inject(fault, number..=number);
}

/// Returns the import's output, and the indexes of its steps.
async fn trace<T>(import: impl Future<Output = T>) -> (T, Vec<usize>) {
    let before = printed("").len();
    let output = import.await;
    let index = |line: &String| STEPS.iter().position(|step| step == line).unwrap();
    (output, printed("")[before..].iter().map(index).collect())
}

async fn assert_next_import_succeeds(rt: &impl Runtime) {
    let (result, steps) = trace(import_order(rt, "3")).await;
    result.unwrap();
    assert_eq!(steps, [0, 1, 2, 3, 4, 5]);
}

#[test]
fn whichever_step_fails_it_is_reported_and_the_open_connections_are_closed() {
    simulate(async |rt| {
        for (step, expected) in INTERRUPTED.into_iter().enumerate() {
            inject(Fault::Fail, step);
            let (result, steps) = trace(import_order(&rt, "3")).await;
            let error = format!("{:#}", result.unwrap_err());
            assert!(error.contains("the server is down"), "step {step}: {error}");
            assert_eq!(steps, expected);
            assert_next_import_succeeds(&rt).await;
        }
    });
}

#[test]
fn a_close_that_hangs_is_reported_and_does_not_keep_the_other_connection_open() {
    simulate(async |rt| {
        for step in [4, 5] {
            inject(Fault::Hang, step);
            let start = elapsed();
            let (result, steps) = trace(import_order(&rt, "3")).await;
            assert!(result.is_err() && elapsed() - start <= 30 * SECOND);
            assert_eq!(steps, [0, 1, 2, 3, 4, 5]);
            assert_next_import_succeeds(&rt).await;
        }
    });
}

#[test]
fn the_connections_are_closed_if_the_import_panics() {
    simulate(async |rt| {
        for _incident in 0..2 {
            PANICS.set(true);
            let (result, steps) =
                trace(AssertUnwindSafe(import_order(&rt, "3")).catch_unwind()).await;
            assert!(!matches!(result, Ok(Ok(()))));
            assert_eq!(steps, [0, 1, 2, 4, 5]);

            PANICS.set(false);
            assert_next_import_succeeds(&rt).await;
        }
    });
}

#[test]
fn a_request_that_hangs_is_reported_and_the_open_connections_are_closed() {
    simulate(async |rt| {
        for (step, expected) in INTERRUPTED.into_iter().enumerate().take(4) {
            inject(Fault::Hang, step);
            let (result, steps) = trace(import_order(&rt, "3")).await;
            assert!(result.unwrap_err().to_string().contains("not done within"));
            assert_eq!(steps, expected);
            assert_next_import_succeeds(&rt).await;
        }
    });
}

#[test]
fn at_whichever_step_the_caller_leaves_the_open_connections_are_closed() {
    simulate(async |rt| {
        for caller in Caller::IMPATIENT {
            for (step, expected) in INTERRUPTED.into_iter().enumerate() {
                inject(Fault::Hang, step);
                let abandoned = async {
                    assert!(!caller.is_served(import_order(&rt, "3")).await);
                    sleep(MINUTE).await;
                };
                assert_eq!(trace(abandoned).await.1, expected, "{caller:?} at step {step}");
                assert_next_import_succeeds(&rt).await;
            }
        }
    });
}
