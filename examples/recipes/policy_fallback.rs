// Falls back for some errors only. The function that you pass to `Fallback::with` can log the
// error, call another service, or return the error unchanged.

use std::io;

use mtaio::policy::{BoxPolicy, CircuitBreaker, Fallback, Policy, PolicyError};
use mtaio::{ConfigError, Runtime};

async fn flat_rate(error: PolicyError<io::Error>) -> Result<u32, PolicyError<io::Error>> {
    if error.is_refused() { Ok(5) } else { Err(error) } // Only while the breaker rejects calls.
}

fn shipping(
    rt: &impl Runtime,
    breaker: &CircuitBreaker,
) -> Result<BoxPolicy<u32, io::Error>, ConfigError> {
    Ok(Policy::builder(rt).fallback(Fallback::with(flat_rate)).breaker(breaker).build()?.boxed())
}
