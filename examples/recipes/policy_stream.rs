// Keeps a policy in force until a streamed response ends. Nothing is retried after the first item,
// so no item is delivered twice.
//
// It also needs the `futures` crate.

use std::time::Duration;

use futures::{Stream, TryStreamExt, stream};
use mtaio::error::FlattenErr;
use mtaio::limit::ConcurrencyLimiter;
use mtaio::policy::{CircuitBreaker, Policy, Retry};
use mtaio_tokio::Tokio;

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    let rt = Tokio::current()?;
    let policy = Policy::builder(&rt)
        .deadline(Duration::from_secs(30)) // Until the first item, including retries and queueing.
        // If the call isn't idempotent, set `idempotent(false)` on the retry.
        .retry(Retry::default())
        .breaker(&CircuitBreaker::builder(&rt).build()?)
        .concurrency_limit(&ConcurrencyLimiter::new(&rt, 8)?) // At most 8 open streams.
        .timeout(Duration::from_secs(10)) // Until the first item of an attempt.
        .idle_timeout(Duration::from_secs(30)) // For each further item.
        .build()?;

    // The stream holds its permits, so drop it when you stop reading it.
    let mut reply = policy.run_stream(|_attempt| chat("hello")).await.flatten_err()?;
    while let Some(chunk) = reply.try_next().await.flatten_err()? {
        print!("{chunk}");
    }
    Ok(())
}

async fn chat(_prompt: &str) -> anyhow::Result<impl Stream<Item = anyhow::Result<String>> + use<>> {
    Ok(stream::iter([Ok("Hi ".to_owned()), Ok("there".to_owned())])) // Your client.
}
