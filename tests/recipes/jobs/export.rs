//! An export of 100 pages, with the timeout that the guide's application sets in `defaults`.

use mtaio::time::timeout;
use mtaio::{RuntimeExt, Task};
use mtaio_jobs::RunReport;

use super::simulated::{call, net, sim, simulate, sleep, store};
use crate::support::sweeps::twice;
use crate::support::{Capacity, Fault, MINUTE, SECOND, Service};

recipe!("examples/recipes/jobs_progress.rs", write_page);

const STORAGE: Service = Service("storage");

async fn write_page(_account: u64, page: u32) -> anyhow::Result<()> {
    call(STORAGE, page.into()).await
}

fn start() -> anyhow::Result<(Jobs, Task<RunReport>)> {
    let jobs = Jobs::builder(&sim(), store()).defaults(|queue| queue.timeout(MINUTE));
    let jobs = jobs.register(export).build()?;
    let workers = sim().spawn(jobs.workers(1, ()).into_future());
    Ok((jobs, workers))
}

#[test]
fn the_caller_gets_the_result_after_a_retry_or_the_permanent_error() {
    simulate(async || {
        let (jobs, _workers) = start()?;
        for fault in [Fault::Hang, Fault::Reject, Fault::Fail, Fault::Hang] {
            let page = STORAGE.called().len() + 50;
            STORAGE.inject(fault, page..=page);
            let url = export_now(&jobs, 7).await.map_err(|error| format!("{error:#}"));
            match fault {
                Fault::Reject => assert!(url.unwrap_err().contains("storage rejects the call")),
                _ => assert_eq!(url.unwrap(), "/exports/7.csv"),
            }
        }
        Ok(())
    });
}

#[test]
fn the_export_goes_on_when_its_caller_leaves() {
    simulate(async || {
        let (jobs, _workers) = start()?;
        STORAGE.start_incident(Fault::Delay(SECOND / 2));
        assert!(timeout(&sim(), SECOND, export_now(&jobs, 7)).await.is_err());
        sleep(MINUTE).await;
        assert_eq!(STORAGE.succeeded(), Vec::from_iter(1..=100));
        Ok(())
    });
}

#[test]
fn an_export_that_hangs_shows_its_progress_and_can_be_cancelled() {
    simulate(async || {
        let (jobs, _workers) = start()?;
        for _ in 0..2 {
            let page = STORAGE.called().len() + 51;
            STORAGE.inject(Fault::Hang, page..=page);
            let id = jobs.push(&Export { account: 7 }).await?.id;
            sleep(20 * SECOND).await;
            assert_eq!(progress(&jobs, &id).await?, (JobState::Running, Some(0.5)));

            jobs.queue::<Export>()?.cancel(&id).await?;
            sleep(10 * SECOND).await;
            assert_eq!(progress(&jobs, &id).await?.0, JobState::Cancelled);
        }
        Ok(())
    });
}

#[test]
fn another_instance_gets_the_result() {
    simulate(async || {
        let _running = start()?;
        let other = Jobs::builder(&sim(), store()).declare::<Export>().build()?;
        assert_eq!(export_now(&other, 7).await?, "/exports/7.csv");
        Ok(())
    });
}

#[test]
fn a_page_that_commits_after_the_timeout_is_written_twice() {
    simulate(async || {
        let (jobs, _workers) = start()?;
        STORAGE.inject(Fault::CommitAfter(2 * MINUTE), 1..=1);
        assert_eq!(export_now(&jobs, 7).await?, "/exports/7.csv");

        sleep(2 * MINUTE).await;
        let pages = Vec::from_iter((1..=100).chain([1]));
        assert_eq!(STORAGE.succeeded(), pages, "the page asks for idempotent work");
        Ok(())
    });
}

#[test]
fn callers_leave_in_an_overload_but_each_export_is_written_once() {
    simulate(async || {
        let (jobs, _workers) = start()?;
        let exports = Capacity { concurrency: 1, latency: SECOND };
        STORAGE.set_capacity(Capacity { latency: exports.latency / 100, ..exports });

        let callers = twice(exports, 5 * SECOND);
        let visits = callers.run(&sim(), async |account| export_now(&jobs, account).await).await;
        assert_eq!(visits.arrived(2 * SECOND..).left, 6);

        sleep(10 * SECOND).await;
        assert_eq!(STORAGE.succeeded(), Vec::from_iter(1..=100).repeat(10));
        timeout(&sim(), callers.leave_after, export_now(&jobs, 7)).await??;
        Ok(())
    });
}

#[test]
fn another_instance_finishes_the_export_of_a_stalled_one() {
    simulate(async || {
        STORAGE.start_incident(Fault::Delay(SECOND / 10));
        let host = net().host("stalled");
        let stalled = Jobs::builder(&host, store()).register(export).build()?;
        let _stalled = host.spawn(stalled.workers(1, ()).into_future());

        for account in 0..2 {
            let id = stalled.push(&Export { account }).await?.id;
            sleep(5 * SECOND).await;
            host.stall(5 * MINUTE);

            let (jobs, _workers) = start()?;
            timeout(&sim(), 2 * MINUTE, jobs.queue::<Export>()?.wait(&id)).await??.into_result()?;
            let pages = STORAGE.called().len();

            sleep(6 * MINUTE).await;
            assert!(STORAGE.called().len() <= pages + 1, "the old attempt should stop");
            assert_eq!(progress(&jobs, &id).await?.0, JobState::Succeeded);
        }
        Ok(())
    });
}
