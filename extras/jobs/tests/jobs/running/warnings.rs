//! The warnings about mistakes that compile.

use std::future::pending;
use std::sync::atomic::{AtomicU32, Ordering};

use anyhow::Result;
use mtaio_jobs::{Job, JobKind, JobQueue, Jobs, MemoryStore, Overlap, Push};
use mtaio_runtime::RuntimeExt;
use mtaio_sim::Sim;
use mtaio_test::log::{Recorder, set_subscriber};
use serde::{Deserialize, Serialize};
use tracing::Level;

use crate::support::simulated::secs;

/// Checks that `test` logs one warning for each of these endings, and no other.
fn assert_warns(endings: &[&str], test: impl AsyncFnOnce(Sim) -> Result<()>) {
    let log = Recorder::new(|metadata| {
        metadata.target() == "mtaio::jobs" && *metadata.level() == Level::WARN
    });
    let _guard = set_subscriber(log.clone());
    Sim::run(0, async |sim| test(sim).await).unwrap();
    let found: Vec<_> = log.events().iter().map(|event| event.line("")).collect();
    assert_eq!(found.len(), endings.len(), "{found:?}");
    assert!(found.iter().zip(endings).all(|(text, ending)| text.ends_with(ending)), "{found:?}");
}

#[derive(Serialize, Deserialize)]
enum Mail {
    Plain,
}

impl JobKind for Mail {
    const NAME: &str = "mail";
}

/// `prepare` may have side effects.
#[test]
fn each_push_calls_prepare_once() {
    static CALLS: AtomicU32 = AtomicU32::new(0);

    #[derive(Serialize, Deserialize)]
    struct Sharded;

    impl JobKind for Sharded {
        const NAME: &str = "sharded";

        fn prepare<'a>(&self, push: Push<'a, Self>) -> Push<'a, Self> {
            push.key(CALLS.fetch_add(1, Ordering::Relaxed) % 2)
        }
    }

    assert_warns(&[], async |sim| {
        let jobs: Jobs = Jobs::builder(&sim, MemoryStore::new()).declare::<Sharded>().build()?;
        jobs.queue()?.push(&Sharded).await?;
        let _schedule = jobs
            .queue()?
            .schedule("* * * * *", "s", |_| Sharded)
            .overlap(Overlap::Queue)
            .start()?;
        sim.sleep(secs(61)).await;
        assert_eq!(CALLS.load(Ordering::Relaxed), 2);

        jobs.push(&Sharded).await?;
        assert_eq!(CALLS.load(Ordering::Relaxed), 3);
        Ok(())
    });
}

#[test]
fn hung_jobs_without_a_timeout_get_one_warning_after_ten_leases() {
    let warning = r#"`timeout` for its kind or queue queue="mail" job="a" running_for=300s"#;
    assert_warns(&[warning], async |sim| {
        let hang = async |_: Job<Mail>, ()| pending::<Result<()>>().await;
        let jobs = Jobs::builder(&sim, MemoryStore::new()).register(hang).build()?;
        for id in ["a", "b"] {
            jobs.push(&Mail::Plain).id(id).await?;
        }

        let _workers = sim.spawn(jobs.workers(2, ()).into_future());
        sim.sleep(secs(700)).await;
        Ok(())
    });
}

#[test]
fn short_jobs_and_jobs_with_a_timeout_are_not_reported_as_hung() {
    assert_warns(&[], async |sim| {
        let builder = || JobQueue::builder("mail").lease(secs(3));
        let plain = builder().build(&sim, MemoryStore::new())?;
        plain.push(&29).await?;
        plain.push(&29).await?;
        plain.push(&50).timeout(secs(60)).await?;
        let limited = builder().timeout(secs(60)).build(&sim, MemoryStore::new())?;
        limited.push(&50).await?;

        for (queue, jobs) in [(plain, 3), (limited, 1)] {
            let run = queue.run(1, async |job: Job<u64>| {
                sim.sleep(secs(*job)).await;
                anyhow::Ok(())
            });
            assert_eq!(run.until_empty().await.succeeded, jobs);
        }
        Ok(())
    });
}

