// Retries the tasks of an executor. The retry calls the executor, so each attempt takes its own
// permit, and other tasks can use the permit during the backoff.

use std::time::Duration;

use mtaio::TaskExecutor;
use mtaio::error::FlattenErr;
use mtaio::policy::{Attempt, Retry};
use mtaio_tokio::Tokio;

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    let rt = Tokio::current()?;
    let executor = TaskExecutor::new(&rt).limit(8)?;
    // Backs off for up to 10 ms, then for up to 20 ms.
    let retry =
        Retry::builder().first_delay(Duration::from_millis(10)).unless_permanent().build()?;

    let task =
        async |attempt: Attempt| executor.run(fetch_status(attempt.number())).await.flatten_err();
    assert_eq!(retry.run(&rt, task).await.flatten_err()?, "shipped");
    Ok(())
}

async fn fetch_status(attempt: u32) -> anyhow::Result<&'static str> {
    anyhow::ensure!(attempt == 3, "the order service is unavailable");
    Ok("shipped")
}
