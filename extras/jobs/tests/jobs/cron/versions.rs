//! Instances that give one schedule different expressions, as in a deploy or a canary.

use std::sync::Mutex;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use mtaio_jobs::{Job, JobQueue, MemoryStore, Overlap};
use mtaio_runtime::RuntimeExt;
use mtaio_sim::Sim;

/// An instance's expression, and the minutes at which it starts and stops.
type Instance = (&'static str, u64, u64);

const HOURLY: &str = "0 * * * *";
const HALF_PAST: &str = "30 * * * *";

/// Returns the minutes of the runs that these instances push. A simulation begins at midnight.
fn pushed(overlap: Overlap, instances: &[Instance]) -> Vec<u64> {
    Sim::run(0, async |rt| {
        let store = MemoryStore::new();
        let queue = || JobQueue::<u64>::builder("invoices").build(&rt, store.clone()).unwrap();
        let minutes = |count: u64| Duration::from_secs(count * 60);
        let minute_of_day =
            |time: SystemTime| time.duration_since(UNIX_EPOCH).unwrap().as_secs() / 60 % (24 * 60);

        let lives = instances.iter().map(async |&(expression, start, stop)| {
            rt.sleep(minutes(start)).await;
            let schedule = queue().schedule(expression, "bill", minute_of_day);
            let _schedule = schedule.overlap(overlap).start().unwrap();
            rt.sleep(minutes(stop - start)).await;
        });

        let (queue, ran) = (queue(), Mutex::new(Vec::new()));
        let stop = mtaio::CancellationToken::new();
        let run = queue.run(1, async |job: Job<u64>| {
            ran.lock().unwrap().push(*job);
            anyhow::Ok(())
        });
        let end = async {
            futures_util::future::join_all(lives).await;
            stop.cancel();
        };
        let (report, ()) = futures_util::future::join(run.until(&stop).into_future(), end).await;
        report.into_result().unwrap();
        ran.into_inner().unwrap()
    })
}

#[test]
fn the_last_run_of_an_outgoing_instance_loses_no_run_of_the_new_expression() {
    let deploy = [(HOURLY, 1, 62), (HALF_PAST, 58, 70), (HALF_PAST, 100, 110)];
    for overlap in [Overlap::Queue, Overlap::Skip, Overlap::Replace] {
        assert_eq!(pushed(overlap, &deploy), [60, 90], "{overlap:?}");
    }
}

#[test]
fn a_run_that_both_expressions_have_loses_no_later_one() {
    // The new instance is restarting at 02:00, so the outgoing one pushes that run.
    let deploy = [(HOURLY, 61, 122), ("0 */2 * * *", 110, 119), ("0 */2 * * *", 250, 260)];
    assert_eq!(pushed(Overlap::Queue, &deploy), [120, 240]);
}

#[test]
fn a_schedule_catches_up_after_a_canary_has_gone() {
    let canary = [(HOURLY, 1, 70), (HALF_PAST, 5, 10), (HOURLY, 190, 200)];
    assert_eq!(pushed(Overlap::Queue, &canary), [60, 120, 180]);
}

#[test]
fn a_deploy_long_after_its_canary_has_missed_nothing() {
    let deploy = [(HOURLY, 1, 220), (HALF_PAST, 5, 10), (HALF_PAST, 215, 280)];
    assert_eq!(pushed(Overlap::Queue, &deploy), [60, 120, 180, 270]);
}

#[test]
fn a_rollback_has_missed_nothing() {
    let after_a_run = [(HOURLY, 1, 62), (HALF_PAST, 58, 130), (HOURLY, 125, 140)];
    assert_eq!(pushed(Overlap::Queue, &after_a_run), [60, 90]);

    let nightly = "0 23 * * *";
    let after_a_restart =
        [(HOURLY, 1, 62), (nightly, 58, 70), (nightly, 65, 130), (HOURLY, 125, 140)];
    assert_eq!(pushed(Overlap::Queue, &after_a_restart), [60]);
}

#[test]
fn a_deploy_after_its_rollback_has_missed_nothing() {
    let twice = [(HOURLY, 1, 62), (HALF_PAST, 58, 70), (HOURLY, 65, 112), (HALF_PAST, 110, 160)];
    assert_eq!(pushed(Overlap::Queue, &twice), [60, 150]);
}

#[test]
fn a_deploy_that_shares_runs_with_the_old_expression_has_missed_nothing_since_its_canary() {
    let deploy = [("0 */6 * * *", 1, 560), (HOURLY, 5, 10), (HOURLY, 550, 610)];
    assert_eq!(pushed(Overlap::Queue, &deploy), [360, 600]);
}
