//! Inspecting and controlling jobs.

use std::assert_matches;
use std::collections::BTreeSet;
use std::future::pending;
use std::sync::atomic::{AtomicUsize, Ordering};

use anyhow::bail;
use mtaio::time::Deadline;
use mtaio::with_causes;
use mtaio_jobs::testing::pushed;
use mtaio_jobs::{GiveUp, JobError, JobExt, JobQueue, JobState, PushError, WaitError};
use mtaio_runtime::{Runtime, RuntimeExt};
use mtaio_test::ms;

use crate::support::simulated::{on_each_store, on_spy, secs, start, state};
use crate::support::stores::{Notes, builder};

#[test]
fn the_status_follows_a_job_to_its_result() {
    on_each_store(async |sim, store| {
        let queue = builder("tests").build(&sim, store)?;
        assert_eq!(state(&queue, "a").await, JobState::Unknown);
        assert_eq!(state(&queue, "").await, JobState::Unknown);
        queue
            .push(&1)
            .id("a")
            .key("k")
            .delay(secs(1))
            .timeout(secs(9))
            .header("trace", "t\0é")
            .await?;
        let status = queue.status("a").await?;
        assert_eq!((status.state, status.timeout), (JobState::Delayed, Some(secs(9))));
        assert_eq!((&*status.headers["trace"], status.key.as_deref()), ("t\0é", Some("k")));
        let _workers = start(&sim, &queue, 1, async |job, sim| {
            anyhow::ensure!(job.attempt() > 1, "once");
            job.set_progress(0.4);
            job.set_progress(f64::NAN);
            sim.sleep(secs(2)).await;
            job.set_progress(7.0);
            sim.sleep(secs(2)).await;
            Ok(job.set_result(job.header("trace").unwrap())?)
        });
        sim.sleep(ms(2_050)).await;
        let status = queue.status("a").await?;
        assert_eq!((status.state, status.attempts), (JobState::Running, 2));
        assert_eq!((status.progress, status.last_error.as_deref()), (Some(0.4), Some("once")));
        assert!((secs(1)..ms(1_050)).contains(&queue.stats().longest_running));
        sim.sleep(secs(2)).await;
        assert_eq!(queue.status("a").await?.progress, Some(1.0));
        assert_eq!(queue.result::<String>("a").await?, None);

        queue.wait("a").await?.into_result()?;
        assert_eq!(queue.result::<String>("a").await?.as_deref(), Some("t\0é"));
        assert_matches!(queue.result::<u32>("a").await, Err(JobError::Decode { .. }));
        let unknown = queue.result::<String>("b").await;
        assert_matches!(unknown, Err(JobError::NotSucceeded { state: JobState::Unknown, .. }));
        assert_eq!(queue.stats().longest_running, secs(0));
        Ok(())
    });
}

#[test]
fn results_are_limited() {
    on_each_store(async |sim, store| {
        let builder = builder("tests").max_attempts(1).max_result_size(100).max_result_bytes(150);
        let queue = builder.build(&sim, store)?;
        let _workers =
            start(&sim, &queue, 1, async |job, _| Ok(job.set_result(&"x".repeat(*job as usize))?));
        for (id, size) in [("old", 98), ("new", 98), ("large", 99)] {
            queue.push(&size).id(id).await?;
            drop(queue.wait(id).await?);
        }
        assert_matches!(queue.result::<String>("old").await, Err(JobError::ResultEvicted));
        assert_eq!(queue.result::<String>("new").await?.unwrap().len(), 98);
        let error = "can't store the result: it takes at least 101 bytes, expected 100 or fewer";
        assert_eq!(queue.status("large").await?.last_error.as_deref(), Some(error));
        Ok(())
    });
}

#[test]
fn a_wait_ends_in_every_final_state_and_at_the_deadline() {
    on_each_store(async |sim, store| {
        let queue = builder("tests").build(&sim, store)?;
        queue.push(&0).id("dead").await?;
        queue.push(&0).id("later").delay(secs(999)).await?;
        let _workers = start(&sim, &queue, 1, async |_, _| bail!(GiveUp::new("no")));
        let error = queue.wait("dead").await?.into_result().unwrap_err().to_string();
        assert_eq!(
            error,
            "the job \"dead\" has not succeeded: its state is Dead; its last error: no"
        );
        assert_eq!(queue.wait("nobody").await?.state, JobState::Unknown);
        let waited = Deadline::after(&sim, secs(3)).run(&sim, queue.wait("later")).await?;
        assert_matches!(waited, Err(WaitError::Elapsed(_)));
        assert!(queue.cancel("later").await? && !queue.cancel("later").await?);
        assert_eq!(queue.wait("later").await?.state, JobState::Cancelled);
        Ok(())
    });
}

