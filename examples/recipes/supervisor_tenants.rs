// Gives each tenant a supervisor and a child token. A task that exceeds its restart limit stops all
// tasks of its supervisor, so one tenant's poison message could otherwise stop every tenant. It
// needs the `signal` feature of mtaio-tokio.

use std::time::Duration;

use mtaio::CancellationToken;
use mtaio::supervisor::{Supervisor, TaskFailed};
use mtaio_tokio::{Tokio, shutdown_signal};

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let (rt, stop) = (Tokio::current()?, CancellationToken::new());
    let service =
        Supervisor::new(&rt, &stop).on_end(|end| eprintln!("{}: {}", end.name, end.reason));
    for tenant in ["ada", "bob"] {
        let (rt, stop) = (rt.clone(), stop.clone());
        let task = move || serve(rt.clone(), stop.clone(), tenant);
        // If a tenant's supervisor fails, it starts again 10 minutes later.
        service.try_spawn_every(tenant, Duration::from_mins(10), task)?;
    }
    Ok(service.run_until(shutdown_signal()?, Duration::from_secs(8)).await?)
}

/// Ends when the service stops, or with an error when one of this tenant's tasks fails permanently.
async fn serve(rt: Tokio, stop: CancellationToken, tenant: &'static str) -> Result<(), TaskFailed> {
    let stop_tenant = stop.child();
    let tasks = Supervisor::new(&rt, &stop_tenant);
    tasks.try_spawn("messages", move || handle_messages(tenant, stop_tenant.clone()));
    tasks.run_until(stop.cancelled(), Duration::from_secs(5)).await
}

async fn handle_messages(_tenant: &str, stop: CancellationToken) -> std::io::Result<()> {
    stop.cancelled().await; // Your loop, which ends when `stop` is cancelled.
    Ok(())
}
