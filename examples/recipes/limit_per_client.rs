// Limits the password resets of each user. To give each key another kind of limiter, use `PerKey`,
// which needs more memory.

use mtaio::limit::{KeyedRateLimiter, Rate};
use mtaio::{ConfigError, Retryable, Runtime};

fn password_resets(rt: &impl Runtime) -> Result<KeyedRateLimiter<String>, ConfigError> {
    KeyedRateLimiter::new(rt, Rate::per_day(24)?, 2) // Two in a row, and then one per hour.
}

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    let resets = password_resets(&mtaio_tokio::Tokio::current()?)?;
    resets.try_acquire("ada")?;
    resets.try_acquire("ada")?;

    let rejected = resets.try_acquire("ada").unwrap_err();
    assert!(rejected.retry_after().is_some()); // An hour.
    resets.try_acquire("bob")?; // Other keys are unaffected.
    Ok(())
}
