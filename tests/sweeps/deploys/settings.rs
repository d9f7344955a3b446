//! The rows about a queue's settings, which one instance applies to the jobs of all.

use anyhow::{anyhow, ensure};
use mtaio::GiveUp;
use mtaio::limit::Rate;
use mtaio_jobs::{Job, JobExt};

use super::app::{App, Attempt, Builder, Reply, Request, Value, refund, refund_of};
use super::fleet::{Fleet, Process, SECOND, Stage, Sweep};
use super::jobs::{deploy, push_with_redelivery};
use super::journal::{Fault, Outcome};
use crate::support::MINUTE;

type Settings = fn(Builder) -> Builder;

async fn try_canary(fleet: &mut Fleet, old: &App, settings: Settings) -> anyhow::Result<()> {
    let canary = old.with(settings).release();
    fleet.go_through(Stage::Canary, &old.release(), &canary).await.map(drop)
}

fn canary(old: &App, settings: Settings) -> Outcome {
    Sweep::in_memory().run(async |fleet| {
        fleet.start(&old.release()).await?;
        try_canary(fleet, old, settings).await?;
        fleet.serve(6).await
    })
}

#[test]
fn one_canary_with_a_retention_deletes_the_dead_jobs_of_all() {
    let give_up: fn(_, _) -> Attempt =
        |_, _| Box::pin(async { Err(GiveUp::new(anyhow!("the bank is down")).into()) });
    let old = App { handler: give_up, ..App::new() };

    let cases: [(Settings, usize); 3] = [
        (|queue| queue, 8),
        (|queue| queue.remove_dead_after(10 * SECOND), 0),
        (|queue| queue.remove_dead_above(0), 0),
    ];
    for (settings, expected) in cases {
        Sweep::in_memory().run(async |fleet| {
            fleet.start(&old.release()).await?;
            fleet.idle(MINUTE).await?;
            fleet.replace(0, &old.with(settings).release()).await?;
            fleet.idle(10 * SECOND).await?;
            fleet.replace(0, &old.release()).await?;

            let kept = fleet.queue()?.dead(0, 100).await?.len();
            ensure!(kept == expected, "{kept} dead jobs are left, expected {expected}");
            Ok(())
        });
    }
}

#[test]
fn one_canary_with_a_lower_limit_kills_jobs_that_a_retry_brings_back() {
    fn succeed_at_the_third_attempt(job: Job<Value>, process: Process) -> Attempt {
        Box::pin(async move {
            ensure!(job.attempt() >= 3, "the bank is busy");
            refund(job, process).await
        })
    }
    let old = App { handler: succeed_at_the_third_attempt, ..App::new() };
    deploy(&[&old, &old]).assert_safe();

    let limits: [Settings; 3] = [
        |queue| queue.max_attempts(2),
        |queue| queue.max_age(2 * SECOND),
        |queue| queue.expire_after(SECOND),
    ];
    for settings in limits {
        canary(&old, settings).assert_has(Fault::Lost, "refund");

        let retried = Sweep::in_memory().run(async |fleet| {
            fleet.start(&old.release()).await?;
            try_canary(fleet, &old, settings).await?;
            fleet.queue()?.retry_all().await?;
            Ok(())
        });
        assert!(retried.findings.iter().all(|finding| finding.effect.starts_with("dead")));
    }
}

#[test]
fn expire_after_must_start_above_the_longest_delay_if_jobs_are_retried() {
    fn succeed_at_the_second_attempt(job: Job<Value>, process: Process) -> Attempt {
        Box::pin(async move {
            ensure!(job.attempt() >= 2, "the bank is busy");
            refund(job, process).await
        })
    }
    let old = App::new();
    let generous = old.with(|queue| queue.expire_after(MINUTE));
    let strict = old.with(|queue| queue.expire_after(4 * SECOND));

    deploy(&[&old, &generous, &strict]).assert_safe();

    // Only a job's first attempt counts from when it became ready.
    let old = App { handler: succeed_at_the_second_attempt, ..App::new() };
    let strict = old.with(|queue| queue.expire_after(4 * SECOND));
    deploy(&[&old, &strict]).assert_has(Fault::Unexpected, "dead: the job has expired");
}

/// Each request pushes an event again that is five requests old, and reads that event's result.
fn deduplicating() -> App {
    fn push_and_read(request: Request<'_>) -> Reply<'_> {
        Box::pin(async move {
            push_with_redelivery("", request).await?;

            let Request { number, queue, process, .. } = request;
            if queue.status(&number.saturating_sub(5).to_string()).await?.is_result_evicted {
                process.perform(number, "evicted result").await;
            }
            Ok(())
        })
    }
    fn refund_with_result(job: Job<Value>, process: Process) -> Attempt {
        job.set_result("12345678").unwrap(); // 10 bytes of JSON.
        refund(job, process)
    }
    App { endpoint: push_and_read, handler: refund_with_result, ..App::new() }
}

fn with_results(queue: Builder, results: u64) -> Builder {
    queue.max_result_size(10).max_result_bytes(10 * results)
}

#[test]
fn one_canary_with_lower_limits_forgets_the_ids_and_results_of_all() {
    let old = deduplicating();

    canary(&old, |queue| queue.remember(60 * MINUTE, 1)).assert_has(Fault::Repeated, "refund");
    canary(&old, |queue| with_results(queue, 1)).assert_has(Fault::Unexpected, "evicted result");
}

/// The old window is 60 s, and holds about 60 jobs. The new one holds about 15.
#[test]
fn a_full_queue_needs_higher_limits_before_a_shorter_window() {
    let app = deduplicating();
    let deploy_to_a_full_queue = |settings: &[Settings]| {
        Sweep::in_memory().run(async |fleet| {
            fleet.start(&app.with(settings[0]).release()).await?;
            fleet.serve(20).await?;
            for settings in &settings[1..] {
                fleet.roll_out(&app.with(*settings).release()).await?;
            }
            Ok(())
        })
    };

    let old: Settings = |queue| with_results(queue, 20).remember(MINUTE, 20);
    let raised: Settings = |queue| with_results(queue, 90).remember(MINUTE, 90);
    let shortened: Settings = |queue| with_results(queue, 90).remember(15 * SECOND, 90);
    deploy_to_a_full_queue(&[old, raised, shortened]).assert_safe();

    // Raising the limits in the same deploy is too late, since old instances apply theirs.
    deploy_to_a_full_queue(&[old, shortened]).assert_has(Fault::Repeated, "refund");

    let old: Settings = |queue| with_results(queue, 20).remember(MINUTE, 90);
    deploy_to_a_full_queue(&[old, shortened]).assert_has(Fault::Unexpected, "evicted result");
}

#[test]
fn a_group_waits_for_its_former_rate_unless_it_is_resumed() {
    fn push(Request { number, queue, process, .. }: Request<'_>) -> Reply<'_> {
        Box::pin(async move {
            process.expect(number, &refund_of(None));
            queue.push(&None).id(number).group("acme").await?;
            Ok(())
        })
    }
    let app = App { endpoint: push, ..App::new() };
    let slow = app.with(|queue| queue.rate_per_group(Rate::per_day(24).unwrap()));
    let fast = app.with(|queue| queue.rate_per_group(Rate::per_second(10).unwrap()));
    let raise_rate = |resumes: bool| {
        Sweep::in_memory().run(async |fleet| {
            fleet.deploy(&[slow.release(), fast.release()]).await?;
            if resumes {
                fleet.queue()?.group("acme").resume().await?;
            }
            Ok(())
        })
    };

    raise_rate(true).assert_safe();
    raise_rate(false).assert_has(Fault::Lost, "refund");
}
