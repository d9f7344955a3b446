//! Jobs with the same key.

use std::time::Duration;

use mtaio_runtime::{Runtime, RuntimeExt};
use mtaio_test::{Census, on_every_runtime};

use crate::support::stores::{Notes, queues, run_calls};

async fn a_key_runs_one_job_at_a_time_in_order<R: Runtime>(rt: R) {
    for queue in queues(&rt) {
        for number in 0..6 {
            queue.push(&number.to_string()).key(number % 2).await.unwrap();
        }
        let (notes, census) =
            ([Notes::default(), Notes::default()], [Census::default(), Census::default()]);
        let report = run_calls(&queue, 4, 8, async |job| {
            let key: usize = job.key().unwrap().parse().unwrap();
            let _alive = census[key].enter();
            rt.sleep(Duration::from_millis(2)).await;
            // The retry keeps the key.
            if *job == "2" && job.attempt() < 3 {
                return Err("again".to_owned());
            }
            notes[key].add(&*job);
            Ok(())
        });
        let report = report.await;
        assert_eq!((report.succeeded, report.failed), (6, 2));
        assert_eq!(
            (notes[0].all(), notes[1].all()),
            (vec!["0".into(), "2".into(), "4".into()], vec!["1".into(), "3".into(), "5".into()])
        );
        assert_eq!((census[0].most(), census[1].most()), (1, 1));
    }
}

/// This holds even with one worker.
async fn a_busy_key_delays_no_other<R: Runtime>(rt: R) {
    for queue in queues(&rt) {
        for number in 0..10 {
            queue.push(&number.to_string()).key("busy").await.unwrap();
        }
        for key in ["ada", "bob"] {
            queue.push(&key.to_owned()).key(key).await.unwrap();
        }
        let notes = Notes::default();
        run_calls(&queue, 1, 12, async |job| {
            notes.add(&*job);
            Ok(())
        })
        .await;
        assert_eq!(notes.all()[..5], ["0", "ada", "bob", "1", "2"]);
    }
}

async fn a_dead_job_releases_its_key<R: Runtime>(rt: R) {
    for queue in queues(&rt) {
        for value in ["bad", "good"] {
            queue.push(&value.to_owned()).key("ada").id(value).await.unwrap();
        }
        let notes = Notes::default();
        let report = run_calls(&queue, 1, 21, async |job| {
            notes.add(&*job);
            if *job == "bad" { Err("never".to_owned()) } else { Ok(()) }
        });
        let report = report.await;
        assert_eq!((report.failed, report.given_up, report.succeeded), (19, 1, 1));
        assert_eq!(notes.all().last().unwrap(), "good");
        // A requeued job goes to the back of its per-key queue.
        queue.push(&"next".to_owned()).key("ada").await.unwrap();
        assert!(queue.retry("bad").await.unwrap());
        let notes = Notes::default();
        run_calls(&queue, 2, 2, async |job| {
            notes.add(format!("{} {}", *job, job.attempt()));
            Ok(())
        })
        .await;
        assert_eq!(notes.all(), ["next 1", "bad 1"]);
    }
}

on_every_runtime!(seeds = 20;
    a_key_runs_one_job_at_a_time_in_order,
    a_busy_key_delays_no_other,
    a_dead_job_releases_its_key,
);
