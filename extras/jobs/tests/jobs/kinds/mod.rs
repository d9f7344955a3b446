//! `Jobs`: many kinds of job on one pool of workers.

mod application;
mod backlog;
mod batching;
mod idempotency;
mod monitoring;
mod pool;
mod schedules;

use std::future::pending;
use std::panic::resume_unwind;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use futures_util::future::BoxFuture;
use mtaio::CancellationToken;
use mtaio_jobs::store::JobStore;
use mtaio_jobs::{Job, JobKind, Jobs, JobsBuilder, Priority};
use mtaio_runtime::{DynRuntime, Instant, Runtime, RuntimeExt};
use serde::{Deserialize, Serialize};

/// What a job does. Its fault only affects its first attempt.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
struct Work(Duration, Option<Fault>);

#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
enum Fault {
    Fails,
    Panics,
    Hangs,
    /// Cancels [`App::crashed`], in every attempt.
    Crashes,
}

const fn work(seconds: u64) -> Work {
    Work(Duration::from_secs(seconds), None)
}

/// The kind with the name `k{N}`.
#[derive(Debug, Serialize, Deserialize)]
struct K<const N: usize>(Work);

const HIGH: usize = 6;
const LOW: usize = 7;

impl<const N: usize> JobKind for K<N> {
    const NAME: &str = [
        "k0", "k1", "k2", "k3", "k4", "k5", "k6", "k7", "k8", "k9", "k10", "k11", "k12", "k13",
        "k14", "k15", "k16", "k17", "k18", "k19", "k20", "k21", "k22", "k23", "k24", "k25", "k26",
        "k27", "k28", "k29", "k30", "k31", "k32",
    ][N];
    const PRIORITY: Priority = match N {
        HIGH => Priority::High,
        LOW => Priority::Low,
        _ => Priority::Normal,
    };
}

/// The context of one process.
#[derive(Clone)]
struct App {
    rt: DynRuntime,
    log: Arc<Mutex<Log>>,
    crashed: CancellationToken,
}

#[derive(Default)]
struct Log {
    /// The number of running handlers of each kind.
    running: [usize; 8],
    peak: usize,
    /// The kind and the time of each attempt.
    starts: Vec<(usize, Instant)>,
}

struct Running(App, usize);

impl Drop for Running {
    fn drop(&mut self) {
        self.0.log().running[self.1] -= 1;
    }
}

impl App {
    fn new(rt: &impl Runtime) -> Self {
        Self { rt: DynRuntime::new(rt), log: Arc::default(), crashed: CancellationToken::new() }
    }

    fn log(&self) -> MutexGuard<'_, Log> {
        self.log.lock().unwrap()
    }

    fn started_kinds(&self) -> Vec<usize> {
        self.log().starts.iter().map(|(kind, _)| *kind).collect()
    }

    fn enter(&self, kind: usize) -> Running {
        let mut log = self.log();
        log.running[kind % 8] += 1;
        log.peak = log.peak.max(log.running.iter().sum());
        log.starts.push((kind, self.rt.now()));
        Running(self.clone(), kind % 8)
    }

    fn run(self, kind: usize, Work(time, fault): Work, attempt: u32) -> Handled {
        Box::pin(async move {
            let _running = self.enter(kind);
            self.rt.sleep(time).await;
            match fault.filter(|fault| attempt == 1 || *fault == Fault::Crashes) {
                None => Ok(()),
                Some(Fault::Fails) => anyhow::bail!("planted"),
                Some(Fault::Panics) => resume_unwind(Box::new("planted")),
                Some(Fault::Hangs) => pending().await,
                Some(Fault::Crashes) => {
                    self.crashed.cancel();
                    pending().await
                }
            }
        })
    }
}

type Handled = BoxFuture<'static, anyhow::Result<()>>;

fn handle<const N: usize>(job: Job<K<N>>, app: App) -> Handled {
    app.run(N, job.0, job.attempt())
}

/// Registers the kinds 0 to 7.
fn eight_kinds(rt: &impl Runtime, store: impl JobStore) -> JobsBuilder<App> {
    Jobs::builder(rt, store)
        .register(handle::<0>)
        .register(handle::<1>)
        .register(handle::<2>)
        .register(handle::<3>)
        .register(handle::<4>)
        .register(handle::<5>)
        .register(handle::<HIGH>)
        .register(handle::<LOW>)
}

/// Pushes `count` jobs of one of the eight kinds.
async fn push(jobs: &Jobs<App>, kind: usize, work: Work, count: usize) {
    push_each(jobs, kind, vec![work; count]).await;
}

/// Pushes a job of one of the eight kinds for each item of `works`.
async fn push_each(jobs: &Jobs<App>, kind: usize, works: impl IntoIterator<Item = Work>) {
    async fn push_all<const N: usize>(jobs: &Jobs<App>, works: Vec<Work>) {
        let all: Vec<_> = works.into_iter().map(K::<N>).collect();
        jobs.push_all(all.iter().map(|job| jobs.push(job))).await.unwrap();
    }
    let works = works.into_iter().collect();
    match kind {
        0 => push_all::<0>(jobs, works).await,
        1 => push_all::<1>(jobs, works).await,
        2 => push_all::<2>(jobs, works).await,
        3 => push_all::<3>(jobs, works).await,
        4 => push_all::<4>(jobs, works).await,
        5 => push_all::<5>(jobs, works).await,
        HIGH => push_all::<HIGH>(jobs, works).await,
        _ => push_all::<LOW>(jobs, works).await,
    }
}
