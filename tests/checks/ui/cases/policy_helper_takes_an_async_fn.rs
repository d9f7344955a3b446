//! A helper passes on an `AsyncFn`, whose future isn't known to be `Send`.

use mtaio::policy::{Attempt, Policy};

async fn call(
    policy: &Policy<String>,
    f: impl AsyncFn(Attempt) -> Result<u32, String> + Send + Sync,
) -> Option<u32> {
    policy.run(async |attempt| f(attempt).await).await.ok()
}

fn main() {}
