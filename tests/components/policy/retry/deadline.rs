//! A retry stops instead of backing off past the caller's deadline.

use std::time::Duration;

use mtaio::policy::{Attempt, GaveUp, Retry, Verdict};
use mtaio::time::{Deadline, Elapsed, sleep};
use mtaio::{Instant, Runtime, RuntimeExt};
use mtaio_sim::Sim;
use mtaio_test::on_every_runtime;

use crate::policy::retry::{SECOND, ms};

on_every_runtime!(seeds = 10; it_stops_immediately_if_the_next_attempt_would_be_too_late);

const MINUTE: Duration = Duration::from_mins(1);

async fn it_stops_immediately_if_the_next_attempt_would_be_too_late<R: Runtime>(rt: R) {
    let retry = Retry::constant(MINUTE).any_error().build().expect("valid settings");
    let request = Deadline::after(&rt, MINUTE / 2);
    // A task inherits it.
    let task = request.run(&rt, async {
        let (inner, retry) = (rt.clone(), retry.clone());
        rt.spawn(async move { retry.run(&inner, async |_: Attempt| Err::<(), _>("down")).await })
            .await
    });
    let error = task
        .await
        .expect("the task should finish")
        .expect("the task should finish")
        .expect_err("the call should fail");
    assert_eq!((error.attempts, error.reason, error.last), (1, GaveUp::Deadline, "down"));
    assert!(error.elapsed < MINUTE / 2);
}

#[test]
fn it_retries_until_a_backoff_would_pass_the_deadline() {
    Sim::run(0, |rt| async move {
        let retry = Retry::exponential(SECOND).unlimited_attempts().any_error().build().unwrap();
        let failing = retry.run(&rt, async |_: Attempt| Err::<(), _>("down"));
        // Attempts at 0, 1, 3, 7; the next would be at 15.
        let error = Deadline::after(&rt, 10 * SECOND).run(&rt, failing).await;
        let error = error.expect("the retry should stop before the deadline").unwrap_err();
        assert_eq!((error.attempts, error.reason), (4, GaveUp::Deadline));
        assert_eq!((error.elapsed, rt.now()), (7 * SECOND, Instant::ZERO + 7 * SECOND));
    });
}

#[test]
fn an_attempt_that_would_begin_at_the_deadline_comes_too_late() {
    Sim::run(0, |rt| async move {
        for (left, attempts) in [(ms(2_000), 2), (ms(2_001), 3)] {
            let retry = Retry::constant(SECOND).any_error().build().unwrap();
            let failing = retry.run(&rt, async |_: Attempt| Err::<(), _>(()));
            let error = Deadline::after(&rt, left).run(&rt, failing).await;
            assert_eq!(
                error.expect("the retry should stop before the deadline").unwrap_err().attempts,
                attempts
            );
        }
    });
}

#[test]
fn retry_after_is_subject_to_the_deadline() {
    Sim::run(0, |rt| async move {
        let retry = Retry::constant(ms(1)).classify(|()| Verdict::After(MINUTE));
        let retry = retry.build().unwrap();
        let failing = retry.run(&rt, async |_: Attempt| Err::<(), _>(()));
        let error = Deadline::after(&rt, SECOND).run(&rt, failing).await;
        assert_eq!(error.unwrap().unwrap_err().reason, GaveUp::Deadline);
        assert_eq!(rt.now(), Instant::ZERO);
    });
}

/// A deadline inside an attempt does not end the retry.
#[test]
fn a_deadline_inside_an_attempt_does_not_end_the_retry() {
    Sim::run(0, |rt| async move {
        let retry = Retry::constant(SECOND).only_retryable().build().unwrap();
        let inner = rt.clone();
        let slow = retry.run(&rt, async move |_: Attempt| -> Result<(), Elapsed> {
            let short = Deadline::after(&inner, ms(100));
            short.run(&inner, inner.sleep(MINUTE)).await
        });
        let error = slow.await.unwrap_err();
        assert_eq!((error.attempts, error.elapsed), (3, 2 * SECOND + ms(300)));

        // An inherited deadline that has passed ends the retry: its error is not retryable.
        let inner = rt.clone();
        let slow = retry.run(&rt, async move |_: Attempt| sleep(&inner, MINUTE).await);
        let error = Deadline::after(&rt, SECOND).run(&rt, slow).await;
        let error = error.expect("a result at the deadline should count as in time").unwrap_err();
        assert_eq!((error.attempts, error.reason), (1, GaveUp::Stopped));
    });
}
