//! The policy that the README and the guide start with does what they say.

use std::future::pending;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use anyhow::{Result, anyhow, bail};
use mtaio::error::{FlattenErr, is_rejected, is_timed_out};
use mtaio::policy::{Attempt, Policy, PolicySettings, UnlessPermanent};
use mtaio::{GiveUp, RetryAfter, Runtime, RuntimeExt};
use mtaio_sim::Sim;

const SECOND: Duration = Duration::from_secs(1);

fn policy(rt: &Sim) -> Policy<anyhow::Error> {
    let policy = Policy::builder(rt).settings(&PolicySettings::default(), UnlessPermanent);
    policy.unwrap().build().unwrap()
}

#[test]
fn permanent_errors_are_not_retried_and_only_an_outage_opens_the_breaker() {
    Sim::run(0, async |rt| {
        let policy = policy(&rt);
        let calls = &AtomicU32::new(0);
        let not_found = |_| async move {
            calls.fetch_add(1, Ordering::Relaxed);
            Err::<(), _>(anyhow!(GiveUp::new("404 Not Found")))
        };
        for _ in 0..100 {
            policy.run(not_found).await.unwrap_err();
        }
        assert_eq!(calls.load(Ordering::Relaxed), 100);

        for _ in 0..100 {
            policy.run(async |_| Err::<(), _>(anyhow!("connection reset"))).await.unwrap_err();
        }
        let succeed = async || policy.run(async |_| Ok(())).await.flatten_err();
        assert!(is_rejected(succeed().await.unwrap_err().as_ref()));

        rt.sleep(10 * SECOND).await;
        succeed().await.unwrap();
    });
}

#[test]
fn a_requested_delay_is_honored_and_a_hang_ends_at_the_deadline() {
    async fn throttled(attempt: Attempt) -> Result<()> {
        if attempt.number() == 1 {
            bail!(RetryAfter::new(5 * SECOND, "429 Too Many Requests"));
        }
        Ok(())
    }

    Sim::run(0, async |rt| {
        let policy = policy(&rt);
        let began = rt.now();
        policy.run(throttled).await.unwrap();
        assert!(rt.now() - began >= 5 * SECOND);

        let began = rt.now();
        let error = policy.run(|_| pending::<Result<()>>()).await.flatten_err().unwrap_err();
        assert!(is_timed_out(error.as_ref()));
        assert_eq!(rt.now() - began, 30 * SECOND);
    });
}
