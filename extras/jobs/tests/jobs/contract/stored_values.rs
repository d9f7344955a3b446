//! The exact bytes of attributes, steps, histories and schedules, which every store keeps as is.
//! `docs/internals/formats.md` describes them.

use std::time::{Duration, UNIX_EPOCH};

use mtaio_jobs::store::{End, NewJob, Started, StoredStep, Update};
use mtaio_jobs::{
    AttemptOutcome, FailedJob, Job, JobExt, JobQueue, JobQueueBuilder, JobState, MemoryStore,
    Overlap, UndoExt,
};
use mtaio_runtime::{Runtime, RuntimeExt};
use mtaio_sim::Sim;

use crate::contract::custom::Custom;
use crate::support::direct::{Direct, job, job_with, start};
use crate::support::stores::Notes;

const SECOND: Duration = Duration::from_secs(1);

/// The wall clock at the start of a test, since 1970.
const START: Duration = Duration::from_secs(1_800_000_000);

/// A timeout of 2 s and the header `user: ada`, as since commit 5486bf56.
const ATTRIBUTES: &[u8] = b"\x01\x01\x00\x08\0\0\0\0\x77\x35\x94\x00\x02\x00\x08\x04userada";

/// A delay of 4 s, as since commit eba9aa48.
const DELAY: &[u8] = b"\x01\x03\x00\x08\0\0\0\0\xee\x6b\x28\x00";

/// Returns a queue, and direct access to its store.
fn open(
    sim: &Sim,
    settings: impl Fn(JobQueueBuilder<String>) -> JobQueueBuilder<String>,
) -> (JobQueue<String>, Direct) {
    sim.set_wall_clock(UNIX_EPOCH + START);
    let store = MemoryStore::new();
    let queue = settings(JobQueue::builder("mails")).build(sim, store.clone()).unwrap();
    (queue, Direct::with(sim, store, settings))
}

#[test]
fn attributes_are_written_with_the_same_bytes() {
    Sim::run(0, |sim| async move {
        let (queue, _) = open(&sim, |queue| queue.expire_after(SECOND));
        let value = String::new();

        let push = queue.push(&value).timeout(2 * SECOND).header("user", "ada");
        assert_eq!(push.into_new_job().unwrap().1.attributes, ATTRIBUTES);
        let push = queue.push(&value).delay(4 * SECOND);
        assert_eq!(push.into_new_job().unwrap().1.attributes, DELAY);
    });
}

#[test]
fn a_stored_timeout_and_header_apply() {
    Sim::run(0, |sim| async move {
        let (queue, store) = open(&sim, |queue| queue.max_attempts(1));
        store.push([job_with("a", |job| job.attributes = ATTRIBUTES.into())]).await;

        let (users, start) = (Notes::default(), sim.now());
        let run = queue.run(1, async |job: Job<String>| {
            users.add(job.header("user").unwrap());
            std::future::pending::<anyhow::Result<()>>().await
        });
        run.until_empty().await.into_result().unwrap();

        assert_eq!(users.all(), ["ada"]);
        assert_eq!((sim.now() - start).as_secs(), 2);
    });
}

#[test]
fn a_stored_delay_postpones_the_expiry() {
    Sim::run(0, |sim| async move {
        let (queue, store) = open(&sim, |queue| queue.expire_after(2 * SECOND));
        store
            .push([job("expired"), job_with("delayed", |job| job.attributes = DELAY.into())])
            .await;
        sim.sleep(5 * SECOND).await;

        let ran = Notes::default();
        let run = queue.run(1, async |job: Job<String>| {
            ran.add(job.as_str());
            anyhow::Ok(())
        });
        run.until_empty().await.into_result().unwrap();
        assert_eq!(ran.all(), ["delayed"]);
    });
}

