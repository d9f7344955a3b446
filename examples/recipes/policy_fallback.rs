// Falls back for some errors only. The function that you pass to `Fallback::with` can log the
// error, call another service, or return the error unchanged.

use std::io;

use mtaio::policy::{Fallback, Policy, PolicyError};

async fn flat_rate(error: PolicyError<io::Error>) -> Result<u32, PolicyError<io::Error>> {
    if error.is_refused() { Ok(5) } else { Err(error) } // Only while the breaker rejects calls.
}

async fn shipping(carrier: &Policy<io::Error>) -> Result<u32, PolicyError<io::Error>> {
    Fallback::with(flat_rate).run(carrier.run(|_attempt| fetch_rate())).await
}

/// Your request.
async fn fetch_rate() -> io::Result<u32> {
    Ok(8)
}
