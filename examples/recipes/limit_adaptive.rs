// Finds a service's concurrency limit, and treats a 429 or a 503 as an overload.
//
// Outside a policy, use `run`, which learns from an `Ok` and ignores an `Err`. To report overloads
// too, use `run_judged`. Both log rejected calls.

use std::time::Duration;

use mtaio::limit::{Adaptation, AdaptiveConcurrency, Outcome};
use mtaio::policy::{Limit, Policy};
use mtaio::{ConfigError, Runtime};

struct Status(u16);

fn calls(rt: &impl Runtime) -> Result<Policy<Status>, ConfigError> {
    let capacity = AdaptiveConcurrency::new(rt, Adaptation::new())?;
    let limit = Limit::new(&capacity).learning(|error: &Status| match error.0 {
        429 | 503 => Outcome::Overload,
        _ => Outcome::Ignore,
    });
    Policy::builder(rt)
        .deadline(Duration::from_secs(5))
        .limit(limit)
        .timeout(Duration::from_secs(2))
        .build()
}
