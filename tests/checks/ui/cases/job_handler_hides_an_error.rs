//! The timeout returns `Ok(Err(..))` for a failed send, which would count as a success.

use std::time::Duration;

use mtaio::DynRuntime;
use mtaio::time::timeout;
use mtaio_jobs::{FailedJob, Job, JobKind, JobQueue, JobsBuilder};

const LIMIT: Duration = Duration::from_secs(10);

#[derive(serde::Serialize, serde::Deserialize)]
struct Mail;

impl JobKind for Mail {
    const NAME: &str = "mail";
}

async fn send<T>(_: T) -> std::io::Result<()> {
    Ok(())
}

fn run(rt: DynRuntime, mails: &JobQueue<Mail>) {
    let _ = mails.run(4, |job: Job<Mail>| timeout(&rt, LIMIT, send(job)));
}

fn register(jobs: JobsBuilder<DynRuntime>) {
    let _ = jobs.register(async |job: Job<Mail>, rt| timeout(&rt, LIMIT, send(job)).await);
}

fn on_dead(jobs: JobsBuilder<DynRuntime>) {
    let _ = jobs.on_dead(async |job: FailedJob<Mail>, rt| timeout(&rt, LIMIT, send(job)).await);
}

fn main() {}
