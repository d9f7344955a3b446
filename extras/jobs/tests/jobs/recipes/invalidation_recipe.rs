#[derive(Serialize, Deserialize)]
struct Invalidate {
    user: i64,
}

impl JobKind for Invalidate {
    const NAME: &str = "invalidate";

    // The handler ends the job by its age, so the attempts have no limit.
    fn configure(queue: JobQueueBuilder<Self>) -> JobQueueBuilder<Self> {
        let backoff =
            Backoff::exponential(Duration::from_secs(5)).with_max(Duration::from_secs(10));
        queue.backoff(backoff).max_attempts(u32::MAX)
    }
}

/// The job's handler.
async fn invalidate(job: Job<Invalidate>, app: Arc<App>) -> Result<()> {
    match app.names.remove(&job.user).await {
        // The cache's TTL of an hour has passed. Don't leave a dead job: at `max_dead`, they would
        // make every push fail.
        Err(error) if job.age() > Duration::from_mins(70) => {
            eprintln!("user {} has expired instead: {error}", job.user);
        }
        removed => removed?,
    }
    Ok(())
}
