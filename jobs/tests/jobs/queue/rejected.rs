//! Invalid settings, and features that a store lacks.

use mtaio::limit::Rate;
use mtaio::with_causes;
use mtaio_jobs::{Job, JobExt, JobQueue, JobState, MemoryStore, Priority};
use mtaio_sim::Sim;

use crate::contract::custom::Custom;
use crate::support::simulated::secs;
use crate::support::stores::builder;

#[test]
fn invalid_settings_and_options_name_the_field_and_the_range() {
    Sim::run(0, |sim| async move {
        let new = || builder::<u32>("tests");
        let rate = Rate::per_second(1).unwrap();
        for (builder, expected) in [
            (new().timeout(secs(0)), "`timeout`: 0s, expected more than zero"),
            (new().max_age(secs(0)), "`max_age`: 0s, expected more than zero"),
            (new().max_result_size(0), "`max_result_size`: 0, expected 1 or more"),
            (
                new().max_result_bytes(9),
                "`max_result_bytes`: 9, expected `max_result_size` or more",
            ),
            (new().max_steps(0), "`max_steps`: 0, expected 1 or more"),
            (new().max_step_bytes(0), "`max_step_bytes`: 0, expected 1 or more"),
            (new().max_running(0), "`max_running`: 0, expected 1 or more"),
            (new().max_running_per_group(0), "`max_running_per_group`: 0, expected 1 or more"),
            (new().max_jobs_per_group(0), "`max_jobs_per_group`: 0, expected 1 or more"),
            (new().max_dead_per_group(0), "`max_dead_per_group`: 0, expected 1 or more"),
            (new().burst_per_group(2), "`burst_per_group`: 2, expected 1 without `rate_per_group`"),
            (
                new().rate_per_group(rate).burst_per_group(0),
                "`burst_per_group`: 0, expected 1 to 1000000",
            ),
            (
                new().rate_per_group(Rate::per_second(2_000_000).unwrap()),
                "`rate_per_group`: 2000000/s, expected 1/d to 1000000/s",
            ),
        ] {
            let error = builder.build(&sim, MemoryStore::new()).unwrap_err();
            assert_eq!(error.to_string(), format!("invalid {expected}"));
        }
        let queue = new().build(&sim, MemoryStore::new()).unwrap();
        let push = || queue.push(&0);
        for (push, expected) in [
            (push().group(""), "`group`: 0 bytes, expected 1 to 200 bytes"),
            (push().timeout(secs(0)), "`timeout`: 0s, expected more than zero"),
            (push().replace(), "`id`: none, expected the id of the job to replace"),
            (push().header("", 1), "`header name`: 0 bytes, expected 1 to 200 bytes"),
            (
                push().header("a", "x".repeat(8_192)),
                "`headers`: 8193 bytes, expected 8192 or fewer",
            ),
            (
                (0..33).fold(push(), |push, name| push.header(name.to_string(), 1)),
                "`headers`: 33, expected 32 or fewer",
            ),
        ] {
            assert_eq!(push.await.unwrap_err().to_string(), format!("invalid {expected}"));
        }
    });
}

#[test]
fn huge_settings_and_delays_do_not_overflow() {
    Sim::run(0, |sim| async move {
        let huge = std::time::Duration::MAX;
        let builder = builder("tests").timeout(huge).max_age(huge).cancel_grace(huge);
        let builder = builder.max_priority_wait(huge).max_step_bytes(usize::MAX);
        let queue = builder.build(&sim, MemoryStore::new()).unwrap();
        for value in [0, 1] {
            queue.push(&value).id(value).timeout(huge).replace_within(huge).await.unwrap();
        }
        let run = queue.run(1, async |job: Job<u32>| match *job {
            0 => anyhow::Ok(job.sleep("nap", huge).await?),
            _ => Err(job.snooze(huge).into()),
        });
        assert_eq!(run.until_idle().await.snoozed, 2);
        assert!(queue.status("0").await.unwrap().due_in > Some(secs(99 * 365 * 86_400)));
    });
}

/// `Custom` implements only the methods of the first release.
#[test]
fn an_older_store_runs_plain_jobs_and_rejects_every_new_feature() {
    const CONTROL: &str = "the job store doesn't support job status and control";
    const GROUPS: &str = "the job store doesn't support groups, priorities and caps";
    const STEPS: &str = "the job store doesn't support durable steps";
    Sim::run(0, |sim| async move {
        let store = Custom::new(MemoryStore::new(), |_| {});
        let new = || builder::<u32>("tests");
        for (builder, field) in [
            (new().snooze_when_rejected(), "snooze_when_rejected"),
            (new().max_result_size(1), "max_result_size"),
            (new().max_running(1), "max_running"),
            (new().max_dead_per_group(1), "max_dead_per_group"),
            (new().rate_per_group(Rate::per_second(1).unwrap()), "rate_per_group"),
            (new().max_steps(1), "max_steps"),
        ] {
            let error = builder.build(&sim, store.clone()).unwrap_err();
            assert!(error.field() == field && error.allowed().starts_with("a store that supports"));
        }
        let builder = new().max_attempts(1).lease(secs(1)).timeout(secs(9));
        let queue: JobQueue<u32> = builder.build(&sim, store).unwrap();
        for (error, expected) in [
            (with_causes(&queue.push(&0).group("a").await.unwrap_err()), GROUPS),
            (with_causes(&queue.push(&0).priority(Priority::Low).await.unwrap_err()), GROUPS),
            (with_causes(&queue.push(&0).header("a", 1).await.unwrap_err()), CONTROL),
            (with_causes(&queue.push(&0).timeout(secs(1)).await.unwrap_err()), CONTROL),
            (with_causes(&queue.push(&0).id(1).replace().await.unwrap_err()), CONTROL),
            (with_causes(&queue.status("a").await.unwrap_err()), CONTROL),
            (with_causes(&queue.wait("a").await.unwrap_err()), CONTROL),
            (with_causes(&queue.cancel("a").await.unwrap_err()), CONTROL),
            (with_causes(&queue.pause().await.unwrap_err()), CONTROL),
            (with_causes(&queue.list(JobState::Dead).await.unwrap_err()), CONTROL),
            (with_causes(&queue.group("a").pause().await.unwrap_err()), GROUPS),
        ] {
            assert!(error.ends_with(expected), "{error}");
        }
        queue.push_all([0, 1, 2, 3, 4].iter().map(|value| queue.push(value))).await.unwrap();
        let run = queue.run(1, async |job: Job<u32>| {
            match *job {
                0 => mtaio::time::sleep(&sim, secs(5)).await?,
                1 => job.set_result(&1)?,
                2 => anyhow::bail!(job.snooze(secs(1))),
                3 => job.step("a", async |_| Err::<(), _>("it ran")).await?,
                _ => job.checkpoint(&1).await?,
            }
            Ok(())
        });
        assert_eq!(run.until_empty().await.succeeded, 1);
        let errors: Vec<_> =
            queue.dead(0, 9).await.unwrap().into_iter().map(|job| job.error).collect();
        assert_eq!(errors, [CONTROL, &format!("can't snooze: {CONTROL}"), STEPS, STEPS]);
    });
}
