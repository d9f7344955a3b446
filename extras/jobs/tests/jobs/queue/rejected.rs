//! Invalid settings.

use mtaio::limit::Rate;
use mtaio_jobs::{Job, JobExt, MemoryStore};
use mtaio_sim::Sim;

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
            (new().wait_out_outages(secs(0)), "`max_age`: 0s, expected more than zero"),
            (
                new().wait_out_outages(secs(1)).max_attempts(1),
                "`max_attempts`: 1, expected 2 or more with `wait_out_outages`",
            ),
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
