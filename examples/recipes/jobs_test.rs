// A test that calls a request handler, asserts what it pushed, and then runs the jobs. It needs
// `serde`, `mtaio-sim`, and `mtaio-jobs` with its `testing` feature.
//
// `drain` runs the jobs that are due, one at a time, and returns an error if one fails or panics.
// It works on any store and runtime, so the same test can be a `#[tokio::test]` on a real
// PostgreSQL server.
//
// To test timing or concurrency, run real workers in the simulator, and end the run with
// `until_idle` or `until_empty`. Such a run succeeds even if a job fails, so assert the counts in
// its report. To inject faults, use `MemoryStore::crash` or a `MemoryDisk`.
//
// tokio's timers don't work in the simulator. If a handler sleeps, put a `DynRuntime` in the
// context, and sleep on that runtime.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use mtaio_jobs::{Job, JobKind, Jobs, MemoryStore, testing};
use mtaio_sim::Sim;
use serde::{Deserialize, Serialize};

struct App {
    jobs: Jobs<Arc<App>>,
    outbox: Mutex<Vec<String>>,
}

#[derive(Serialize, Deserialize)]
struct FollowUp {
    user: String,
}

impl JobKind for FollowUp {
    const NAME: &str = "follow-up";
}

async fn follow_up(job: Job<FollowUp>, app: Arc<App>) -> anyhow::Result<()> {
    app.outbox.lock().unwrap().push(format!("Any questions, {}?", job.user));
    Ok(())
}

async fn sign_up(app: &App, user: &str) -> anyhow::Result<()> {
    app.jobs.push(&FollowUp { user: user.into() }).delay(Duration::from_hours(24)).await?;
    Ok(())
}

#[test]
fn a_new_user_gets_a_mail_later() -> anyhow::Result<()> {
    Sim::run(0, async |sim| {
        let jobs =
            Jobs::<Arc<App>>::builder(&sim, MemoryStore::new()).register(follow_up).build()?;
        let app = Arc::new(App { jobs: jobs.clone(), outbox: Mutex::default() });

        sign_up(&app, "Ada").await?;
        assert_eq!(testing::pushed(jobs.queue::<FollowUp>()?).await?[0].value.user, "Ada");

        assert_eq!(jobs.drain(app.clone()).await?.succeeded, 0); // Not due yet.
        jobs.drain(app.clone()).skip_delays().await?;
        assert_eq!(*app.outbox.lock().unwrap(), ["Any questions, Ada?"]);
        Ok(())
    })
}
