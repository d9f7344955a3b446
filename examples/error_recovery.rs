//! Error recovery: an executor runs tasks with up to three attempts, exponential backoff and full jitter.
//!
//! The error determines whether to retry: a timeout is retried, but "not found" is not.
//!
//! ```text
//! cargo run --example error_recovery -- --runtime smol
//! ```
//!
//! It prints the results, and exits with an error if they are wrong.

#[path = "common/checked.rs"]
mod common;

use std::process::ExitCode;
use std::time::Duration;

use mtaio::callback::Callback;
use mtaio::executor::RunError;
use mtaio::policy::{Attempt, PolicyEvent, Retry, RetryBuilder, RetryError};
use mtaio::{ConfigError, Retryable, Runtime, RuntimeExt, TaskExecutor};

use self::common::Journal;

/// The maximum backoff after the first attempt. It doubles with each retry.
const UNIT: Duration = Duration::from_millis(20);

/// The time limit for a task. A task that completes immediately stays well within it on any machine.
const LIMIT: Duration = Duration::from_millis(250);

const RECOVERY: RetryBuilder = Retry::builder().first_delay(UNIT).max_attempts(3);

/// A task's error: either mtaio's or its own.
#[derive(Debug, thiserror::Error)]
enum WorkError {
    #[error("{0}")]
    Run(#[from] RunError),
    #[error("there is no order {0}")]
    NoSuchOrder(u32),
}

impl Retryable for WorkError {
    fn is_retryable(&self) -> bool {
        match self {
            Self::Run(error) => error.is_retryable(),
            Self::NoSuchOrder(_) => false,
        }
    }
}

/// Runs tasks, and retries those that may succeed later.
struct ResilientExecutor<R: Runtime> {
    rt: R,
    executor: TaskExecutor,
    journal: Journal,
}

impl<R: Runtime> ResilientExecutor<R> {
    fn new(rt: &R, journal: &Journal) -> Self {
        let executor = TaskExecutor::new(rt);
        Self { rt: rt.clone(), executor, journal: journal.clone() }
    }

    /// Runs `work`, which is called for each attempt.
    async fn execute_with_recovery<T, F>(&self, work: F) -> Result<T, Failure>
    where
        T: Send + 'static,
        F: Callback<u32, Output = Result<T, WorkError>, Future: Send + 'static>,
    {
        let journal = self.journal.clone();
        let recovery = RECOVERY
            .only_retryable()
            .listener(move |event: &PolicyEvent| {
                if let PolicyEvent::Retry { attempt, delay } = event {
                    let number = attempt.number();
                    let longest = UNIT * 2_u32.pow(number - 1);
                    assert!(*delay <= longest, "{delay:?}");
                    journal
                        .note(format_args!("  attempt {number} failed, again within {longest:?}"));
                }
            })
            .build()?;
        let attempt = async |attempt: Attempt| {
            let work = work.clone().call(attempt.number());
            self.executor.run(work).timeout(LIMIT).await?
        };
        Ok(recovery.run(&self.rt, attempt).await?)
    }
}

#[derive(Debug, thiserror::Error)]
enum Failure {
    #[error(transparent)]
    Config(#[from] ConfigError),
    #[error(transparent)]
    Work(#[from] RetryError<WorkError>),
}

/// The expected results, which are the same on each runtime.
const EXPECTED: [&str; 10] = [
    "an order that comes slowly at first",
    "  attempt 1 failed, again within 20ms",
    "  attempt 2 failed, again within 40ms",
    "  order 7, at attempt 3",
    "an order that never comes",
    "  attempt 1 failed, again within 20ms",
    "  attempt 2 failed, again within 40ms",
    "  3 attempt(s): not done within 250ms",
    "an order that is not there",
    "  1 attempt(s): there is no order 9",
];

async fn orders<R: Runtime>(rt: R, sabotage: bool) -> Result<(), String> {
    let journal = Journal::default();
    let executor = ResilientExecutor::new(&rt, &journal);
    let tell = |result: Result<String, Failure>| match result {
        Ok(answer) => journal.note(format_args!("  {answer}")),
        Err(Failure::Work(error)) => {
            journal.note(format_args!("  {} attempt(s): {}", error.attempts, error.last));
        }
        Err(Failure::Config(refused)) => journal.note(refused),
    };

    journal.note("an order that comes slowly at first");
    let begun = rt.now();
    let slow = rt.clone();
    tell(
        executor
            .execute_with_recovery(async move |attempt: u32| {
                if attempt < 3 || sabotage {
                    slow.sleep(LIMIT * 4).await;
                }
                Ok(format!("order 7, at attempt {attempt}"))
            })
            .await,
    );
    let waited = rt.now() - begun;
    if waited < 2 * LIMIT {
        return Err(format!("it did not give its attempts their time: {waited:?}"));
    }

    journal.note("an order that never comes");
    let never = rt.clone();
    tell(
        executor
            .execute_with_recovery(async move |_: u32| {
                never.sleep(LIMIT * 4).await;
                Ok(String::from("too late"))
            })
            .await,
    );

    journal.note("an order that is not there");
    tell(executor.execute_with_recovery(async |_: u32| Err(WorkError::NoSuchOrder(9))).await);

    journal.is(&EXPECTED)
}

fn main() -> ExitCode {
    common::run(orders)
}
