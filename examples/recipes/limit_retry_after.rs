// Delays every caller after a 429 response. A retry would delay only the call that got it. The
// other calls wait until the pause is over, because `max_wait` is longer than the pause. Outside a
// policy, call `pause_until` on the limiter.
//
// If your calls return `anyhow::Error`, replace `only_retryable()` with `unless_permanent()`, and
// call `pause_on_retry_after_with(&rate, max, |error: &anyhow::Error| Verdict::of(&**error))`.

use std::time::Duration;

use mtaio::limit::{Rate, RateLimiter};
use mtaio::policy::{Policy, Retry};
use mtaio::{ConfigError, RetryAfter, Runtime};

fn calls(rt: &impl Runtime) -> Result<Policy<RetryAfter>, ConfigError> {
    let rate =
        RateLimiter::new(rt, Rate::per_second(10)?, 10)?.max_wait(Duration::from_secs(20))?;
    Policy::builder(rt)
        .deadline(Duration::from_secs(30)) // Covers `max_wait` and an attempt.
        .retry(Retry::builder().only_retryable().build()?)
        .rate_limit(&rate)
        // The longest pause, well below `max_wait`.
        .pause_on_retry_after(&rate, Duration::from_secs(10))
        .timeout(Duration::from_secs(5))
        .build()
}
