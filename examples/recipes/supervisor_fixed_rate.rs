// A task that runs once a minute, and whenever a handler requests it through the `Trigger`. Runs
// never overlap: a run that is due while another is in progress is skipped.
//
// Once the token is cancelled, a request whose run hasn't begun fails with
// `TriggerError::ShutDown`. Request a last flush before you cancel the token.

use std::time::Duration;

use mtaio::supervisor::{Supervisor, Trigger};
use mtaio::time::timeout;
use mtaio::{CancellationToken, ConfigError, Runtime};
use mtaio_tokio::Tokio;

fn schedule_sync(rt: Tokio, tasks: &Supervisor) -> Result<Trigger, ConfigError> {
    let minute = Duration::from_mins(1);
    tasks.try_spawn_at_fixed_rate("stock sync", rt.now(), minute, async move || {
        timeout(&rt, 5 * minute, sync_stock()).await? // A run that hangs would stop all later ones.
    })
}

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    let rt = Tokio::current()?;
    let tasks = Supervisor::new(&rt, &CancellationToken::new())
        .on_end(|end| eprintln!("{}: {}", end.name, end.reason));
    let sync = schedule_sync(rt, &tasks)?;

    sync.run_now().await?; // Someone has pressed "Sync now".
    Ok(tasks.shutdown(Duration::from_secs(8)).await?)
}

async fn sync_stock() -> anyhow::Result<()> {
    Ok(()) // Your work. A timed-out write can commit late.
}
