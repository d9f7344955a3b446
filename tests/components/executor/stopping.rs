//! Every way to stop an executor, with every way to start work on it.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::SeqCst};

use futures::FutureExt;
use futures::future::{BoxFuture, join, join_all};
use mtaio::executor::{Drain, GatherError, RunError};
use mtaio::{Runtime, RuntimeExt, TaskExecutor};
use mtaio_test::{in_virtual_time, ms, on_every_real_runtime, poll_once};

in_virtual_time!(
    seeds = 5;
    running_and_queued_work_ends_as_documented,
    a_rejection_does_not_hide_a_later_failure,
);
on_every_real_runtime!(a_running_blocking_function_outlasts_every_stop);

#[derive(Clone, Copy, Debug)]
enum Stop {
    Complete,
    Within(u64),
    Now,
    CancelAll,
    Drop,
}

const STOPS: [Stop; 6] = [
    Stop::Complete,
    Stop::Within(5_000),
    Stop::Within(250),
    Stop::Now,
    Stop::CancelAll,
    Stop::Drop,
];

impl Stop {
    async fn apply(self, executor: TaskExecutor) {
        let drain = match self {
            Self::Complete => Drain::complete(),
            Self::Within(millis) => Drain::within(ms(millis)),
            Self::Now => Drain::now(),
            Self::CancelAll => {
                executor.cancel_all();
                return;
            }
            Self::Drop => return,
        };
        drop(executor.shutdown(drain).await);
    }
}

#[derive(Clone, Copy, Debug)]
enum Start {
    Spawn,
    TrySpawn,
    SpawnWhenReady,
    TrySpawnWhenReady,
    Run,
    Gather,
    Map,
    Values,
    Settle,
    Inline,
}

/// How many of eight uploads finish under a limit of four, for each of [`STOPS`]. A pending call
/// keeps the executor alive, so dropping another handle doesn't affect it.
const FINISHED: [(Start, [usize; 6]); 10] = [
    (Start::Spawn, [8, 8, 2, 0, 0, 0]),
    (Start::TrySpawn, [8, 8, 2, 0, 0, 0]),
    (Start::SpawnWhenReady, [4, 4, 2, 0, 0, 8]),
    (Start::TrySpawnWhenReady, [4, 4, 2, 0, 0, 8]),
    (Start::Run, [4, 4, 2, 0, 0, 8]),
    (Start::Gather, [4, 4, 2, 0, 0, 8]),
    (Start::Map, [4, 4, 2, 0, 0, 8]),
    (Start::Values, [4, 4, 2, 0, 0, 8]),
    (Start::Settle, [4, 4, 2, 0, 0, 8]),
    (Start::Inline, [8; 6]),
];

type Upload = BoxFuture<'static, Result<(), String>>;

impl Start {
    async fn apply(self, executor: TaskExecutor, uploads: Vec<Upload>) {
        let uploads = uploads.into_iter();
        match self {
            Self::Spawn => uploads.for_each(|upload| executor.spawn(upload).detach()),
            Self::TrySpawn => {
                uploads.for_each(|upload| executor.spawn_background("upload", upload));
            }
            Self::SpawnWhenReady => {
                let tasks = join_all(uploads.map(|upload| executor.spawn_when_ready(upload))).await;
                join_all(tasks.into_iter().flatten()).await;
            }
            Self::TrySpawnWhenReady => {
                join_all(uploads.map(|upload| executor.try_spawn_when_ready("upload", upload)))
                    .await;
                drop(executor.shutdown(Drain::complete()).await);
            }
            Self::Run => drop(join_all(uploads.map(|upload| executor.run(upload))).await),
            Self::Gather => drop(executor.gather(uploads).await),
            Self::Map => drop(executor.map(uploads, |upload: Upload| upload).unordered().await),
            Self::Values => drop(executor.gather(uploads).values().await),
            Self::Settle => assert_eq!(executor.gather(uploads).settle().await.len(), 8),
            Self::Inline => drop(executor.inline().gather(uploads).await),
        }
    }
}

async fn running_and_queued_work_ends_as_documented<R: Runtime>(rt: R) {
    for (start, expected) in FINISHED {
        for (stop, expected) in STOPS.into_iter().zip(expected) {
            let started = Arc::new(AtomicUsize::new(0));
            let finished = Arc::new(AtomicUsize::new(0));
            let uploads = (0..8).map(|_| {
                let rt = rt.clone();
                let started = Arc::clone(&started);
                let finished = Arc::clone(&finished);
                async move {
                    rt.sleep(ms(100 + 100 * started.fetch_add(1, SeqCst) as u64)).await;
                    finished.fetch_add(1, SeqCst);
                    Ok(())
                }
                .boxed()
            });

            let executor = TaskExecutor::new(&rt).limit(4).expect("valid limit");
            let work = start.apply(executor.clone(), uploads.collect());
            join(work, rt.sleep(ms(1)).then(|()| stop.apply(executor))).await;
            rt.sleep(ms(5_000)).await;

            assert_eq!(finished.load(SeqCst), expected, "{start:?} with {stop:?}");
            assert_eq!(Arc::strong_count(&finished), 1, "{start:?} with {stop:?} leaks work");
        }
    }
}

async fn a_rejection_does_not_hide_a_later_failure<R: Runtime>(rt: R) {
    for failing in [None, Some(3)] {
        let executor = TaskExecutor::new(&rt).limit(4).expect("valid limit");
        let uploads = executor.gather((0..8).map(|n| {
            rt.sleep(ms(10 + 10 * n))
                .map(move |()| if failing == Some(n) { Err(n) } else { Ok(()) })
        }));
        let shutdown = rt.sleep(ms(1)).then(|()| executor.shutdown(Drain::complete()));
        let (result, report) = join(uploads.into_future(), shutdown).await;

        assert_eq!((report.finished, report.cancelled), (4, 0));
        match (failing, result) {
            (None, Err(GatherError::Unfinished { index: 4, error: RunError::Closed }))
            | (Some(_), Err(GatherError::Failed { index: 3, .. })) => {}
            other => panic!("unexpected result: {other:?}"),
        }
    }
}

async fn a_running_blocking_function_outlasts_every_stop<R: Runtime>(rt: R) {
    for stop in STOPS {
        let executor = TaskExecutor::new(&rt).limit(1).expect("valid limit");
        let (start, started) = futures::channel::oneshot::channel();
        let (release, released) = std::sync::mpsc::channel();
        let (finish, finished) = futures::channel::oneshot::channel();
        let running = executor.run_blocking(move || (start.send(()), finish.send(released.recv())));
        let stopping = async {
            started.await.expect("the function should start");
            let mut queued = Box::pin(executor.run_blocking(|| ()));
            assert!(poll_once(&mut queued).await.is_pending());
            stop.apply(executor.clone()).now_or_never();

            release.send(()).expect("the receiver should be alive");
            assert_eq!(finished.await, Ok(Ok(())));
            assert_eq!(queued.await.is_ok(), matches!(stop, Stop::Drop), "{stop:?}");
        };
        drop(join(running, stopping).await);
    }
}
