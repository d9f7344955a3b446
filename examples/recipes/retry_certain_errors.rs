// Retries only the errors that a function lists.
//
// A `timeout` inside your call is an ordinary error, so your function decides whether to retry it.
// The server may have done the work. A policy's `timeout` stage leaves no error to classify, so
// that attempt is retried only if you set `idempotent(true)`.

use std::io;

use mtaio::error::{FlattenErr, find_cause};
use mtaio::policy::{Attempt, Retry, Verdict};
use mtaio_tokio::Tokio;

fn verdict(error: &anyhow::Error) -> Verdict {
    // A client usually wraps the `io::Error`, so a downcast would miss it.
    match find_cause::<io::Error>(error.as_ref()).map(io::Error::kind) {
        Some(io::ErrorKind::ConnectionRefused) => Verdict::Again,
        // A policy's breaker counts these errors as successes. If some of them are outages, add the
        // breaker with `breaker_with`.
        _ => Verdict::Stop,
    }
}

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    let retry = Retry::builder().max_attempts(5).classify(verdict).build()?;
    println!("{} EUR", retry.run(&Tokio::current()?, fetch_price).await.flatten_err()?);
    Ok(())
}

/// Your request.
async fn fetch_price(attempt: Attempt) -> anyhow::Result<u32> {
    anyhow::ensure!(attempt.number() > 1, io::Error::from(io::ErrorKind::ConnectionRefused));
    Ok(4)
}
