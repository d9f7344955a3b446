//! The crash test for users' jobs finds planted bugs, and passes correct jobs.

use futures_util::future::try_join;
use mtaio_jobs::testing::{CrashFailure, CrashTest, Effects, Problem};
use mtaio_jobs::{Job, JobExt, JobQueue};
use mtaio_runtime::Runtime;

use crate::support::simulated::secs;

#[derive(Clone, Copy, PartialEq)]
enum Bug {
    None,
    NoKey,
    RandomKey,
    OutsideStep,
    EarlyCheckpoint,
    Hangs,
}

async fn order(job: Job<u32>, effects: Effects, bug: Bug) -> anyhow::Result<()> {
    let effects = &effects;
    let step = |name| {
        job.step(name, async move |step| {
            match bug {
                Bug::NoKey if name == "charge" => effects.record(name).await,
                Bug::RandomKey if name == "reserve" => {
                    effects.record_with_key(name, effects.rt().entropy().to_string()).await;
                }
                _ => effects.record_with_key(name, step.idempotency_key()).await,
            }
            anyhow::Ok(())
        })
    };
    try_join(step("charge"), step("reserve")).await?;
    match bug {
        Bug::OutsideStep => effects.record("audit").await,
        Bug::Hangs => return Err(job.snooze(secs(1)).into()),
        _ => {}
    }
    job.sleep("cooling-off", secs(14 * 86_400)).await?;
    if job.cursor::<bool>()?.is_none() {
        if bug == Bug::EarlyCheckpoint {
            job.checkpoint(&true).await?;
        }
        effects.record_with_key("export", "page 1").await;
        job.checkpoint(&true).await?;
    }
    Ok(())
}

fn new() -> CrashTest<u32> {
    CrashTest::new(JobQueue::builder("orders"), 7).seeds(0..1)
}

fn check(test: CrashTest<u32>, bug: Bug) -> Result<u64, CrashFailure> {
    test.try_check(move |job, effects| order(job, effects, bug))
}

#[test]
fn a_correct_job_passes() {
    assert!(check(new().seeds(0..3).expect(["charge"]), Bug::None).unwrap() > 60);
}

#[test]
fn planted_bugs_are_found_and_can_be_replayed() {
    for (bug, problem) in [
        (Bug::NoKey, Problem::Repeated("charge".into())),
        (Bug::RandomKey, Problem::Repeated("reserve".into())),
        (Bug::EarlyCheckpoint, Problem::Missing("export".into())),
    ] {
        let failure = check(new(), bug).unwrap_err();
        let [finding] = &failure.findings[..] else { panic!("{failure}") };
        let point = finding.crash_point.unwrap();
        assert_eq!(finding.problem, problem);
        assert!(failure.to_string().ends_with(&format!("`.replay(0, {point})`")), "{failure}");
        let again = check(new().replay(0, point), bug).unwrap_err();
        assert_eq!(again.findings[0].timeline, finding.timeline);
        assert_eq!(check(new().replay(0, point - 1), bug).unwrap(), 1);
    }
}

#[test]
fn bugs_that_need_no_crash_are_found() {
    for (test, bug, expected) in [
        (new().replay(0, 0), Bug::OutsideStep, "\"audit\" happened more than once"),
        (new().replay(0, 0).expect(["mail"]), Bug::None, "\"mail\" never happened"),
        (new(), Bug::Hangs, "the job did not succeed: it was still delayed"),
    ] {
        let finding = check(test, bug).unwrap_err().findings.remove(0);
        assert!(
            finding.crash_point.is_none() && finding.to_string().starts_with(expected),
            "{finding}"
        );
    }
}

/// A task that is merely dropped would release its job, which costs no attempt.
#[test]
fn a_crash_releases_nothing() {
    let test = CrashTest::new(JobQueue::builder("orders").max_attempts(1), 7).seeds(0..1);
    let failure = check(test, Bug::None).unwrap_err().to_string();
    assert!(failure.contains("it is dead: no attempt is left"), "{failure}");
}
