#[derive(Serialize, Deserialize)]
struct Invalidate {
    user: i64,
}

impl JobKind for Invalidate {
    const NAME: &str = "invalidate";

    // The last attempt comes after 70 minutes, when the cache's TTL of an hour has passed.
    fn configure(queue: JobQueueBuilder<Self>) -> JobQueueBuilder<Self> {
        let backoff =
            Backoff::exponential(Duration::from_secs(5)).with_max(Duration::from_secs(600));
        queue.backoff(backoff).max_attempts(14)
    }
}

/// The job's handler.
async fn invalidate(job: Job<Invalidate>, app: Arc<App>) -> Result<()> {
    match app.names.remove(&job.user).await {
        // Don't leave a dead job: at `max_dead`, they would make every push fail.
        Err(error) if job.is_last_attempt() => {
            eprintln!("user {} has expired instead: {error}", job.user);
        }
        removed => removed?,
    }
    Ok(())
}
