// Syncs many records without overloading their service. By default, a debouncer saves all keys that
// are due concurrently. The policy needs no retry, because the debouncer retries.

use std::time::Duration;

use mtaio::batch::Debouncer;
use mtaio::error::FlattenErr;
use mtaio::policy::Policy;
use mtaio_tokio::Tokio;

async fn sync(_id: u64, _record: &str) -> anyhow::Result<()> {
    Ok(()) // Your request.
}

fn start_sync(rt: &Tokio) -> anyhow::Result<Debouncer<u64, String>> {
    let policy = Policy::builder(rt).timeout(Duration::from_secs(3)).build()?;
    let send = async move |(id, record): (u64, String)| {
        policy.run(|_attempt| sync(id, &record)).await.flatten_err()
    };
    let quiet = Duration::from_secs(2);
    // Use `concurrency` rather than a limiter inside your function. A call's value can become
    // outdated while the call waits for a limiter.
    Ok(Debouncer::builder(rt, quiet, 5 * quiet).concurrency(8).build(send)?)
}

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    let crm = start_sync(&Tokio::current()?)?;
    for id in 0..100 {
        crm.put(id, format!("customer {id}"))?;
    }

    let stale = crm.flush(Duration::from_mins(1)).await;
    anyhow::ensure!(stale.is_empty(), "not synced: {stale:?}");
    Ok(())
}
