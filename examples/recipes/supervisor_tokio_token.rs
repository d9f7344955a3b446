// Supervises tasks that watch a tokio-util token. It needs the tokio-util crate.
//
// A task that exits before the supervisor's token is cancelled counts as failed. If your tasks and
// `run_until` watch the same token, a task often exits first, and a clean stop is reported as a
// failure. So give the tasks a token that the supervisor cancels. The tasks then also stop
// gracefully when one of them fails.

use std::time::Duration;

use mtaio::supervisor::Supervisor;
use mtaio_tokio::Tokio;
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

async fn run(app: CancellationToken) -> anyhow::Result<()> {
    let stop = mtaio::CancellationToken::new();
    let tasks = Supervisor::new(&Tokio::current()?, &stop);

    // Not a child of `app`, which would reach the tasks first.
    let token = CancellationToken::new();
    let guard = token.clone().drop_guard();
    tasks.try_spawn_once("tokio token", async move {
        stop.cancelled().await;
        drop(guard);
        anyhow::Ok(())
    });

    tasks.try_spawn_once("server", serve(token.clone()));
    tasks.try_spawn("worker", move || work(token.clone()));
    Ok(tasks.run_until(app.cancelled(), Duration::from_secs(8)).await?)
}

async fn serve(token: CancellationToken) -> anyhow::Result<()> {
    token.cancelled().await; // Your existing code.
    Ok(())
}

async fn work(token: CancellationToken) -> anyhow::Result<()> {
    token.cancelled().await; // Your existing code.
    Ok(())
}

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    let app = CancellationToken::new();
    let service = tokio::spawn(run(app.clone()));

    sleep(Duration::from_millis(100)).await; // Your shutdown signal.
    app.cancel();
    service.await?
}
