//! Rare combinations: several runs, odd names, clocks that are set back, stores that close.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use mtaio::CancellationToken;
use mtaio_jobs::{FileStore, Job, JobQueue, MemoryStore};
use mtaio_runtime::{Runtime, RuntimeExt};
use mtaio_sim::Sim;
use mtaio_test::{eventually, on_every_runtime};

use crate::contract::custom::Custom;
use crate::file::files::Folder;
use crate::support::clock::{WallClock, day};
use crate::support::stores::{Notes, builder, push, queues, run_calls, stores};

async fn two_runs_share_the_jobs<R: Runtime>(rt: R) {
    for queue in queues(&rt) {
        let values: Vec<String> = (0..20).map(|number| number.to_string()).collect();
        push(&queue, &values.iter().map(String::as_str).collect::<Vec<_>>()).await;
        let (stop, notes) = (CancellationToken::new(), [Notes::default(), Notes::default()]);
        let run = async |notes: &Notes| {
            let run = queue.run(2, async |job: Job<String>| {
                notes.add(&*job);
                rt.sleep(Duration::from_millis(2)).await;
                Ok::<(), String>(())
            });
            run.until(&stop).await
        };
        let end = async {
            while queue.counts().await.unwrap().jobs() > 0 {
                rt.sleep(Duration::from_millis(5)).await;
            }
            stop.cancel();
        };
        let (one, other, ()) =
            futures_util::future::join3(run(&notes[0]), run(&notes[1]), end).await;
        assert_eq!(one.succeeded + other.succeeded, 20);
        let mut all = [notes[0].all(), notes[1].all()].concat();
        all.sort_by_key(|value| value.parse::<u32>().unwrap());
        assert_eq!(all, values);
    }
}

/// Ids and keys are compared byte by byte, whatever they contain.
async fn odd_ids_and_keys_are_kept_apart<R: Runtime>(rt: R) {
    let long = "é".repeat(100);
    let names =
        ["a", "a ", "A", "ab", "\0", "\0\0", "a\nb", "{a}", "a:b|*", "\u{1b}[0m", "🦀", &long];
    for store in stores() {
        let queue = builder("tests").max_attempts(1).build(&rt, store).unwrap();
        for (number, name) in names.into_iter().enumerate() {
            for id in [name, &format!("{number} again")] {
                assert!(
                    queue.push(&name.to_owned()).id(id).key(name).await.unwrap().is_new,
                    "{id:?}"
                );
            }
        }
        let jobs = queue.counts().await.unwrap().jobs() as usize;
        run_calls(&queue, names.len(), jobs, async |job| {
            assert_eq!(job.key(), Some(&**job));
            Err("no".to_owned())
        })
        .await;
        let dead: BTreeSet<String> =
            queue.dead(0, 99).await.unwrap().into_iter().map(|job| job.id).collect();
        assert_eq!(dead.len(), jobs);
        for name in names {
            assert!(dead.contains(name) && queue.remove(name).await.unwrap(), "{name:?}");
        }
        assert_eq!(queue.counts().await.unwrap().dead as usize, jobs - names.len());
    }
}

/// If the queue was dropped first, the file is closed when the last run ends.
async fn a_file_stays_open_while_its_jobs_run<R: Runtime>(rt: R) {
    let folder = Folder::new();
    let queue = builder("tests").build(&rt, FileStore::open(folder.file()).unwrap()).unwrap();
    push(&queue, &["a"]).await;
    let (stop, has_begun) = (CancellationToken::new(), Notes::default());
    let running = rt.spawn({
        let (rt, queue, stop, has_begun) =
            (rt.clone(), queue.clone(), stop.clone(), has_begun.clone());
        async move {
            let run = queue.run(1, async |_job: Job<String>| {
                has_begun.add("");
                rt.sleep(Duration::from_millis(50)).await;
                Ok::<(), String>(())
            });
            run.until(&stop).await
        }
    });
    eventually(&rt, "it runs", || has_begun.len() == 1).await;
    drop(queue);
    stop.cancel();
    let report = running.await.unwrap();
    assert_eq!((report.succeeded, report.unconfirmed), (1, 0));
    let queue: JobQueue<String> =
        builder("tests").build(&rt, FileStore::open(folder.file()).unwrap()).unwrap();
    assert_eq!(queue.counts().await.unwrap().jobs(), 0);
}

on_every_runtime!(seeds = 3;
    two_runs_share_the_jobs,
    odd_ids_and_keys_are_kept_apart,
    a_file_stays_open_while_its_jobs_run,
);

#[test]
fn a_clock_that_is_set_back_by_a_day_stops_nothing() {
    Sim::run(0, |rt| async move {
        for store in stores() {
            let clock = WallClock::wrap(&rt, day(10, 0));
            let queue: JobQueue<String> = builder("tests").build(&clock, store).unwrap();
            queue.push(&"known".to_owned()).id("known").await.unwrap();
            let fences = Mutex::new(Vec::new());
            let work = async |job: Job<String>| {
                fences.lock().unwrap().push(job.fence());
                clock.set(day(9, 0));
                Ok(())
            };
            run_calls(&queue, 1, 1, &work).await;
            assert!(!queue.push(&"known".to_owned()).id("known").await.unwrap().is_new);
            push(&queue, &["a", "b"]).await;
            let begin = rt.now();
            run_calls(&queue, 1, 2, &work).await;
            assert!(
                rt.now() - begin < Duration::from_secs(1),
                "waiting jobs should run despite the clock change"
            );
            assert!(fences.lock().unwrap().is_sorted_by(|a, b| a < b), "{fences:?}");
        }
    });
}

/// Many free workers take jobs in batches, so that other callers of the store get their turn.
#[test]
fn any_number_of_workers_can_run() {
    Sim::run(0, |rt| async move {
        let most = Arc::new(AtomicUsize::new(0));
        let seen = Arc::clone(&most);
        let store =
            Custom::new(MemoryStore::new(), move |jobs| _ = seen.fetch_max(jobs, Ordering::SeqCst));
        let queue: JobQueue<String> = builder("tests").build(&rt, store).unwrap();
        for _ in 0..600 {
            push(&queue, &["a"]).await;
        }
        let report = run_calls(&queue, usize::MAX, 600, async |_| Ok(())).await;
        assert_eq!(report.succeeded, 600);
        assert_eq!(most.load(Ordering::SeqCst), 256);
    });
}
