//! When a retry stops, according to "Retries".

use std::future::pending;
use std::sync::atomic::{AtomicU32, Ordering};

use mtaio::RuntimeExt;
use mtaio::policy::{Always, Policy, Retry, RetryBudget, Verdict};
use mtaio::time::timeout;
use mtaio_sim::Sim;

use crate::support::{MINUTE, SECOND};

#[test]
fn max_time_alone_does_not_lift_the_limit_of_three_attempts() {
    let builder = || Retry::constant(SECOND).max_time(MINUTE).any_error();
    assert_eq!(attempts(&builder().build().unwrap(), 1), 3);
    assert!(attempts(&builder().unlimited_attempts().build().unwrap(), 1) >= 60);
}

#[test]
fn the_minimum_of_a_budget_comes_on_top_of_its_ratio() {
    let retry = |minimum| {
        let budget = RetryBudget::builder(0.2).min_per_second(minimum).build().unwrap();
        Retry::constant(SECOND / 100).budget(&budget).any_error().build().unwrap()
    };
    assert_eq!(attempts(&retry(0), 100), 120);
    assert!(attempts(&retry(10), 100) > 250);
}

#[test]
fn classify_decides_on_a_timeout_inside_the_call_but_not_on_the_timeout_stage() {
    Sim::run(0, async |rt| {
        let builder = || Retry::builder().classify(|_: &anyhow::Error| Verdict::Again);
        let count = AtomicU32::new(0);
        let hang = async |_| {
            count.fetch_add(1, Ordering::Relaxed);
            pending::<anyhow::Result<()>>().await
        };

        let call = async |attempt| timeout(&rt, SECOND, hang(attempt)).await?;
        builder().build().unwrap().run(&rt, call).await.unwrap_err();
        assert_eq!(count.swap(0, Ordering::Relaxed), 3);

        for (retry, expected) in [(builder(), 1), (builder().idempotent(true), 3)] {
            let policy = Policy::builder(&rt).retry(retry.build().unwrap()).timeout(SECOND);
            policy.build().unwrap().run(hang).await.unwrap_err();
            assert_eq!(count.swap(0, Ordering::Relaxed), expected);
        }
    });
}

/// Makes about five calls a second during an outage, and counts their attempts.
fn attempts(retry: &Retry<Always>, calls: u32) -> u32 {
    let count = AtomicU32::new(0);
    let fail = async |_| {
        count.fetch_add(1, Ordering::Relaxed);
        Err::<(), _>("connection refused")
    };

    Sim::run(0, async |rt| {
        for _ in 0..calls {
            retry.run(&rt, fail).await.unwrap_err();
            rt.sleep(SECOND / 5).await;
        }
    });
    count.into_inner()
}
