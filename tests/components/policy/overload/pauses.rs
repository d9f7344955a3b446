//! `pause_on_retry_after` with a limiter that has a `max_wait`.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use mtaio::RetryAfter;
use mtaio::limit::{Rate, RateLimiter};
use mtaio::policy::{Policy, Retry};
use mtaio_sim::Sim;
use mtaio_test::overload::{Disturbance, Profile, Remote, Shape, Timeline, Traffic};

const SECOND: Duration = Duration::from_secs(1);
const GUIDES_MAX_WAIT: Duration = Duration::from_secs(20);

/// Sends `rate` calls a second to a limit of 10. One of them gets a 429 that requests `delay`.
fn send(rate: f64, max_wait: Duration, delay: Duration) -> Timeline {
    let traffic = Traffic {
        service: Profile::new(1_000, 200, Shape::Tail(3.0)),
        finishes_abandoned: false,
        rate,
        disturbance: Disturbance::Hang,
        during: 0..0,
        seconds: 80,
    };
    Sim::run(0, async |rt| {
        let rate = RateLimiter::new(&rt, Rate::per_second(10).unwrap(), 10).unwrap();
        let rate = rate.max_wait(max_wait).unwrap();
        let policy = Policy::builder(&rt)
            .deadline(30 * SECOND)
            .retry(Retry::builder().only_retryable().build().unwrap())
            .rate_limit(&rate)
            .pause_on_retry_after(&rate, 10 * SECOND)
            .timeout(5 * SECOND);
        let policy = Arc::new(policy.build().unwrap());
        let attempts = Arc::new(AtomicU32::new(0));

        let call = |remote: Remote| {
            let (policy, attempts) = (Arc::clone(&policy), Arc::clone(&attempts));
            let attempt = async move |_| {
                if attempts.fetch_add(1, Ordering::Relaxed) == 50 {
                    return Err(RetryAfter::new(delay, "status 429"));
                }
                Ok(remote.call().await.unwrap())
            };
            async move { policy.run(attempt).await.is_ok() }
        };
        traffic.run(&rt, call).await
    })
}

#[test]
fn a_pause_fails_no_call_if_max_wait_covers_it() {
    for delay in [5 * SECOND, 10 * SECOND] {
        assert_eq!(send(8.0, GUIDES_MAX_WAIT, delay).success_rate(0..80), 1.0);
    }
}

#[test]
fn calls_fail_fast_during_a_pause_that_exceeds_max_wait() {
    let timeline = send(8.0, SECOND, 5 * SECOND);
    assert!(timeline.success_rate(0..20) < 0.9 && timeline.success_rate(20..80) > 0.98);
}

#[test]
fn a_max_wait_that_covers_a_pause_still_prevents_a_collapse() {
    assert!(send(20.0, GUIDES_MAX_WAIT, 5 * SECOND).goodput(40..80) >= 9.5);
}
