// A test that lets either of two releases push, start and finish a job. Keep a copy of the previous
// release's job type and handler beside it. It needs mtaio-jobs, mtaio-sim and serde.
//
// If the new release renames the step, the test fails with `paid [None, None], expected [None]`. It
// also fails if the new release sets `cents`, because the old one leaves that job unfinished.
//
// The test misses a renamed step that comes after the last sleep, or in a job that never sleeps. A
// retry under the other release would still run such a step twice, so compare the names and types
// of those steps yourself.
//
// Adjust the rounds' times to your job, and add a round for each further sleep. The first round
// must end during the sleep, or the test passes without changing the release. The last round must
// be long enough for the job to finish.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use anyhow::{Result, ensure};
use mtaio::{CancellationToken, RuntimeExt};
use mtaio_jobs::{Job, JobExt, JobQueue, MemoryStore};
use mtaio_sim::Sim;

/// Your mock. It records the amount of each refund, or `None` for a whole order.
type Bank = Arc<Mutex<Vec<Option<u64>>>>;

async fn pay(bank: &Bank, cents: Option<u64>) -> Result<()> {
    bank.lock().unwrap().push(cents);
    Ok(())
}

/// A copy of the release that is in production.
mod old {
    use super::*;

    #[derive(serde::Serialize, serde::Deserialize)]
    pub(crate) struct Refund {
        pub(crate) order: u64,
    }

    pub(crate) async fn refund(job: Job<Refund>, bank: Bank) -> Result<()> {
        job.step("pay", |_| pay(&bank, None)).await?;
        Ok(job.sleep("settle", Duration::from_mins(2)).await?)
    }
}

/// Your current code.
mod new {
    use super::*;

    #[derive(serde::Serialize, serde::Deserialize)]
    pub(crate) struct Refund {
        pub(crate) order: u64,
        #[serde(default)]
        pub(crate) cents: Option<u64>,
    }

    pub(crate) fn request(order: u64) -> Refund {
        Refund { order, cents: None }
    }

    pub(crate) async fn refund(job: Job<Refund>, bank: Bank) -> Result<()> {
        job.step("pay", |_| pay(&bank, job.cents)).await?;
        Ok(job.sleep("settle", Duration::from_mins(2)).await?)
    }
}

#[derive(Clone, Copy, Debug)]
enum Release {
    Old,
    New,
}

#[test]
fn either_release_can_run_any_job() -> Result<()> {
    for bits in 0..8 {
        let plan = [1, 2, 4].map(|bit| if bits & bit == 0 { Release::Old } else { Release::New });
        Sim::run(0, |rt| check(rt, plan))?;
    }
    Ok(())
}

async fn check(rt: Sim, plan: [Release; 3]) -> Result<()> {
    let [pushes, starts, finishes] = plan;
    let store = MemoryStore::new();
    let old = JobQueue::<old::Refund>::builder("refunds").build(&rt, store.clone())?;
    let new = JobQueue::<new::Refund>::builder("refunds").build(&rt, store)?;

    let (receipt, cents) = match pushes {
        Release::Old => (old.push(&old::Refund { order: 7 }).await?, None),
        Release::New => (new.push(&new::request(7)).await?, new::request(7).cents),
    };

    // The release changes while the job sleeps.
    let bank = Bank::default();
    for (release, time) in [(starts, Duration::from_mins(1)), (finishes, Duration::from_mins(2))] {
        let stop = CancellationToken::new();
        stop.cancel_on(&rt, rt.sleep(time));
        let report = match release {
            Release::Old => old.run(1, |job| old::refund(job, bank.clone())).until(&stop).await,
            Release::New => new.run(1, |job| new::refund(job, bank.clone())).until(&stop).await,
        };
        ensure!(report.into_result()?.failed == 0, "{plan:?}: {release:?} failed an attempt");
    }

    new.status(&receipt.id).await?.into_result()?;
    let paid = bank.lock().unwrap();
    ensure!(*paid == [cents], "{plan:?}: paid {paid:?}, expected {:?}", [cents]);
    Ok(())
}