#[test]
fn an_orphaned_queue_with_parentheses_is_not_taken_for_an_internal_one() {
    assert_warns(&[r#"queue="mail (eu)" jobs=1"#], async |sim| {
        let store = MemoryStore::new();
        JobQueue::builder("mail (eu)").build(&sim, store.clone())?.push(&0).await?;
        let jobs =
            Jobs::builder(&sim, store).register(async |_: Job<Mail>, ()| anyhow::Ok(())).build()?;
        let schedule = jobs.schedule("* * * * *", |_| Mail::Plain)?.overlap(Overlap::Queue);
        let _workers = sim.spawn(jobs.workers(1, ()).schedule(schedule).into_future());
        sim.sleep(secs(130)).await;
        Ok(())
    });
}

#[test]
fn an_orphaned_queue_is_found_behind_the_queues_of_removed_schedules() {
    assert_warns(&[r#"queue="renamed" jobs=1"#], async |sim| {
        let store = MemoryStore::new();
        let jobs = Jobs::builder(&sim, store.clone());
        let jobs = jobs.register(async |_: Job<Mail>, ()| anyhow::Ok(())).build()?;
        for tenant in 0..1_001 {
            let schedule = jobs.schedule("@yearly", |_| Mail::Plain)?.overlap(Overlap::Queue);
            let _schedule = schedule.name(format!("tenant {tenant}")).start()?;
            sim.sleep(secs(1)).await;
        }
        JobQueue::builder("renamed").build(&sim, store)?.push(&0).await?;

        let _workers = sim.spawn(jobs.workers(1, ()).into_future());
        sim.sleep(secs(130)).await;
        Ok(())
    });
}

#[test]
fn a_step_that_is_larger_than_its_field_is_explained_and_keeps_its_meaning() {
    let cases = [
        ("*/90 * * * *", "0 * * * *", "`*/90` means once an hour, not every 90 minutes"),
        ("0 */48 * * *", "0 0 * * *", "`*/48` means once a day, not every 48 hours"),
        ("0 1,5/36 * * *", "0 1,5 * * *", "`5/36` means once a day, not every 36 hours"),
        ("*/90 * * * * *", "* * * * *", "`*/90` means once a minute, not every 90 seconds"),
        ("TZ=UTC 0 0 */45 * *", "0 0 1 * *", "`*/45` means once a month, not every 45 days"),
        ("0 0 1 */18 *", "0 0 1 1 *", "`*/18` means once a year, not every 18 months"),
        ("0 0 * * */14", "0 0 * * SUN", "`*/14` means once a week, not every 14 days"),
    ];
    for (expression, plain, meaning) in cases {
        assert_warns(&[&format!("meaning={meaning:?}")], async |sim| {
            let jobs: Jobs = Jobs::builder(&sim, MemoryStore::new()).declare::<Mail>().build()?;
            let odd = jobs
                .queue()?
                .schedule(expression, "odd", |_| Mail::Plain)
                .overlap(Overlap::Queue)
                .start()?;
            let plain = jobs
                .queue()?
                .schedule(plain, "plain", |_| Mail::Plain)
                .overlap(Overlap::Queue)
                .start()?;
            assert_eq!(odd.next(), plain.next(), "{expression}");
            Ok(())
        });
    }
}

#[test]
fn a_step_that_fits_its_field_logs_nothing() {
    assert_warns(&[], async |sim| {
        let jobs: Jobs = Jobs::builder(&sim, MemoryStore::new()).declare::<Mail>().build()?;
        for expression in ["*/60 */24 */31 */12 *", "*/45 * * * * *", "30 1-22/3 * * *", "@daily"] {
            let _schedule = jobs
                .queue()?
                .schedule(expression, "s", |_| Mail::Plain)
                .overlap(Overlap::Queue)
                .start()?;
        }
        Ok(())
    });
}
