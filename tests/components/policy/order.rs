//! The orders of stages that `build` accepts.

use mtaio::Runtime;
use mtaio::limit::{Rate, RateLimiter};
use mtaio::policy::{Always, Builder, CircuitBreaker, Hedge, Limit, Policy, PolicySettings, Retry};
use mtaio_test::{LONG, ms, on_every_runtime};

/// The stages that a policy has at most once, the outermost first.
const STAGES: [&str; 5] = ["deadline", "retry", "hedge", "breaker", "timeout"];

const LIMITERS: [&str; 4] = ["concurrency_limit", "rate_limit", "cost_limit", "limit"];

/// Adds the stages with these names. The settings leave off all that may come beside them.
fn builder(rt: &impl Runtime, stages: &[&str]) -> Builder<String> {
    let limiter = || RateLimiter::new(rt, Rate::per_second(1).unwrap(), 1).unwrap();
    let settings =
        PolicySettings { deadline: None, breaker: None, timeout: None, ..Default::default() };

    stages.iter().fold(Policy::builder(rt), |builder, stage| match *stage {
        "deadline" => builder.deadline(LONG),
        "retry" => builder.retry(Retry::constant(ms(1)).any_error().build().unwrap()),
        "hedge" => builder.hedge(Hedge::after(ms(1)).unwrap()),
        "breaker" => builder.breaker(&CircuitBreaker::builder(rt).build().unwrap()),
        "timeout" => builder.timeout(LONG),
        "idle_timeout" => builder.idle_timeout(LONG),
        "settings" => builder.settings(&settings, Always).unwrap(),
        "concurrency_limit" => builder.concurrency_limit(&limiter()),
        "rate_limit" => builder.rate_limit(&limiter()),
        "cost_limit" => builder.cost_limit(&limiter()),
        "limit" => builder.limit(Limit::new(&limiter())),
        other => panic!("unknown stage {other}"),
    })
}

/// Asserts that `stages` build, or else that the error names the first and the last, and the remedy.
#[track_caller]
fn assert_order(rt: &impl Runtime, stages: &[&str], is_valid: bool) {
    let built = builder(rt, stages).build();
    assert_eq!(built.is_ok(), is_valid, "{stages:?}: {built:?}");

    if let Err(error) = built {
        let message = error.to_string();
        assert!(message.ends_with("nest two policies"), "{stages:?}: {message}");
        for stage in [stages[0], stages[stages.len() - 1]] {
            assert!(message.contains(&format!("`{stage}`")), "{stages:?}: {message}");
        }
    }
}

async fn stages_come_once_and_in_one_order<R: Runtime>(rt: R) {
    assert_order(&rt, &STAGES, true);
    for (first, outer) in STAGES.into_iter().enumerate() {
        for (second, inner) in STAGES.into_iter().enumerate() {
            assert_order(&rt, &[outer, inner], first < second);
            assert_order(&rt, &[outer, "idle_timeout", inner], first < second);
            if outer != "timeout" {
                assert_order(&rt, &[outer, "rate_limit", inner], first < second);
            }
        }
    }
}

async fn a_limiter_comes_anywhere_before_the_timeout<R: Runtime>(rt: R) {
    for limiter in LIMITERS {
        for stage in STAGES.into_iter().chain(["settings"]) {
            assert_order(&rt, &[limiter, stage], true);
            assert_order(&rt, &[stage, limiter], stage != "timeout");
        }
    }
}

async fn settings_take_the_place_of_the_retry_and_the_hedge<R: Runtime>(rt: R) {
    for stage in STAGES {
        assert_order(&rt, &[stage, "settings"], stage == "deadline");
        assert_order(&rt, &["settings", stage], matches!(stage, "breaker" | "timeout"));
    }
    assert_order(&rt, &["settings", "settings"], false);
}

async fn an_idle_timeout_comes_anywhere_but_only_once<R: Runtime>(rt: R) {
    for stage in STAGES.into_iter().chain(LIMITERS).chain(["settings"]) {
        assert_order(&rt, &["idle_timeout", stage], true);
        assert_order(&rt, &[stage, "idle_timeout"], true);
        assert_order(&rt, &["idle_timeout", stage, "idle_timeout"], false);
    }
}

async fn two_nested_policies_give_another_order<R: Runtime>(rt: R) {
    let breaker = CircuitBreaker::builder(&rt).build().unwrap();
    let outer = Policy::builder(&rt).breaker_with(&breaker, |_| true).build().unwrap();
    let inner = builder(&rt, &["retry"]).build().unwrap();

    let call = outer.run(|_| inner.run(async |_| Err::<(), _>("down".to_owned())));
    assert_eq!(call.await.unwrap_err().failed().unwrap().attempts(), 3);
    assert_eq!((breaker.stats().calls, breaker.stats().failures), (1, 1));
}

on_every_runtime!(
    seeds = 1;
    stages_come_once_and_in_one_order,
    a_limiter_comes_anywhere_before_the_timeout,
    settings_take_the_place_of_the_retry_and_the_hedge,
    an_idle_timeout_comes_anywhere_but_only_once,
    two_nested_policies_give_another_order,
);