#[test]
fn a_wait_outlasts_a_short_outage_but_not_a_long_one() {
    on_spy(async |sim, spy| {
        let queue = builder("tests").build(&sim, spy.clone())?;
        queue.push(&0).id("a").await?;
        let (other, began) = (queue.clone(), sim.now());
        let waiter = sim.spawn(async move { other.wait("a").await });
        for is_down in [true, false, true] {
            spy.calls().is_down = is_down;
            sim.sleep(secs(20)).await;
            assert!(!waiter.is_finished());
        }
        assert_matches!(waiter.await?, Err(WaitError::Store(_)));
        assert!(sim.now() - began < secs(71));
        Ok(())
    });
}

#[test]
fn a_running_job_is_notified_of_its_cancellation_and_then_dropped() {
    on_each_store(async |sim, store| {
        let queue = builder("tests").cancel_grace(secs(3)).build(&sim, store)?;
        let ids = ["stops", "succeeds", "ignores"];
        for (value, id) in (0..).zip(ids) {
            queue.push(&value).id(id).key(id).await?;
        }
        queue.push(&3).id("next").key("ignores").await?;
        let _workers = start(&sim, &queue, 4, async |job, _| {
            if *job < 3 {
                job.cancelled().await;
                assert!(job.is_cancelled());
            }
            match *job {
                0 => bail!(GiveUp::new("cancelled")),
                2 => pending().await,
                _ => Ok(()),
            }
        });
        sim.sleep(ms(10 + sim.entropy() % 2_000)).await;
        for id in ids {
            assert!(queue.cancel(id).await?);
        }
        sim.sleep(ms(1_010)).await;
        assert_eq!(state(&queue, "stops").await, JobState::Cancelled);
        assert_eq!(state(&queue, "succeeds").await, JobState::Succeeded);
        assert!(queue.status("ignores").await?.is_cancelling);
        assert_eq!(state(&queue, "next").await, JobState::Waiting);
        sim.sleep(secs(3)).await;
        assert_eq!(state(&queue, "ignores").await, JobState::Cancelled);
        assert_eq!(state(&queue, "next").await, JobState::Succeeded);
        let stats = queue.stats();
        assert_eq!((stats.cancelled, stats.failed, stats.given_up, stats.given_back), (3, 0, 0, 0));
        Ok(())
    });
}

#[test]
fn short_jobs_cost_no_update_and_long_ones_mostly_read() {
    on_spy(async |sim, spy| {
        let queue = builder("tests").build(&sim, spy.clone())?;
        queue.push_all([200; 100].iter().map(|millis| queue.push(millis))).await?;
        let _workers = start(&sim, &queue, 2, async |job, sim| {
            sim.sleep(ms((*job).into())).await;
            Ok(())
        });
        sim.sleep(secs(60)).await;
        assert_eq!((queue.stats().succeeded, spy.calls().updates.len()), (100, 0));
        queue.push(&12_000).await?;
        sim.sleep(secs(60)).await;
        let calls = &spy.calls().updates;
        let renewals = calls.iter().filter(|call| call[0].renews).count();
        assert!(renewals == 2 && (12..=18).contains(&calls.len()), "{calls:?}");
        Ok(())
    });
}

#[test]
fn a_pause_holds_for_other_instances_and_lets_running_jobs_finish() {
    on_each_store(async |sim, store| {
        let queue = builder("tests").build(&sim, store.clone())?;
        let other: JobQueue<u32> = builder("tests").build(&sim, store)?;
        let _workers = start(&sim, &queue, 2, async |_, sim| {
            sim.sleep(secs(1)).await;
            Ok(())
        });
        other.push(&0).id("before").await?;
        sim.sleep(ms(100)).await;
        assert!(other.pause().await? && !other.pause().await?);
        other.push(&0).id("during").await?;
        sim.sleep(secs(30)).await;
        assert_eq!(state(&queue, "before").await, JobState::Succeeded);
        assert_eq!(state(&queue, "during").await, JobState::Waiting);
        assert!(queue.stats().counts.is_paused);
        assert!(other.resume().await?);
        sim.sleep(ms(1_100)).await;
        assert_eq!(state(&queue, "during").await, JobState::Succeeded);
        Ok(())
    });
}

#[test]
fn replacing_debounces_up_to_a_cap() {
    on_each_store(async |sim, store| {
        let (queue, notes) = (builder("tests").build(&sim, store)?, Notes::default());
        let ran = notes.clone();
        let _workers = start(&sim, &queue, 2, async move |job, _| {
            ran.add(format!("{} {}", job.id(), *job));
            Ok(())
        });
        for version in 0..6 {
            queue.push(&version).id("free").delay(secs(3)).replace().await?;
            queue.push(&version).id("capped").delay(secs(3)).replace_within(ms(3_500)).await?;
            sim.sleep(secs(1)).await;
        }
        sim.sleep(secs(9)).await;
        assert_eq!(notes.all(), ["capped 3", "capped 5", "free 5"]);
        Ok(())
    });
}

