//! Retries without a delay let other tasks run, even if each attempt fails immediately.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures::{StreamExt as _, stream};
use mtaio::RuntimeExt;
use mtaio::policy::{Attempt, Policy, Retry};
use mtaio::stream::retry_stream;
use mtaio::time::Backoff;
use mtaio_sim::Sim;

/// Fails until another task has run.
#[derive(Clone, Default)]
struct Door(Arc<AtomicBool>);

impl Door {
    fn opened_by_another_task(rt: &Sim) -> Self {
        let door = Self::default();
        let opens = door.clone();
        rt.spawn(async move { opens.0.store(true, Ordering::Relaxed) }).detach();
        door
    }

    /// Returns the result immediately.
    fn ask(&self, attempt: u64) -> Result<(), u64> {
        assert!(attempt < 1_000, "the loop should let other tasks run");
        if self.0.load(Ordering::Relaxed) { Ok(()) } else { Err(attempt) }
    }
}

#[test]
fn a_retry_yields() {
    Sim::run(0, |rt| async move {
        let door = Door::opened_by_another_task(&rt);
        let retry =
            Retry::constant(Duration::ZERO).unlimited_attempts().any_error().build().unwrap();
        let ask = async move |attempt: Attempt| door.ask(attempt.number().into());
        assert_eq!(retry.run(&rt, ask).await.map_err(|_| ()), Ok(()));
    });
}

#[test]
fn a_retry_in_a_policy_yields() {
    Sim::run(0, |rt| async move {
        let door = Door::opened_by_another_task(&rt);
        let retry =
            Retry::constant(Duration::ZERO).unlimited_attempts().any_error().build().unwrap();
        let policy = Policy::builder(&rt).retry(retry).build().unwrap();
        let ask = async move |attempt: Attempt| door.ask(attempt.number().into());
        assert_eq!(policy.run(ask).await.map_err(|_| ()), Ok(()));
    });
}

#[test]
fn a_retried_stream_yields() {
    Sim::run(0, |rt| async move {
        let door = Door::opened_by_another_task(&rt);
        let mut asked = 0;
        let make = move |_from| {
            asked += 1;
            stream::iter([door.ask(asked).map_err(drop)])
        };
        let retried = retry_stream(&rt, Backoff::constant(Duration::ZERO), make).unwrap();
        assert_eq!(retried.collect::<Vec<_>>().await, [Ok(())]);
    });
}
