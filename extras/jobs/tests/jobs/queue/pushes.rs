//! Pushes: ids, delays and payloads.

use std::assert_matches;
use std::time::Duration;

use mtaio_jobs::{JobQueue, Push, PushError};
use mtaio_runtime::Runtime;
use mtaio_test::{in_virtual_time, on_every_runtime};

use crate::support::stores::{Notes, builder, push, queues, run_calls, stores};

async fn a_job_has_what_it_was_pushed_with<R: Runtime>(rt: R) {
    for queue in queues(&rt) {
        let value = "hello".to_owned();
        let receipt = queue.push(&value).key("ada").id(7).await.unwrap();
        assert_eq!((receipt.id.as_str(), receipt.is_new), ("7", true));
        let report = run_calls(&queue, 1, 1, async |job| {
            assert_eq!((job.as_str(), job.id(), job.key()), ("hello", "7", Some("ada")));
            assert_eq!((job.attempt(), job.last_error()), (1, None));
            Ok(())
        });
        assert_eq!(report.await.succeeded, 1);
        let counts = queue.counts().await.unwrap();
        assert_eq!((counts.jobs(), counts.dead, counts.remembered), (0, 0, 1));
    }
}

async fn a_known_id_is_pushed_once<R: Runtime>(rt: R) {
    for queue in queues(&rt) {
        let push = async |id: &str| queue.push(&id.to_owned()).id(id).await.unwrap().is_new;
        assert!(push("a").await);
        assert!(!push("a").await, "the id of a waiting job should be a duplicate");
        assert!(push("b").await);
        run_calls(&queue, 1, 2, async |_| Ok(())).await;
        assert!(!push("a").await, "the id of a finished job should be a duplicate");
        assert_eq!(queue.counts().await.unwrap().jobs(), 0);
    }
}

async fn an_id_is_forgotten_in_time<R: Runtime>(rt: R) {
    for store in stores() {
        let remember = Duration::from_millis(30);
        let queue = builder("ids").remember(remember, 2).build(&rt, store).unwrap();
        let push = async |id: u32| queue.push(&String::new()).id(id).await.unwrap().is_new;
        for id in 0..4 {
            assert!(push(id).await);
        }
        run_calls(&queue, 1, 4, async |_| Ok(())).await;
        assert!(push(0).await, "at most two ids should be remembered");
        mtaio_runtime::RuntimeExt::sleep(&rt, remember * 2).await;
        assert!(push(3).await, "the deduplication window should have passed");
    }
}

async fn a_delayed_job_waits<R: Runtime>(rt: R) {
    for queue in queues(&rt) {
        let (delay, begin) = (Duration::from_millis(1_400), rt.now());
        let notes = Notes::default();
        queue.push(&"late".to_owned()).delay(delay).await.unwrap();
        queue.push(&"at".to_owned()).at(rt.wall_clock() + delay / 2).await.unwrap();
        push(&queue, &["now"]).await;
        assert_eq!(queue.counts().await.unwrap().delayed, 2);
        run_calls(&queue, 2, 3, async |job| {
            notes.add(&*job);
            Ok(())
        })
        .await;
        assert_eq!(notes.all(), ["now", "at", "late"]);
        assert!(rt.now() - begin >= delay);
    }
}

async fn bad_pushes_are_refused<R: Runtime>(rt: R) {
    for store in stores() {
        let queue = builder("tests").max_size(10).build(&rt, store).unwrap();
        let refused = async |push: Push<'_, String>| push.await.unwrap_err().to_string();
        let value = "12345678".to_owned();
        assert!(queue.push(&value).await.is_ok());
        let long = "123456789".to_owned();
        assert_eq!(refused(queue.push(&long)).await, "the job has 11 bytes, expected 10 or less");
        let empty = refused(queue.push(&value).id("")).await;
        assert_eq!(empty, "invalid `id`: 0 bytes, expected 1 to 200 bytes");
        let long = refused(queue.push(&value).key("k".repeat(201))).await;
        assert_eq!(long, "invalid `key`: 201 bytes, expected 1 to 200 bytes");
        assert_eq!(queue.counts().await.unwrap().jobs(), 1);
    }
}

async fn queues_in_a_store_are_separate<R: Runtime>(rt: R) {
    for store in stores() {
        let [one, other] =
            ["one", "other"].map(|name| builder(name).build(&rt, store.clone()).unwrap());
        assert!(one.push(&"1".to_owned()).id("same").await.unwrap().is_new);
        assert!(other.push(&"2".to_owned()).id("same").await.unwrap().is_new);
        run_calls(&other, 1, 1, async |job| {
            assert_eq!(*job, "2");
            Ok(())
        })
        .await;
        assert_eq!(one.counts().await.unwrap().waiting, 1);
    }
}

async fn values_that_json_cannot_store_are_rejected<R: Runtime>(rt: R) {
    for store in stores() {
        let queue = JobQueue::<f64>::builder("numbers").build(&rt, store).unwrap();
        assert_matches!(queue.push(&f64::NAN).await, Err(PushError::Encode(_)));
    }
}

on_every_runtime!(
    seeds = 20;
    a_job_has_what_it_was_pushed_with,
    a_known_id_is_pushed_once,
    an_id_is_forgotten_in_time,
    bad_pushes_are_refused,
    queues_in_a_store_are_separate,
    values_that_json_cannot_store_are_rejected,
);

in_virtual_time!(seeds = 20; a_delayed_job_waits);
