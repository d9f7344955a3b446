// Deletes a cloud machine even if the request is cancelled while the machine is being created. With
// `add_opening`, the creation continues in a task, and the scope closes the resource afterwards.
//
// Don't give this scope a `close_within`. A creation that exceeds its share is cancelled, which can
// leak the machine. A machine still leaks if its creation times out, every deletion fails or the
// process exits. Give your machines an expiry time too.

use std::time::Duration;

use mtaio::ResourceScope;
use mtaio::error::FlattenErr;
use mtaio::policy::{Policy, Retry};
use mtaio::time::timeout;
use mtaio_tokio::Tokio;

async fn test_commit(rt: Tokio) -> anyhow::Result<()> {
    let scope = ResourceScope::new(&rt);
    let retry =
        Retry::constant(Duration::from_secs(5)).max_attempts(10).unless_permanent().build()?;
    let policy = Policy::builder(&rt).retry(retry).timeout(Duration::from_mins(1)).build()?;
    let clock = rt.clone();
    let create = async move { timeout(&clock, Duration::from_mins(10), create_machine()).await? };
    let delete =
        async move |machine| policy.run(|_attempt| delete_machine(machine)).await.flatten_err();

    let tests = scope.run(async |scope| {
        let machine = scope.add_opening("machine", create, delete).await?;
        timeout(&rt, Duration::from_hours(1), run_tests(*machine)).await?
    });
    tests.await.into_result().flatten_err()
}

async fn create_machine() -> anyhow::Result<u64> {
    Ok(7) // Your cloud's API.
}

async fn delete_machine(_machine: u64) -> anyhow::Result<()> {
    Ok(()) // Your cloud's API.
}

async fn run_tests(_machine: u64) -> anyhow::Result<()> {
    Ok(()) // Your work.
}

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    test_commit(Tokio::current()?).await
}
