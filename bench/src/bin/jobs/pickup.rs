//! How quickly an idle worker in another process starts a job.

use std::io::{BufRead, BufReader};
use std::pin::pin;
use std::process::{Command, Stdio};
use std::time::Duration;

use futures::future::{Either, select};
use mtaio::CancellationToken;
use mtaio_jobs::Job;
use mtaio_tokio::Tokio;
use rustix::time::{ClockId, clock_gettime};
use sqlx::PgPool;
use tokio::time::sleep;

use crate::load::WORKERS;
use crate::measure::median;
use crate::plain_load::redis_jobs;
use crate::postgres_server::{PostgresServer, postgres_jobs};
use crate::store::{queue, start_redis};
use crate::table::{Row, Target, percentile};
use crate::{Options, Outcome};

/// The option that makes this program run [`worker`].
pub(crate) const WORKER_OPTION: &str = "pickup-worker";

pub(crate) async fn redis(options: &Options) -> Outcome<Vec<Row>> {
    let server = start_redis()?;
    let queue = queue(redis_jobs(&Tokio::current()?, &server.url())?)?;
    let push = async || {
        let began = monotonic_millis();
        queue.push(&String::new()).await?;
        Ok(began)
    };
    Ok(measure(options, &server.url(), "calling `push`", 5.0, push).await?.into())
}

pub(crate) async fn postgres(options: &Options) -> Outcome<Vec<Row>> {
    let server = PostgresServer::start(&[]).await?;
    let (url, pool) = (&server.url, server.pool().await?);
    let store = postgres_jobs(pool.clone()).await?;
    let (queue, payload) = (queue(store.clone())?, String::new());
    let push = async || {
        let began = monotonic_millis();
        queue.push(&payload).await?;
        Ok(began)
    };
    let push_in = async || {
        let mut tx = pool.begin().await?;
        store.push_in(&mut *tx, queue.push(&payload)).await?;
        let began = monotonic_millis();
        tx.commit().await?;
        Ok(began)
    };
    let sql = async || {
        let began = monotonic_millis();
        sqlx::query(r#"select mtaio.push('load', '""')"#).execute(&pool).await?;
        Ok(began)
    };
    let mut rows = Vec::new();
    rows.extend(measure(options, url, "calling `push`", 10.0, push).await?);
    rows.extend(measure(options, url, "committing `push_in`", 10.0, push_in).await?);
    rows.extend(measure(options, url, "calling `mtaio.push`", 10.0, sql).await?);
    Ok(rows)
}

/// Measures from the time that `push` returns until the handler runs.
async fn measure(
    options: &Options,
    url: &str,
    from: &str,
    max_millis: f64,
    push: impl AsyncFn() -> Outcome<f64>,
) -> Outcome<[Row; 2]> {
    // It ends when its input is closed, even if we return early.
    let mut worker = Command::new(std::env::current_exe()?)
        .arg(format!("--{WORKER_OPTION}={url}"))
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .spawn()?;
    let output = worker.stdout.take().ok_or("the worker has no output")?;
    let (sender, starts) = async_channel::bounded(1);
    std::thread::spawn(move || {
        BufReader::new(output).lines().try_for_each(|line| sender.send_blocking(line))
    });
    let latency = async || {
        let began = push().await?;
        let millis = starts.recv().await??.parse::<f64>()? - began;
        if millis < 0.0 {
            return Err("a job started before its push, so an earlier job has run twice".into());
        }
        Outcome::Ok(millis)
    };
    // The first job waits for the worker's startup.
    latency().await?;
    let round = async |_| {
        let mut millis = Vec::new();
        for job in 0..21 {
            // Uneven gaps, so that the pushes can't fall into step with a poll.
            sleep(Duration::from_millis(10 + job * 137 % 290)).await;
            millis.push(latency().await?);
        }
        Ok(millis)
    };
    let [rounds] = options.rounds(round).await?;
    worker.wait()?;
    let p99 = vec![percentile(rounds.concat(), 99)];
    let medians = rounds.into_iter().map(median).collect();
    Ok([
        Row::new(format!("ms from {from}, median"), medians).target(Target::AtMost(max_millis)),
        Row::new(format!("ms from {from}, 99th percentile"), p99),
    ])
}

/// Prints the time at which each job starts, until standard input is closed.
pub(crate) async fn worker(url: &str) -> Outcome {
    let queue = match url.starts_with("postgres:") {
        true => queue(postgres_jobs(PgPool::connect(url).await?).await?)?,
        false => queue(redis_jobs(&Tokio::current()?, url)?)?,
    };
    let stop = CancellationToken::new();
    std::thread::spawn({
        let stop = stop.clone();
        move || {
            std::io::stdin().lines().for_each(drop);
            stop.cancel();
        }
    });
    let run = queue.run(WORKERS, async |_: Job<String>| {
        println!("{}", monotonic_millis());
        Outcome::Ok(())
    });
    // Stop gracefully, or the last job would run again in a later measurement. But the server may be gone.
    let overdue = async {
        stop.cancelled().await;
        sleep(Duration::from_secs(2)).await;
    };
    if let Either::Left((report, _)) = select(run.until(&stop).into_future(), pin!(overdue)).await {
        report.into_result()?;
    }
    Ok(())
}

/// Reads a clock that all processes share.
fn monotonic_millis() -> f64 {
    let time = clock_gettime(ClockId::Monotonic);
    time.tv_sec as f64 * 1e3 + time.tv_nsec as f64 / 1e6
}