/// The first step, sleep and cursor are stored as since commit 5486bf56. The job adds one of each.
#[test]
fn steps_sleeps_and_cursors_keep_their_bytes() {
    Sim::run(0, |sim| async move {
        let (queue, store) = open(&sim, |queue| queue);
        let attempt = store.begin(job("a")).await;
        store.step(&attempt, "charge", br#"j"ch_1""#).await;
        store.step(&attempt, "wait", b"s1799999999000000").await;
        store.step(&attempt, "", b"j7").await;
        store.end(&attempt, End::GivenBack).await;

        let run = queue.run(1, async |job: Job<String>| {
            let charge = job.step("charge", async |_| anyhow::Ok("ch_2".to_owned())).await?;
            job.sleep("wait", 600 * SECOND).await?;
            job.checkpoint(&job.cursor::<u32>()?.map(|cursor| cursor + 1)).await?;
            job.step("mail", async |_| anyhow::Ok(vec![charge])).await?;
            job.sleep("settle", 600 * SECOND).await
        });
        run.until_idle().await.into_result().unwrap();

        let expected = [
            ("", "j8"),
            ("charge", r#"j"ch_1""#),
            ("mail", r#"j["ch_1"]"#),
            ("settle", "s1800000600000000"),
            ("wait", "s1799999999000000"),
        ];
        expect_steps(&store, &expected).await;
    });
}

/// The first step and sleep of `on_cancel` are stored as since commit c81169a2. It adds one of each.
#[test]
fn steps_and_sleeps_of_on_cancel_keep_their_bytes() {
    async fn undo(job: Job<String>) -> anyhow::Result<()> {
        let charge = job.stored::<u32>("charge")?;
        let refund = job.step("refund", async |_| anyhow::Ok(0)).await?;
        job.sleep("wait", 600 * SECOND).await?;
        job.step("mail", async |_| anyhow::Ok((charge, refund))).await?;
        Ok(job.sleep("settle", 600 * SECOND).await?)
    }

    Sim::run(0, |sim| async move {
        let (queue, store) = open(&sim, |queue| queue.on_cancel(undo));
        let attempt = begin_undo(&store).await;
        let mut update = Update::new(start(&attempt));
        update.steps.push(StoredStep::new("refund", "uj5"));
        update.steps.push(StoredStep::new("wait", "us1799999999000000"));
        store.store.update(&store.info, vec![update]).await.unwrap();
        store.end(&attempt, End::GivenBack).await;

        let run = queue.run(1, async |_: Job<String>| anyhow::Ok(()));
        run.until_idle().await.into_result().unwrap();

        let expected = [
            ("charge", "j7"),
            ("mail", "uj[7,5]"),
            ("refund", "uj5"),
            ("settle", "us1800000600000000"),
            ("wait", "us1799999999000000"),
        ];
        expect_steps(&store, &expected).await;
    });
}

/// The history is stored as since commit eba9aa48. The job adds a row.
#[test]
fn a_history_keeps_its_bytes() {
    const ROWS: &str = concat!(
        r#"["failed",1799999000000,250,"busy"],["snoozed",1799999001000,1,null],"#,
        r#"["slept",1799999002000,2,null],["interrupted",null,null,null]"#,
    );

    Sim::run(0, |sim| async move {
        let (queue, store) = open(&sim, |queue| queue.max_attempts(2));
        let attempt = store.begin(job("a")).await;
        let end = End::failed("busy", Duration::ZERO).with_history(format!("[{ROWS}]").into());
        store.end(&attempt, end).await;

        let history = queue.status("a").await.unwrap().history;
        let outcomes = Vec::from_iter(history.iter().map(|attempt| attempt.outcome));
        use AttemptOutcome::{Failed, Interrupted, Slept, Snoozed};
        assert_eq!(outcomes, [Failed, Snoozed, Slept, Interrupted]);
        assert_eq!(history[0].started_at, Some(UNIX_EPOCH + START - 1_000 * SECOND));
        assert_eq!(history[0].duration, Some(SECOND / 4));
        assert_eq!(history[0].error.as_deref(), Some("busy"));

        let run = queue.run(1, async |_: Job<String>| {
            sim.sleep(SECOND).await;
            Err::<(), _>("down")
        });
        run.until_empty().await.into_result().unwrap();
        let stored = String::from_utf8(store.find("a").await.unwrap().history).unwrap();
        assert_eq!(stored, format!(r#"[{ROWS},["failed",1800000000000,1000,"down"]]"#));
    });
}

/// The marks are stored as since commit c81169a2.
#[test]
fn only_the_hook_runs_for_a_job_that_is_marked_as_dying() {
    for mark in ["dying", "undo_dying"] {
        Sim::run(0, |sim| async move {
            let calls = Notes::default();
            let (queue, store) = open(&sim, |queue| {
                let (hook, undo) = (calls.clone(), calls.clone());
                let queue = queue.on_dead(async move |job: FailedJob<String>| {
                    hook.add(format!("on_dead: {}", job.error));
                    anyhow::Ok(())
                });
                queue.on_cancel(async move |_: Job<String>| {
                    undo.add("on_cancel");
                    anyhow::Ok(())
                })
            });
            let attempt = match mark {
                "dying" => store.begin(job("a")).await,
                _ => begin_undo(&store).await,
            };
            let history = format!(r#"[["failed",1799999000000,1,"no"],["{mark}",null,null,null]]"#);
            let end = End::postponed("no", Duration::ZERO).with_history(history.into());
            store.end(&attempt, end).await;

            let run = queue.run(1, async |_: Job<String>| {
                calls.add("handler");
                anyhow::Ok(())
            });
            run.until_empty().await.into_result().unwrap();

            assert_eq!(calls.all(), ["on_dead: no"], "{mark}");
            assert_eq!(queue.status("a").await.unwrap().state, JobState::Dead);
        });
    }
}

/// `Custom` reports no marks, so only the error shows that the job was postponed before. A queue
/// that didn't recognize it would wrap it in a second one.
#[test]
fn a_postponement_without_marks_is_recognized_by_its_error() {
    const ERROR: &str = "the attempt was interrupted: its process died or lost the lease";

    Sim::run(0, |sim| async move {
        let memory = MemoryStore::new();
        let store = Direct::with(&sim, memory.clone(), |queue| queue.lease(SECOND));
        let attempt = store.begin(job("a")).await;
        store.end(&attempt, End::postponed(ERROR, Duration::ZERO)).await;
        store.take(1).await;
        sim.sleep(2 * SECOND).await;

        let queue = JobQueue::<String>::builder("mails").max_attempts(2);
        let queue = queue.build(&sim, Custom::new(memory, |_| {})).unwrap();
        queue.run(1, async |_| anyhow::Ok(())).until_idle().await.into_result().unwrap();

        let record = store.find("a").await.unwrap();
        assert_eq!((record.state, record.last_error.as_deref()), (JobState::Delayed, Some(ERROR)));
    });
}

/// The schedule catches up on a missed run only if it recognizes its registration, and replaces
/// the earlier run only if it finds its marker. Both are stored as by commit 11c11361.
#[test]
fn a_stored_schedule_catches_up_and_finds_its_earlier_run() {
    const EARLIER: &str = "hourly 2027-01-15T08:00:00Z";

    for (zone, stored) in
        [(None, "0 * * * * UTC"), (Some("Europe/Berlin"), "0 * * * * Europe/Berlin")]
    {
        Sim::run(0, |sim| async move {
            sim.set_wall_clock(UNIX_EPOCH + START);
            let store = MemoryStore::new();
            for (name, id, payload) in [
                ("mails (schedule hourly)", "registration", stored),
                ("mails (runs of hourly)", EARLIER, ""),
                ("mails", EARLIER, r#""""#),
            ] {
                let direct = Direct::with(&sim, store.clone(), |_| JobQueue::builder(name));
                direct.push([NewJob::new(id, payload)]).await;
            }
            sim.sleep(5_400 * SECOND).await;

            let queue = JobQueue::<String>::builder("mails").build(&sim, store).unwrap();
            let mut hourly = queue.schedule("0 * * * *", "hourly", |_| String::new());
            if let Some(zone) = zone {
                hourly = hourly.time_zone(zone);
            }
            let _hourly = hourly.overlap(Overlap::Replace).start().unwrap();
            sim.sleep(60 * SECOND).await;

            let ran = Notes::default();
            let run = queue.run(1, async |job: Job<String>| {
                ran.add(job.id());
                anyhow::Ok(())
            });
            run.until_empty().await.into_result().unwrap();
            assert_eq!(ran.all(), ["hourly 2027-01-15T09:00:00Z"], "{stored}");
        });
    }
}

/// The owner has got to 08:00 and the guest to 09:00, and an instance starts at 11:10.
#[test]
fn a_stored_schedule_catches_up_from_its_steps() {
    const DONE: &[u8] = b"\0\0\0\0\x6b\x49\xd2\x00";
    const GUEST: &[u8] = b"\0\0\0\0\x6b\x49\xe0\x100 * * * * UTC";

    for (expression, done, expected) in [
        ("30 9,10 * * *", DONE, &["09:30", "10:30"][..]),
        ("0 * * * *", DONE, &["10:00", "11:00"]),
        ("30 9,10 * * *", &[0; 8], &[]),
    ] {
        Sim::run(0, |sim| async move {
            sim.set_wall_clock(UNIX_EPOCH + START);
            let store = MemoryStore::new();
            let name = "mails (schedule bill)";
            let direct = Direct::with(&sim, store.clone(), |_| JobQueue::builder(name));
            let held = direct.begin(NewJob::new("registration", "30 9,10 * * * UTC")).await;
            direct.step(&held, "done", done).await;
            direct.step(&held, "guest", GUEST).await;
            direct.end(&held, End::GivenBack).await;
            sim.sleep(190 * 60 * SECOND).await;

            let queue = JobQueue::<String>::builder("mails").build(&sim, store).unwrap();
            let bill = queue.schedule(expression, "bill", |_| String::new());
            let _bill = bill.overlap(Overlap::Queue).start().unwrap();
            sim.sleep(60 * SECOND).await;

            let ran = Notes::default();
            let run = queue.run(1, async |job: Job<String>| {
                ran.add(job.id());
                anyhow::Ok(())
            });
            run.until_empty().await.into_result().unwrap();
            let ids = expected.iter().map(|time| format!("bill 2027-01-15T{time}:00Z"));
            assert_eq!(ran.all(), Vec::from_iter(ids), "{expression}");
        });
    }
}

/// Cancels the job `a` after its step `charge`, and takes it to undo that.
async fn begin_undo(store: &Direct) -> Started {
    let attempt = store.begin(job("a")).await;
    store.step(&attempt, "charge", b"j7").await;
    store.end(&attempt, End::sleeping(600 * SECOND)).await;
    store.cancel("a").await;
    store.take(1).await.remove(0)
}

async fn expect_steps(store: &Direct, expected: &[(&str, &str)]) {
    let mut steps = store.find("a").await.unwrap().steps;
    steps.sort_by(|a, b| a.name.cmp(&b.name));
    let expected = expected.iter().map(|(name, value)| StoredStep::new(*name, *value));
    assert_eq!(steps, Vec::from_iter(expected));
}
