//! An outage in real time, of a vendor behind a socket. The tests of the other stores include this file.

use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use anyhow::{Result, ensure};
use mtaio::time::Backoff;
use mtaio_jobs::store::JobStore;
use mtaio_jobs::{Job, JobExt, JobQueue, JobState};
use mtaio_runtime::{Runtime, RuntimeExt};
use smol::io::{AsyncReadExt, AsyncWriteExt};
use smol::net::{TcpListener, TcpStream};

const JOBS: u8 = 20;

/// The vendor hangs up on this job, even while it is up.
const POISON: u8 = 100;
const HEALTHY: u8 = 101;

/// A server that echoes a byte, or hangs up while it is down.
struct Vendor {
    address: SocketAddr,
    is_down: Arc<AtomicBool>,
    /// The byte of each call that has failed.
    failures: Arc<Mutex<Vec<u8>>>,
    _server: smol::Task<Result<()>>,
}

impl Vendor {
    async fn start() -> Result<Self> {
        let listener = TcpListener::bind(SocketAddr::from(([127, 0, 0, 1], 0))).await?;
        let address = listener.local_addr()?;
        let is_down = Arc::<AtomicBool>::default();
        let failures = Arc::<Mutex<Vec<u8>>>::default();
        let server = smol::spawn(serve(listener, Arc::clone(&is_down), Arc::clone(&failures)));
        Ok(Self { address, is_down, failures, _server: server })
    }

    fn failures_of(&self, job: u8) -> usize {
        self.failures.lock().unwrap().iter().filter(|byte| **byte == job).count()
    }
}

async fn serve(
    listener: TcpListener,
    is_down: Arc<AtomicBool>,
    failures: Arc<Mutex<Vec<u8>>>,
) -> Result<()> {
    loop {
        let (mut stream, _) = listener.accept().await?;
        let mut byte = [0];
        stream.read_exact(&mut byte).await?;
        if is_down.load(Ordering::SeqCst) || byte == [POISON] {
            failures.lock().unwrap().push(byte[0]);
        } else {
            stream.write_all(&byte).await?;
        }
    }
}

async fn call(address: SocketAddr, byte: u8) -> Result<()> {
    let mut stream = TcpStream::connect(address).await?;
    stream.write_all(&[byte]).await?;
    ensure!(stream.read(&mut [0]).await? == 1, "the vendor hung up");
    Ok(())
}

async fn until(
    rt: &impl Runtime,
    what: &str,
    mut is_so: impl AsyncFnMut() -> Result<bool>,
) -> Result<()> {
    let began = rt.now();
    while !is_so().await? {
        ensure!(rt.now() - began < Duration::from_mins(5), "timed out until {what}");
        rt.sleep(Duration::from_millis(50)).await;
    }
    Ok(())
}

/// Each job has two attempts. One of two instances only reaches a server that is always down.
pub(crate) async fn only_the_poison_job_dies<R: Runtime>(
    rt: R,
    store: impl JobStore + Clone,
) -> Result<()> {
    let [vendor, other, nowhere] =
        [Vendor::start().await?, Vendor::start().await?, Vendor::start().await?];
    nowhere.is_down.store(true, Ordering::SeqCst);
    let builder = JobQueue::<u8>::builder("outage")
        .wait_out_outages(Duration::from_hours(1))
        .max_attempts(2)
        .backoff(Backoff::constant(Duration::from_millis(10)))
        .lease(Duration::from_mins(10));
    let queue = builder.clone().build(&rt, store.clone())?;
    let successes = Arc::new(AtomicU32::new(0));
    let start = |queue: JobQueue<u8>, vendor: SocketAddr, other: SocketAddr| {
        let successes = Arc::clone(&successes);
        let handler = async move |job: Job<u8>| -> Result<()> {
            call(if job.group() == Some("other") { other } else { vendor }, *job).await?;
            successes.fetch_add(1, Ordering::SeqCst);
            Ok(())
        };
        rt.spawn(async move { queue.run(4, handler).await })
    };
    let is_empty = async || Ok(queue.counts().await?.jobs() == 0);

    let _healthy = start(queue.clone(), vendor.address, other.address);
    queue.push(&POISON).id("poison").group("vendor").await?;
    until(&rt, "the poison job is dead", async || {
        queue.push(&HEALTHY).group("vendor").await?;
        Ok(queue.status("poison").await?.state == JobState::Dead)
    })
    .await?;
    until(&rt, "the healthy jobs are done", is_empty).await?;

    let broken = start(builder.build(&rt, store)?, nowhere.address, nowhere.address);
    vendor.is_down.store(true, Ordering::SeqCst);
    let successes_before = successes.load(Ordering::SeqCst);
    for job in 0..JOBS {
        queue.push(&job).id(job).group("vendor").await?;
    }
    let has_failed_often = |job| vendor.failures_of(job) + nowhere.failures_of(job) > 3;
    until(&rt, "all jobs fail often", async || Ok((0..JOBS).all(has_failed_often))).await?;
    queue.push(&HEALTHY).id("other").group("other").await?;
    ensure!(queue.wait("other").await?.state == JobState::Succeeded);

    // The admin page recognizes an outage by such a job.
    until(&rt, "a job is delayed without an attempt", async || {
        let jobs = queue.list(JobState::Delayed).await?.jobs;
        Ok(jobs.iter().any(|job| {
            let error = job.last_error.as_deref();
            (job.attempts, job.group.as_deref(), error)
                == (0, Some("vendor"), Some("the vendor hung up"))
        }))
    })
    .await?;

    // It could win the same job many times in a row, which would prolong the test.
    drop(broken);
    vendor.is_down.store(false, Ordering::SeqCst);
    until(&rt, "the backlog is done", is_empty).await?;
    assert_eq!(successes.load(Ordering::SeqCst) - successes_before, u32::from(JOBS) + 1);
    assert_eq!(queue.counts().await?.dead, 1);
    Ok(())
}
