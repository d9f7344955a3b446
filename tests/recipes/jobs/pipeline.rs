//! A pipeline that fetches and stores the images of a job queue.

use std::ops::Range;

use super::simulated::{
    Current, Open, Process, assert_at_least_once, call, file, mtaio_jobs, mtaio_tokio, sim,
    simulate, sleep,
};
use crate::support::{Capacity, Fault, MINUTE, SECOND, Service, tracing_subscriber};

recipe!("examples/recipes/jobs_pipeline.rs", fetch, store);

const ORIGIN: Service = Service("origin");
const STORAGE: Service = Service("storage");

async fn fetch(url: &str) -> std::io::Result<Vec<u8>> {
    let image: u8 = url.trim_end_matches(".png").parse().unwrap();
    call(ORIGIN, image.into()).await.map_err(std::io::Error::other)?;
    Ok(vec![image])
}

async fn store(image: Vec<u8>) -> std::io::Result<()> {
    call(STORAGE, image[0].into()).await.map_err(std::io::Error::other)
}

/// Pushes as the process on host `a` would.
async fn push(images: Range<u64>) -> anyhow::Result<()> {
    let queue = JobQueue::<String>::builder("images").build(&sim(), file("a", "jobs.db"))?;
    for image in images {
        queue.push(&format!("{image}.png")).await?;
    }
    Ok(())
}

#[track_caller]
fn assert_stored_once(images: Range<u64>) {
    let mut stored = STORAGE.succeeded();
    stored.sort_unstable();
    assert_eq!(stored, Vec::from_iter(images));
}

#[test]
fn all_images_are_stored_after_each_outage() {
    simulate(async || {
        let process = Process::start("a", main());
        let incidents = [(ORIGIN, Fault::Hang), (STORAGE, Fault::Fail), (STORAGE, Fault::Hang)];
        for (start, (service, fault)) in (0..).step_by(20).zip(incidents) {
            service.start_incident(fault);
            push(start..start + 20).await?;
            sleep(MINUTE).await;
            service.recover();
            sleep(10 * MINUTE).await;
            assert_stored_once(0..start + 20);
        }
        process.shut_down().await
    });
}

#[test]
fn a_backlog_does_not_time_out_in_front_of_slow_storage() {
    simulate(async || {
        STORAGE.start_incident(Fault::Delay(10 * SECOND));
        push(0..200).await?;
        let process = Process::start("a", main());
        sleep(20 * MINUTE).await;
        assert_stored_once(0..200);
        assert_eq!(ORIGIN.called().len(), 200);
        process.shut_down().await
    });
}

#[test]
fn a_shutdown_during_a_hang_leaves_the_image_for_the_next_process() {
    simulate(async || {
        STORAGE.inject(Fault::Hang, 1..=1);
        push(0..5).await?;
        for _ in 0..2 {
            let process = Process::start("a", main());
            sleep(5 * SECOND).await;
            process.shut_down().await?;
        }
        assert_stored_once(0..5);
        Ok(())
    });
}

#[test]
fn a_few_images_that_always_fail_or_hang_do_not_keep_the_others_from_being_stored() {
    simulate(async || {
        ORIGIN.poison(Fault::Fail, 0..2);
        STORAGE.poison(Fault::Hang, 2..5);
        let process = Process::start("a", main());
        for image in 0..30 {
            push(image..image + 1).await?;
            sleep(MINUTE).await;
        }

        sleep(10 * MINUTE).await;
        assert_stored_once(5..30);
        process.shut_down().await
    });
}

#[test]
fn only_an_image_that_commits_after_its_timeout_is_stored_twice() {
    simulate(async || {
        STORAGE.inject(Fault::CommitAfter(6 * MINUTE), 1..=1);
        push(0..5).await?;
        let process = Process::start("a", main());
        sleep(10 * MINUTE).await;

        let mut stored = STORAGE.succeeded();
        let late = stored.pop();
        stored.sort_unstable();
        assert_eq!(stored, [0, 1, 2, 3, 4]);
        assert_eq!(late, Some(STORAGE.called()[0]), "the page asks for an idempotent write");
        process.shut_down().await
    });
}

#[test]
fn no_image_is_retried_when_they_arrive_at_twice_the_capacity() {
    simulate(async || {
        let capacity = Capacity { concurrency: 1, latency: 10 * SECOND };
        STORAGE.set_capacity(capacity);
        let process = Process::start("a", main());

        // The backlog grows to 500 s, which is longer than the timeout.
        for image in 0..100 {
            push(image..image + 1).await?;
            sleep(capacity.interval() / 2).await;
        }

        sleep(10 * MINUTE).await;
        assert_stored_once(0..100);
        assert_eq!(ORIGIN.called().len(), 100);
        process.shut_down().await
    });
}

#[test]
fn stalls_that_are_longer_than_the_lease_lose_no_image() {
    simulate(async || {
        STORAGE.start_incident(Fault::CommitAfter(2 * SECOND));
        let process = Process::start("a", main());
        for (stalls, start) in [(1, 0), (2, 30)] {
            push(start..start + 30).await?;
            sleep(5 * SECOND).await;
            process.stall(10 * MINUTE);

            sleep(20 * MINUTE).await;
            assert_at_least_once(STORAGE, 0..start + 30, 2 * stalls);
        }
        process.shut_down().await
    });
}
