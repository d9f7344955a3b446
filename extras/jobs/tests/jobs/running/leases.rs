//! Leases, with slow jobs, dead processes, and workers that lose their lease.

use std::time::Duration;

use mtaio::CancellationToken;
use mtaio::pipeline::{Source, pipeline};
use mtaio_jobs::{Job, JobQueue, MemoryStore};
use mtaio_runtime::{Runtime, RuntimeExt};
use mtaio_sim::Sim;
use mtaio_test::in_virtual_time;
use mtaio_tokio::Tokio;

use crate::support::stores::{Notes, builder, push, stores};

const LEASE: Duration = Duration::from_secs(1);

async fn a_slow_job_is_not_started_again<R: Runtime>(rt: R) {
    for store in stores() {
        let queue = builder("tests").lease(LEASE).build(&rt, store).unwrap();
        push(&queue, &["slow"]).await;
        let (stop, notes) = (CancellationToken::new(), Notes::default());
        let run = queue.run(3, async |_job: Job<String>| {
            notes.add("");
            rt.sleep(LEASE * 2).await;
            stop.cancel();
            Ok::<(), String>(())
        });
        let report = run.until(&stop).await;
        assert_eq!((notes.len(), report.succeeded, report.lost), (1, 1, 0));
    }
}

/// Runs `test` on a single-threaded runtime, where nothing can renew a lease during a long poll.
fn in_one_thread(test: impl AsyncFnOnce(Tokio, JobQueue<String>)) {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    runtime.block_on(async {
        let rt = Tokio::current().unwrap();
        let queue = builder("tests").lease(LEASE).build(&rt, MemoryStore::new()).unwrap();
        push(&queue, &["long"]).await;
        test(rt, queue).await;
    });
}

#[test]
fn work_that_outlives_its_lease_in_one_poll_is_finished() {
    in_one_thread(async |rt, queue| {
        let (stop, notes) = (CancellationToken::new(), Notes::default());
        let noted = notes.clone();
        let work = pipeline::<String>()
            .then(async move |_job: Job<String>| {
                noted.add("");
                #[expect(clippy::disallowed_methods, reason = "it blocks its thread on purpose")]
                std::thread::sleep(LEASE * 11 / 10);
                Ok::<(), String>(())
            })
            .build()
            .unwrap();
        let watch = async {
            while queue.counts().await.unwrap().jobs() > 0 && notes.len() < 2 {
                rt.sleep(Duration::from_millis(5)).await;
            }
            stop.cancel();
        };
        let serving = work.serve(&rt, &queue).until(&stop).into_future();
        let (report, ()) = futures_util::future::join(serving, watch).await;
        assert_eq!((report.taken, report.finished, notes.len()), (1, 1, 1), "{report:?}");
    });
}

#[test]
fn losing_a_lease_uses_up_an_attempt() {
    in_one_thread(async |_rt, queue| {
        let (_job, receipt) = queue.take().await.unwrap().unwrap();
        #[expect(clippy::disallowed_methods, reason = "it blocks its thread on purpose")]
        std::thread::sleep(LEASE * 11 / 10);
        drop(receipt);
        let (job, _receipt) = queue.take().await.unwrap().unwrap();
        assert_eq!((job.attempt(), queue.stats().lost), (2, 1));
    });
}

#[test]
fn a_removed_job_is_dropped_soon() {
    Sim::run(0, |rt| async move {
        let hour = Duration::from_hours(1);
        let queue: JobQueue<String> =
            builder("tests").lease(hour).build(&rt, MemoryStore::new()).unwrap();
        queue.push(&"endless".to_owned()).id("a").await.unwrap();
        let run = queue.run(1, async |_job| std::future::pending::<Result<(), String>>().await);
        let remove = async {
            rt.sleep(Duration::from_mins(1)).await;
            assert!(queue.remove("a").await.unwrap());
            rt.sleep(Duration::from_secs(11)).await;
            assert_eq!(queue.stats().lost, 1);
        };
        futures_util::future::select(run.into_future(), std::pin::pin!(remove)).await;
    });
}

in_virtual_time!(seeds = 20; a_slow_job_is_not_started_again);
