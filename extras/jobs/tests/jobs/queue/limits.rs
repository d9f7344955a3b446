//! Everything has a limit.

use std::time::Duration;

use mtaio::monitor::{Page, Registry};
use mtaio_jobs::{Job, JobQueue, MemoryStore};
use mtaio_runtime::{Runtime, RuntimeExt};
use mtaio_test::on_every_runtime;

use crate::support::stores::{builder, push, run_calls, stores};

async fn a_full_queue_refuses<R: Runtime>(rt: R) {
    for store in stores() {
        let queue = builder("tests").max_jobs(2).build(&rt, store).unwrap();
        queue.push(&"a".to_owned()).id("a").await.unwrap();
        queue.push(&"b".to_owned()).delay(Duration::from_millis(1)).await.unwrap();
        let refused = queue.push(&"c".to_owned()).id("c").await.unwrap_err();
        assert!(refused.is_full());
        let text = r#"can't store the job "c": the queue is full: 2 jobs, expected fewer than 2"#;
        assert_eq!(mtaio::with_causes(&refused), text);
        assert!(
            !queue.push(&"a".to_owned()).id("a").await.unwrap().is_new,
            "a duplicate id should not create a job"
        );
        run_calls(&queue, 2, 2, async |_| Ok(())).await;
        push(&queue, &["c"]).await;
    }
}

/// Dead jobs are never dropped.
async fn too_many_dead_jobs_refuse_new_ones<R: Runtime>(rt: R) {
    for store in stores() {
        let queue = builder("tests").max_dead(2).max_attempts(1).build(&rt, store).unwrap();
        push(&queue, &["a", "b", "c"]).await;
        run_calls(&queue, 2, 3, async |_| Err("no".to_owned())).await;
        assert_eq!(queue.counts().await.unwrap().dead, 3);
        assert!(queue.push(&"d".to_owned()).await.unwrap_err().is_full());
        assert_eq!(queue.remove_all_dead().await.unwrap(), 3);
        push(&queue, &["d"]).await;
    }
}

/// The key's jobs are blocked behind one that hangs. None of them is ready, so the queue's delay is 0.
#[test]
fn a_key_that_stands_still_needs_attention() {
    mtaio_sim::Sim::run(0, |rt| async move {
        let queue: JobQueue<String> = builder("tests").build(&rt, MemoryStore::new()).unwrap();
        let (registry, watched) = (Registry::new(), queue.clone());
        registry.watch("deliveries", move || watched.stats()).unwrap();
        let page = Page::new(&rt, "shop", &registry);
        let problems = || page.problems().iter().map(ToString::to_string).collect::<Vec<_>>();
        let worker = queue.clone();
        let hangs = async |_job: Job<String>| std::future::pending::<Result<(), String>>().await;
        let _worker = rt.spawn(async move { worker.run(4, hangs).await });
        for _ in 0..=40 {
            assert_eq!(problems(), [""; 0]);
            queue.push(&"event".to_owned()).key("customer 7").await.unwrap();
            rt.sleep(Duration::from_secs(3)).await;
        }
        for _ in 0..40 {
            queue.push(&"event".to_owned()).key("customer 7").await.unwrap();
            rt.sleep(Duration::from_secs(3)).await;
            problems();
        }
        assert_eq!(queue.stats().delay, Duration::ZERO);
        assert_eq!(problems(), ["deliveries gets more jobs than it finishes: 80 wait"]);
    });
}

#[test]
fn bad_settings_are_refused() {
    mtaio_sim::Sim::run(0, |rt| async move {
        let build = |change: fn(
            mtaio_jobs::JobQueueBuilder<String>,
        ) -> mtaio_jobs::JobQueueBuilder<String>| {
            let built = change(JobQueue::builder("tests")).build(&rt, MemoryStore::new());
            built.map(drop).unwrap_err().to_string()
        };
        for (message, refused) in [
            (
                "invalid `max_attempts`: 0, expected 1 or more",
                build(|builder| builder.max_attempts(0)),
            ),
            ("invalid `max_jobs`: 0, expected 1 or more", build(|builder| builder.max_jobs(0))),
            ("invalid `max_dead`: 0, expected 1 or more", build(|builder| builder.max_dead(0))),
            ("invalid `max_size`: 0, expected 1 or more", build(|builder| builder.max_size(0))),
            (
                "invalid `lease`: 0ns, expected 1 s to 1 h",
                build(|builder| builder.lease(Duration::ZERO)),
            ),
        ] {
            assert_eq!(refused, message);
        }
        let unnamed = JobQueue::<String>::builder("").build(&rt, MemoryStore::new());
        assert_eq!(
            unnamed.unwrap_err().to_string(),
            "invalid `name`: 0 bytes, expected 1 to 200 bytes"
        );
        let queue = JobQueue::<String>::builder("tests").build(&rt, MemoryStore::new()).unwrap();
        let report = queue.run(0, async |_job| Ok::<(), String>(())).await;
        assert_eq!(report.error.unwrap().to_string(), "invalid `workers`: 0, expected 1 or more");
    });
}

on_every_runtime!(seeds = 20; a_full_queue_refuses, too_many_dead_jobs_refuse_new_ones);