#[test]
fn lists_are_paged_by_state_and_group() {
    on_each_store(async |sim, store| {
        let queue = builder("tests").build(&sim, store)?;
        let values: Vec<u32> = (0..25).collect();
        let push = |value| queue.push(value).id(value).group(value % 2).key(value % 5);
        queue.push_all(values.iter().map(push)).await?;
        queue.push(&99).id("later").group(0).delay(secs(9)).await?;
        let (mut ids, mut after, mut sizes) = (BTreeSet::new(), None, Vec::new());
        for _ in 0..3 {
            let page = queue.list(JobState::Waiting).limit(10).after(after).await?;
            sizes.push(page.jobs.len());
            ids.extend(page.jobs.into_iter().map(|job| job.id));
            after = page.next;
        }
        assert_eq!((sizes, ids.len(), after), (vec![10, 10, 5], 25, None));
        assert_eq!(queue.list(JobState::Delayed).group(0).await?.jobs[0].id, "later");
        assert_eq!(queue.group(0).list().await?.jobs.len(), 14);
        let error = queue.list(JobState::Dead).limit(0).await.unwrap_err().to_string();
        assert!(error.ends_with("invalid `limit`: 0, expected 1 to 1000"), "{error}");
        Ok(())
    });
}

#[test]
fn push_all_is_lazy_ordered_and_reports_what_it_stored() {
    on_spy(async |sim, spy| {
        let queue = builder("tests").max_jobs(1_100).build(&sim, spy.clone())?;
        queue.push(&5).id(5).await?;
        let (values, pulled) = ((0..5_000).collect::<Vec<u32>>(), AtomicUsize::new(0));
        let pushes = values.iter().map(|value| {
            pulled.fetch_add(1, Ordering::Relaxed);
            queue.push(value).id(value)
        });
        let error = queue.push_all(pushes).await.unwrap_err();
        assert_eq!((error.confirmed.new, error.confirmed.duplicates), (1_099, 1));
        assert!(error.source.is_full() && error.in_doubt.is_empty());
        assert_eq!((pulled.into_inner(), &spy.calls().chunks), (2_000, &vec![1_000, 1_000]));
        assert_eq!(state(&queue, "1099").await, JobState::Waiting);
        assert_eq!(state(&queue, "1100").await, JobState::Unknown);

        let large: JobQueue<String> = builder("large").build(&sim, spy.clone())?;
        let text = "x".repeat(250_000);
        let ids = ["a", "b", "c", "d", "e", "f", "", "g"];
        let error = large.push_all(ids.map(|id| large.push(&text).id(id))).await.unwrap_err();
        assert_matches!(error.source, PushError::Invalid(_));
        assert_eq!((error.confirmed.new, &spy.calls().chunks[2..]), (6, &[5, 1][..]));

        let other = builder("other").build(&sim, spy.clone())?;
        let error = with_causes(&queue.push_all([other.push(&0)]).await.unwrap_err());
        assert!(error.contains("invalid `queue`"), "{error}");
        spy.calls().is_down = true;
        let error = other.push_all([1, 2].map(|id| other.push(&0).id(id))).await.unwrap_err();
        assert_eq!((error.confirmed.total(), error.in_doubt), (0, vec!["1".into(), "2".into()]));
        Ok(())
    });
}

#[test]
fn a_test_can_ask_what_was_pushed_and_run_it() {
    on_each_store(async |sim, store| {
        let queue = builder("tests").build(&sim, store)?;
        for (value, delay) in [(1, 60), (2, 0), (3, 0)] {
            queue.push(&value).delay(secs(delay)).header("n", value).await?;
            sim.sleep(ms(2)).await;
        }
        let jobs = pushed(&queue).await?;
        assert_eq!(jobs.iter().map(|job| job.value).collect::<Vec<u32>>(), [1, 2, 3]);
        assert_eq!(jobs[2].status.headers["n"], "3");

        let (work, began) = (async |_| anyhow::Ok(()), sim.now());
        assert_eq!(queue.run(1, work).until_idle().await.into_result()?.succeeded, 2);
        assert!(sim.now() - began < secs(1));
        assert_eq!(queue.run(1, work).until_empty().await.into_result()?.succeeded, 1);
        assert_eq!(queue.run(1, work).until_empty().await.into_result()?.succeeded, 0);
        assert!(pushed(&queue).await?.is_empty());
        Ok(())
    });
}
