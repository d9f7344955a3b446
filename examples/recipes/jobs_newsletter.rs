// One `Newsletter` job pushes a `Mail` job for each subscriber. Register both kinds, and pass the
// `Arc<App>` to `workers`. It needs `mtaio-jobs` and `serde`.

use std::sync::Arc;

use mtaio::GiveUp;
use mtaio_jobs::{Job, JobKind, JobQueueBuilder, Jobs, Push, PushError};
use serde::{Deserialize, Serialize};

/// What requests and jobs share.
struct App {
    jobs: Jobs<Arc<Self>>,
    subscribers: Vec<String>,
    news: String,
}

#[derive(Serialize, Deserialize)]
struct Mail {
    to: String,
    text: String,
}

impl JobKind for Mail {
    const NAME: &str = "mail";

    fn configure(queue: JobQueueBuilder<Self>) -> JobQueueBuilder<Self> {
        queue.max_attempts(25)
    }

    fn prepare<'a>(&self, push: Push<'a, Self>) -> Push<'a, Self> {
        push.key(&self.to)
    }
}

#[derive(Serialize, Deserialize)]
struct Newsletter;

impl JobKind for Newsletter {
    const NAME: &str = "newsletter";
}

async fn publish(job: Job<Newsletter>, app: Arc<App>) -> anyhow::Result<()> {
    app.jobs.queue::<Mail>()?; // If it isn't registered, every push would be `Invalid`.
    for to in &app.subscribers {
        let mail = Mail { to: to.clone(), text: app.news.clone() };
        // With an id, a retry of this job doesn't push the mail again.
        match app.jobs.push(&mail).id(format!("{} {to}", job.id())).await {
            Ok(_) => {}
            // The address is empty or too long.
            Err(error @ PushError::Invalid(_)) => eprintln!("no newsletter for {to:?}: {error}"),
            Err(error @ PushError::Store { .. }) => return Err(error.into()),
            Err(error) => return Err(GiveUp::new(error).into()), // Such as `TooLarge`.
        }
    }
    Ok(())
}
