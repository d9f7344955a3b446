//! Nobody would see these errors. The quoted signatures name the fixes.

use std::time::Duration;

use mtaio::supervisor::Supervisor;
use mtaio::time::timeout;
use mtaio::{CancellationToken, DynRuntime, Runtime};

const MINUTE: Duration = Duration::from_secs(60);

async fn work() -> std::io::Result<()> {
    Ok(())
}

fn every(rt: DynRuntime, tasks: &Supervisor) {
    let _ = tasks.try_spawn_every("sync", MINUTE, async move || timeout(&rt, MINUTE, work()).await);
}

fn at_fixed_rate(rt: DynRuntime, tasks: &Supervisor) {
    let start = rt.now();
    let sync = async move || timeout(&rt, MINUTE, work()).await;
    let _ = tasks.try_spawn_at_fixed_rate("sync", start, MINUTE, sync);
}

fn run_until(tasks: &Supervisor) {
    let _ = tasks.run_until(work(), MINUTE);
}

fn cancel_on(rt: DynRuntime, stop: &CancellationToken) {
    stop.cancel_on(&rt, work());
}

fn main() {}
