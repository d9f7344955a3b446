//! Retrying some of many dead jobs, while workers keep running.

use std::time::{Duration, Instant};

use futures::future::try_join3;
use mtaio::CancellationToken;
use mtaio_jobs::{GiveUp, Job, JobState, Priority};
use tokio::sync::Notify;

use crate::load::WORKERS;
use crate::store::{Kind, Queue, Store};
use crate::table::{Row, Target};
use crate::{Options, Outcome};

/// One in this many dead jobs is retried.
const SHARE: u64 = 10;

pub(crate) async fn bulk_retry(options: &Options, kind: Kind) -> Outcome<Vec<Row>> {
    let dead = options.large_backlog() / 10;
    let store = Store::start(kind).await?;
    let queue = &store.queue;
    let values: Vec<String> = (0..dead).map(|number| number.to_string()).collect();
    queue.push_all(values.iter().map(|value| queue.push(value))).await?;
    let round = async |_| {
        queue.run(256, die).until_empty().await.into_result()?;
        retry_beside_workers(queue, dead / SHARE).await
    };
    let [samples] = options.rounds(round).await?;
    let (seconds, stalls) = samples.into_iter().unzip();
    Ok(vec![
        Row::new(format!("seconds to retry {} of {dead} dead jobs", dead / SHARE), seconds)
            .target(Target::AtMost(30.0)),
        Row::new("longest wait of another job in the meantime, in ms", stalls),
    ])
}

async fn die(job: Job<String>) -> Result<(), GiveUp> {
    let has_outage = job.parse().is_ok_and(|number: u64| number % SHARE == 0);
    Err(GiveUp::new(format!("mail {}: status {}", *job, if has_outage { 503 } else { 404 })))
}

/// Returns the seconds that the retry took, and the most milliseconds from pushing another job to its start.
async fn retry_beside_workers(queue: &Queue, expected: u64) -> Outcome<(f64, f64)> {
    let (retried, probed) = (CancellationToken::new(), CancellationToken::new());
    let started = Notify::new();
    // The retried jobs die again, for the next round. The other jobs are empty.
    let work = async |job: Job<String>| {
        if !job.is_empty() {
            return die(job).await;
        }
        started.notify_one();
        Ok(())
    };
    let working =
        async { Outcome::Ok(queue.run(WORKERS, work).until(&probed).await.into_result()?) };
    let probing = async {
        let longest = longest_wait(queue, &started, &retried).await;
        probed.cancel();
        longest
    };
    let retrying = async {
        let began = Instant::now();
        let jobs = queue.select(JobState::Dead).error_contains("status 503").retry().await?;
        retried.cancel();
        if jobs as u64 != expected {
            return Err(format!("retried {jobs} jobs instead of {expected}").into());
        }
        Ok(began.elapsed())
    };
    let (_, longest, took) = try_join3(working, probing, retrying).await?;
    Ok((took.as_secs_f64(), longest.as_secs_f64() * 1e3))
}

/// Pushes one job after another. Their priority puts them ahead of the retried ones.
async fn longest_wait(
    queue: &Queue,
    started: &Notify,
    stop: &CancellationToken,
) -> Outcome<Duration> {
    let mut longest = Duration::ZERO;
    while !stop.is_cancelled() {
        let pushed_at = Instant::now();
        queue.push(&String::new()).priority(Priority::High).await?;
        started.notified().await;
        longest = longest.max(pushed_at.elapsed());
    }
    Ok(longest)
}
