//! A few of the services that `bench/throttling` simulates.

use std::time::Duration;

use mtaio::RetryAfter;
use mtaio::policy::Policy;

use self::service::{Score, cases, simulate};

#[path = "../../../../bench/throttling/src/service.rs"]
mod service;

/// Runs a single instance against each kind of vendor, with a quota of 40 calls per second.
fn scores(strays: f64) -> impl Iterator<Item = Score> {
    let cases = cases(40.0, strays, Duration::from_mins(3)).into_iter().step_by(12);
    cases.map(|case| {
        simulate(case, 1, |rt| Policy::<RetryAfter>::builder(rt).adaptive_rate().build().unwrap())
    })
}

#[test]
#[ignore = "slow"]
fn the_rate_settles_near_the_quota() {
    let scores = Vec::from_iter(scores(0.0));
    assert!(scores.iter().all(|it| it.used > 0.8 && it.throttled < 0.05), "{scores:?}");
    assert!(scores.iter().filter(|it| it.meets_target()).count() >= 3, "{scores:?}");
}

#[test]
#[ignore = "slow"]
fn stray_429s_leave_half_of_the_quota() {
    let scores = Vec::from_iter(scores(0.05));
    assert!(scores.iter().all(|it| it.used >= 0.5), "{scores:?}");
}
