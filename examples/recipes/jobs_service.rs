// A service that sends each recipient's mails in order, and runs until it gets a shutdown signal.
// It needs `mtaio-jobs`, `serde`, `tracing-subscriber`, and `mtaio-tokio` with its `signal`
// feature.

use std::time::Duration;

use mtaio::ResourceScope;
use mtaio_jobs::{FileStore, Job, JobKind, Jobs, Push};
use mtaio_tokio::{Tokio, shutdown_signal};

#[derive(serde::Serialize, serde::Deserialize)]
struct Mail {
    to: String,
    text: String,
}

impl JobKind for Mail {
    const NAME: &str = "mail"; // Only the name is required.

    fn prepare<'a>(&self, push: Push<'a, Self>) -> Push<'a, Self> {
        push.key(&self.to) // Each recipient gets their mails in order.
    }
}

/// `Ok` finishes the job. After a panic, or an error other than `GiveUp`, it is retried.
async fn send(mail: Job<Mail>, _context: ()) -> anyhow::Result<()> {
    println!("to {}: {}", mail.to, mail.text); // Your mail client.
    Ok(())
}

fn main() -> anyhow::Result<()> {
    tracing_subscriber::fmt::init(); // Logs failed attempts and dead jobs.
    // Unlike `#[tokio::main]`, it exits even if an `unblock` call hangs.
    mtaio_tokio::block_on(serve)?
}

async fn serve(rt: Tokio) -> anyhow::Result<()> {
    let jobs = Jobs::builder(&rt, FileStore::open("jobs.db")?)
        .defaults(|queue| queue.timeout(Duration::from_mins(1)))
        .register(send)
        .build()?;

    // As a request handler would. The job is on disk when this returns.
    jobs.push(&Mail { to: "ada@example.com".into(), text: "Welcome!".into() }).await?;

    // At shutdown, mails that are still running near the end of the 9 s go back into the queue.
    let signal = shutdown_signal()?;
    let service = ResourceScope::new(&rt).run(async |scope| {
        scope.add_task("workers", |stop| jobs.workers(16, ()).until(&stop));
        scope.serve_until(signal, Duration::from_secs(9)).await;
    });
    Ok(service.await.into_value()?)
}
