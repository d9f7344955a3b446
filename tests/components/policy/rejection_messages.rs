//! A limiter's rejection doesn't read like a service that hangs.

use std::future::pending;

use mtaio::limit::{ConcurrencyLimiter, Rate, RateLimiter};
use mtaio::policy::Policy;
use mtaio::time::Deadline;
use mtaio_sim::Sim;
use mtaio_test::ms;

/// A limiter whose next token is a minute away.
fn exhausted(rt: &Sim) -> RateLimiter {
    let limiter = RateLimiter::new(rt, Rate::per_minute(1).unwrap(), 1).unwrap();
    limiter.try_acquire().unwrap();
    limiter
}

async fn hang() -> Result<(), &'static str> {
    pending().await
}

#[test]
fn a_rejection_names_the_limiter_and_its_max_wait() {
    Sim::run(0, |rt| async move {
        let limiter = exhausted(&rt).max_wait(ms(1_000)).unwrap();
        let policy = Policy::builder(&rt).rate_limit(&limiter).build().unwrap();
        let expected = "the limiter can't admit the call within 1s";

        assert_eq!(policy.run(|_| hang()).await.unwrap_err().to_string(), expected);
        let error = mtaio::Error::from(limiter.acquire().await.unwrap_err());
        assert_eq!(format!("{error:#}"), expected);
    });
}

#[test]
fn a_rejection_names_the_limiter_and_the_deadline() {
    Sim::run(0, |rt| async move {
        let limiter = exhausted(&rt);
        let deadline = Deadline::after(&rt, ms(1_000)).named("order");

        assert_eq!(
            deadline.attach(async { limiter.acquire().await }).await.unwrap_err().to_string(),
            "the limiter can't admit the call in time for the inherited deadline `order`, after 0ns"
        );
    });
}

#[test]
fn a_deadline_says_whether_the_call_was_still_waiting_for_a_limiter() {
    Sim::run(0, |rt| async move {
        let limiter = ConcurrencyLimiter::new(&rt, 1).unwrap();
        let policy = Policy::builder(&rt).deadline(ms(1_000)).concurrency_limit(&limiter);
        let policy = policy.build().unwrap();
        let message = async || policy.run(|_| hang()).await.unwrap_err().to_string();

        assert_eq!(message().await, "not done by the deadline, after 1s");
        let _permit = limiter.try_acquire().unwrap();
        let queued =
            "the limiter can't admit the call in time for the inherited deadline, after 1s";
        assert_eq!(message().await, queued);
    });
}
