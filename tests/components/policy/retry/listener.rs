//! The events of a retry.

use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use mtaio::Runtime;
use mtaio::policy::{Attempt, GaveUp, Listener, PolicyEvent, Retry};
use mtaio_sim::Sim;
use mtaio_test::on_every_runtime;

use crate::policy::retry::{SECOND, ms};

on_every_runtime!(seeds = 10; a_listener_receives_each_attempt_and_its_verdict);

/// Records the events.
#[derive(Clone, Default)]
struct Journal(Arc<Mutex<Vec<String>>>);

impl Journal {
    fn lines(&self) -> Vec<String> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }
}

impl Listener for Journal {
    fn on_event(&self, event: &PolicyEvent) {
        let line = match event {
            PolicyEvent::Attempt(attempt) => format!("attempt {}", attempt.number()),
            PolicyEvent::Retry { attempt, delay } => {
                format!("after {} again in {delay:?}", attempt.number())
            }
            PolicyEvent::GaveUp { attempt, reason } => {
                format!("after {} given up: {reason:?}", attempt.number())
            }
            other => panic!("unexpected event from a retry: {other:?}"),
        };
        self.0.lock().unwrap_or_else(PoisonError::into_inner).push(line);
    }
}

async fn a_listener_receives_each_attempt_and_its_verdict<R: Runtime>(rt: R) {
    let journal = Journal::default();
    let retry = Retry::exponential(ms(1))
        .listener(journal.clone())
        .any_error()
        .build()
        .expect("valid settings");
    let down = retry.run(&rt, async |_: Attempt| Err::<(), _>("down")).await;
    assert_eq!(down.expect_err("the call should fail").reason, GaveUp::Attempts);
    let up = retry.run(&rt, async |_: Attempt| Ok::<_, ()>("up")).await;
    assert_eq!(up, Ok("up"));
    assert_eq!(
        journal.lines(),
        [
            "attempt 1",
            "after 1 again in 1ms",
            "attempt 2",
            "after 2 again in 2ms",
            "attempt 3",
            "after 3 given up: Attempts",
            "attempt 1",
        ]
    );
}

#[test]
fn a_panicking_listener_is_contained() {
    Sim::run(0, |rt| async move {
        let retry = Retry::constant(SECOND)
            .listener(|event: &PolicyEvent| panic!("on purpose, at {event:?}"))
            .any_error()
            .build()
            .unwrap();
        let answer = retry.run(&rt, async |attempt: Attempt| match attempt.number() {
            1 => Err("busy"),
            _ => Ok("done"),
        });
        assert_eq!(answer.await, Ok("done"));
    });
}

/// The listener is called without a lock, so it may use the budget.
#[test]
fn a_listener_may_reenter() {
    Sim::run(0, |rt| async move {
        let budget = mtaio::policy::RetryBudget::builder(1.0).build().unwrap();
        let heard = budget.clone();
        let retry = Retry::constant(Duration::ZERO)
            .budget(&budget)
            .listener(move |_: &PolicyEvent| heard.deposit())
            .any_error()
            .build()
            .unwrap();
        let error = retry.run(&rt, async |_: Attempt| Err::<(), _>(())).await.unwrap_err();
        assert_eq!(error.attempts, 3);
        // One for the call and one for each of six events: three attempts, two decisions, the end.
        assert_eq!(budget.stats().saved, 1 + 6 - 2);
    });
}

#[test]
fn arc_and_unit_are_listeners() {
    let journal = Arc::new(Journal::default());
    let shared: Arc<dyn Listener> = Arc::clone(&journal) as _;
    shared.on_event(&PolicyEvent::Attempt(Attempt::FIRST));
    assert_eq!(journal.lines(), ["attempt 1"]);
    assert!(shared.is_enabled() && !().is_enabled() && !Arc::new(()).is_enabled());
}
