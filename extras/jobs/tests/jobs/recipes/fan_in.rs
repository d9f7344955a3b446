//! An import that pushes one mail after its rows have ended. One row in 50 is malformed.

use mtaio_jobs::{GiveUp, MemoryStore};
use mtaio_runtime::RuntimeExt;
use mtaio_sim::net::Host;
use mtaio_test::scaled;

use super::{simulate, up_to};
use crate::support::simulated::secs;

include!("../../../../../examples/recipes/jobs_fan_in.rs");

const REMEMBER: Duration = Duration::from_secs(100);

fn open(host: &Host, store: MemoryStore) -> Arc<App> {
    let rt = host.clone();
    let row = async move |job: Job<Row>, _: Arc<App>| {
        rt.sleep(up_to(&rt, 1_000)).await;
        // The first row ends after the others are forgotten.
        if job.0 == 0 {
            job.sleep("straggle", 2 * REMEMBER).await?;
        }
        anyhow::ensure!(job.0 % 50 != 7, GiveUp::new("malformed"));
        Ok(())
    };
    let jobs = Jobs::builder(host, store)
        .defaults(|queue| queue.lease(secs(3)).remember(REMEMBER, 10_000));
    Arc::new(App { jobs: jobs.register(import).register(row).declare::<Mail>().build().unwrap() })
}

/// Returns how many rows the only mail reports as succeeded, failed and unknown.
fn run_import(
    seed: u64,
    rows: u32,
    meanwhile: impl AsyncFnOnce(&Host, &Jobs<Arc<App>>) -> anyhow::Result<()>,
) -> [u32; 3] {
    let work = |host: &Host, store| {
        let app = open(host, store);
        app.jobs.workers(8, app.clone()).into_future()
    };
    let mail = simulate(seed, work, async |host, store| {
        let jobs = &open(host, store).jobs;
        jobs.push(&Import { rows }).id("import").await?;
        meanwhile(host, jobs).await?;
        jobs.queue::<Import>()?.wait("import").await?.into_result()?;
        assert_eq!(jobs.queue::<Row>()?.counts().await?.jobs(), 0);

        let mails = jobs.queue::<Mail>()?;
        let listed = mails.list(JobState::Waiting).await?.jobs;
        assert_eq!(listed.len(), 1);
        anyhow::Ok(mails.status(&listed[0].id).await?.payload.unwrap())
    });
    let mail: Mail = serde_json::from_slice(&mail.unwrap()).unwrap();
    [mail.succeeded, mail.failed, mail.unknown]
}

#[test]
fn one_mail_counts_a_thousand_children_across_crashes() {
    for seed in 0..scaled(5) {
        assert_eq!(run_import(seed, 1_000, async |_, _| Ok(())), [980, 20, 0]);
    }
}

#[test]
fn a_cancelled_child_counts_as_failed() {
    let mail = run_import(0, 50, async |rt, jobs| {
        rt.sleep(secs(90)).await;
        assert_eq!(jobs.queue::<Row>()?.select(JobState::Delayed).cancel().await?, 1);
        Ok(())
    });
    assert_eq!(mail, [48, 2, 0]);
}

#[test]
fn a_child_that_is_forgotten_between_polls_counts_as_unknown() {
    let mail = run_import(0, 50, async |rt, jobs| {
        rt.sleep(secs(90)).await;
        jobs.queue::<Import>()?.pause().await?;
        rt.sleep(3 * REMEMBER).await;
        jobs.queue::<Import>()?.resume().await?;
        Ok(())
    });
    assert_eq!(mail, [48, 1, 1]);
}
