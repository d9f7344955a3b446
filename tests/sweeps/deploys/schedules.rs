//! The rows about schedules. A "day" has six minutes here, and must have exactly one run.

use std::rc::Rc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use mtaio::Runtime;
use mtaio_jobs::{Job, Overlap};

use super::app::{App, Attempt, Format, Value};
use super::fleet::{Fleet, Process, Release, SECOND, STAGES, Sweep, service};
use super::journal::{Fault, Outcome};
use crate::support::MINUTE;

const DAY: u64 = 360;

const AT_MINUTE_1: &str = "1/6 * * * *";
const AT_MINUTE_3: &str = "3/6 * * * *";
/// This time zone is 5:45 h ahead of UTC.
const AT_MINUTE_4: &str = "CRON_TZ=Asia/Kathmandu 1/6 * * * *";

#[derive(Clone, Copy)]
struct Nightly {
    name: &'static str,
    expression: &'static str,
    skip_after: Option<Duration>,
}

const OLD: Nightly = Nightly { name: "nightly", expression: AT_MINUTE_1, skip_after: None };

impl Nightly {
    fn release(self) -> Release {
        Rc::new(move |process| {
            let app = App { handler: report, ..App::new() };
            let queue = app.start_workers(process, "reports", &Format::with_field())?;

            let schedule = queue.schedule(self.expression, self.name, |due| Some(day_of(due)));
            let mut schedule = schedule.overlap(Overlap::Queue).until(&process.stop);
            if let Some(late) = self.skip_after {
                schedule = schedule.skip_after(late);
            }
            let schedule = schedule.start()?;
            process.spawn(Box::pin(async { Ok(schedule.await?) }));
            Ok(service(async |_| Ok(())))
        })
    }
}

fn report(job: Job<Value>, process: Process) -> Attempt {
    Box::pin(async move {
        process.perform(job.unwrap(), "report").await;
        Ok(())
    })
}

fn day_of(time: SystemTime) -> u64 {
    time.duration_since(UNIX_EPOCH).unwrap().as_secs() / DAY
}

async fn wait_until(fleet: &mut Fleet, day: u64, time: Duration) -> anyhow::Result<()> {
    let end = UNIX_EPOCH + Duration::from_secs(day * DAY) + time;
    fleet.idle(end.duration_since(fleet.sim.wall_clock())?).await
}

/// Goes through one stage a day, at this time.
fn deploy_at(time: Duration, old: Nightly, new: Nightly) -> Outcome {
    Sweep::in_memory().run(async |fleet| {
        let mut day = day_of(fleet.sim.wall_clock()) + 1;
        wait_until(fleet, day, Duration::ZERO).await?;
        fleet.start(&old.release()).await?;

        for stage in STAGES {
            fleet.journal.expect(day, "report");
            wait_until(fleet, day, time).await?;
            fleet.go_through(stage, &old.release(), &new.release()).await?;
            fleet.journal.crash_after(0); // There are too few runs for the harness's own crashes.
            day += 1;
        }
        fleet.journal.expect(day, "report");
        wait_until(fleet, day, 5 * MINUTE).await
    })
}

#[test]
fn a_new_time_must_not_be_deployed_between_the_old_and_the_new_time() {
    for expression in [AT_MINUTE_3, AT_MINUTE_4] {
        let later = Nightly { expression, ..OLD };
        deploy_at(5 * MINUTE, OLD, later).assert_safe();

        let in_between = deploy_at(2 * MINUTE, OLD, later);
        in_between.assert_has(Fault::Repeated, "report");
        in_between.assert_has(Fault::Lost, "report");
    }
}

#[test]
fn a_canary_with_a_new_time_adds_a_run() {
    let later = Nightly { expression: AT_MINUTE_3, ..OLD };
    let outcome = Sweep::in_memory().run(async |fleet| {
        let day = day_of(fleet.sim.wall_clock()) + 1;
        wait_until(fleet, day, Duration::ZERO).await?;
        fleet.journal.expect(day, "report");

        fleet.start(&OLD.release()).await?;
        fleet.replace(0, &later.release()).await?;
        wait_until(fleet, day, 5 * MINUTE).await
    });
    outcome.assert_has(Fault::Repeated, "report");
}

#[test]
fn a_renamed_schedule_needs_skip_after_in_both_releases() {
    let skipping = Nightly { skip_after: Some(MINUTE), ..OLD };
    let renamed = Nightly { name: "daily", ..skipping };
    deploy_at(3 * MINUTE, skipping, renamed).assert_safe();

    // A run is due during the deploy.
    deploy_at(57 * SECOND, skipping, renamed).assert_has(Fault::Repeated, "report");
    // The old name returns in the rollback, and the new name after its canary.
    deploy_at(3 * MINUTE, OLD, renamed).assert_has(Fault::Repeated, "report");
    let eager = Nightly { skip_after: None, ..renamed };
    deploy_at(3 * MINUTE, skipping, eager).assert_has(Fault::Repeated, "report");
}
