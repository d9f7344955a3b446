//! Marks, such as the reason for a delay, on a queue that is shared with scripts that don't know them.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use mtaio::{Runtime, RuntimeExt};
use mtaio_jobs::JobQueue;
use mtaio_jobs::store::{
    Command, DelayReason, Detail, End, Ended, Hold, JobRecord, JobState, JobStore, NewJob,
    QueueInfo, Replace, Start, Started, StoredStep, Update,
};
use mtaio_redis::jobs::RedisJobs;
use mtaio_sim::Sim;
use mtaio_sim::net::Link;
use mtaio_sim::redis::Reply;

use super::World;
use super::first_release::FirstRelease;
use super::formats::{info, keys};
use super::second_release::SecondRelease;

const MINUTE: Duration = Duration::from_secs(60);
const HOUR: Duration = Duration::from_secs(3_600);

/// A process of one release.
struct Process {
    store: Arc<dyn JobStore>,
    info: QueueInfo,
}

/// Returns a new process, and one each of the second and the first release. Calls take no time.
#[expect(deprecated, reason = "`compensate_on_cancel` has to keep working")]
fn releases(sim: &Sim) -> (World, [Process; 3]) {
    let world = World::new(sim);
    world.net.set_all_links(Link::new());
    let builder = JobQueue::builder("jobs").lease(MINUTE).compensate_on_cancel();
    let info = info(&builder.build(sim, RedisJobs::new(&world.client())).unwrap());
    let stores: [Arc<dyn JobStore>; 3] = [
        Arc::new(RedisJobs::new(&world.client())),
        Arc::new(SecondRelease(world.client())),
        Arc::new(FirstRelease(world.client())),
    ];
    (world, stores.map(|store| Process { store, info: info.clone() }))
}

fn job(id: &str, key: Option<&str>) -> NewJob {
    let mut job = NewJob::new(id, id);
    (job.key, job.remember) = (key.map(Into::into), MINUTE);
    job
}

fn replacement(id: &str, key: Option<&str>, payload: &str) -> NewJob {
    let mut job = job(id, key);
    (job.payload, job.replace) = (payload.into(), Some(Replace::default()));
    job
}

fn start(job: &Started) -> Start {
    Start::new(job.id.clone(), job.fence)
}

fn ids(id: &str) -> Vec<String> {
    vec![id.to_owned()]
}

impl Process {
    async fn push(&self, job: NewJob) {
        assert!(self.store.push(&self.info, job).await.unwrap().is_new);
    }

    async fn take(&self) -> Started {
        self.store.take(&self.info, Vec::new(), 1).await.unwrap().jobs.remove(0)
    }

    async fn end(&self, job: &Started, end: End) -> Vec<(u64, Hold)> {
        let ended = vec![Ended::new(start(job), end)];
        self.store.take(&self.info, ended, 0).await.unwrap().overruled
    }

    /// Takes the next job, and ends its attempt.
    async fn attempt(&self, end: End) -> Started {
        let job = self.take().await;
        self.end(&job, end).await;
        job
    }

    async fn step(&self, job: &Started) {
        let mut update = Update::new(start(job));
        update.steps.push(StoredStep::new("charge", "7"));
        assert_eq!(self.store.update(&self.info, vec![update]).await.unwrap(), [Hold::Held]);
    }

    async fn control(&self, command: Command) -> usize {
        self.store.control(&self.info, command).await.unwrap()
    }

    async fn find(&self, id: &str) -> JobRecord {
        self.store.find(&self.info, ids(id), Detail::Full).await.unwrap().remove(0).unwrap()
    }

    /// Finishes the jobs that are ready, and returns their payloads.
    async fn drain(&self) -> Vec<String> {
        let mut payloads = Vec::new();
        while self.store.counts(&self.info).await.unwrap().waiting > 0 {
            payloads.push(String::from_utf8(self.attempt(End::Finished).await.payload).unwrap());
        }
        payloads
    }
}

#[test]
fn jobs_of_the_second_release_open_whole() {
    Sim::run(0, |sim| async move {
        let (_world, [new, old, _]) = releases(&sim);
        for id in ["dead", "asleep", "failed", "removed", "running"] {
            old.push(job(id, Some(id))).await;
        }
        sim.sleep(MINUTE).await;
        old.attempt(End::given_up("broken")).await;
        let asleep = old.take().await;
        old.step(&asleep).await;
        old.end(&asleep, End::snoozed(HOUR)).await;
        old.attempt(End::failed("busy", HOUR)).await;
        let (removed, running) = (old.take().await, old.take().await);
        assert_eq!(old.store.remove(&old.info, ids("removed")).await.unwrap(), 1);
        old.push(job("behind", Some("removed"))).await;
        old.push(replacement("running", Some("running"), "successor")).await;
        let mut scheduled = job("scheduled", None);
        scheduled.delay = HOUR;
        old.push(scheduled).await;
        sim.sleep(MINUTE / 2).await;

        let dead = new.find("dead").await;
        assert_eq!(dead.last_error.as_deref(), Some("broken"));
        assert_eq!(dead.dead_for.unwrap().as_secs_f64().round(), 30.0);
        assert_eq!(new.find("removed").await.state, JobState::Cancelled);
        assert_eq!(new.find("scheduled").await.delay_reason, Some(DelayReason::Scheduled));
        for id in ["asleep", "failed"] {
            let record = new.find(id).await;
            assert_eq!((record.state, record.delay_reason), (JobState::Delayed, None));
            assert_eq!(new.control(Command::Displace(ids(id))).await, 0);
            let only = Some(DelayReason::AwaitingRetry);
            assert_eq!(new.control(Command::RunNow(ids(id), only)).await, 0);
            assert_eq!(new.control(Command::RunNow(ids(id), None)).await, 1);
        }
        let woken = new.attempt(End::Finished).await;
        assert_eq!((woken.is_woken, woken.steps), (true, vec![StoredStep::new("charge", "7")]));
        let failed = new.attempt(End::Finished).await;
        assert_eq!((failed.last_error.as_deref(), failed.attempt), (Some("busy"), 2));
        assert_eq!((failed.was_postponed, failed.is_woken), (None, false));

        assert_eq!(new.end(&removed, End::Finished).await, [(removed.fence, Hold::Cancelled)]);
        assert_eq!(new.end(&running, End::failed("busy", HOUR)).await, []);
        assert_eq!(new.drain().await, ["behind", "successor"]);
    });
}

#[test]
fn plain_jobs_that_fail_or_die_stay_readable_in_the_first_format() {
    Sim::run(0, |sim| async move {
        let (_world, [new, _, first]) = releases(&sim);
        new.push(job("run", None)).await;
        new.attempt(End::failed("busy", HOUR).with_history(b"one".into())).await;
        assert_eq!(new.control(Command::Displace(ids("run"))).await, 1);
        assert!(new.attempt(End::given_up("displaced")).await.is_displaced);
        assert!(new.find("run").await.is_displaced);

        let dead = first.store.dead(&first.info, 0, 9).await.unwrap();
        assert_eq!((&*dead[0].id, &*dead[0].error), ("run", "displaced"));
        assert_eq!(first.store.retry(&first.info, ids("run")).await.unwrap(), 1);
        let record = new.find("run").await;
        assert_eq!((record.is_displaced, &*record.history), (false, &b"one"[..]));
        assert_eq!(first.attempt(End::Finished).await.attempt, 1);
        assert_eq!(first.store.counts(&first.info).await.unwrap().remembered, 1);
    });
}

/// The old worker leaves the job with the same state, attempts and error that it had.
#[test]
fn a_reason_is_unknown_once_an_older_script_has_delayed_the_job() {
    Sim::run(0, |sim| async move {
        let (_world, [new, old, _]) = releases(&sim);
        new.push(job("a", None)).await;
        new.attempt(End::postponed("busy", MINUTE).with_history(b"one".into())).await;
        assert_eq!(new.find("a").await.delay_reason, Some(DelayReason::AwaitingRetry));
        sim.sleep(MINUTE).await;
        assert_eq!(new.attempt(End::failed("busy", MINUTE)).await.was_postponed, Some(true));
        sim.sleep(MINUTE).await;
        old.attempt(End::snoozed(HOUR)).await;

        assert_eq!(new.find("a").await.delay_reason, None);
        assert_eq!(new.control(Command::Displace(ids("a"))).await, 0);
        // Rewriting the job doesn't revive what was stale.
        assert_eq!(new.control(Command::RunNow(ids("a"), None)).await, 1);
        let job = new.take().await;
        assert_eq!((job.was_postponed, &*job.history), (None, &b"one"[..]));
    });
}

#[test]
fn a_job_that_an_older_script_has_taken_is_neither_displaced_nor_woken() {
    Sim::run(0, |sim| async move {
        let (_world, [new, old, _]) = releases(&sim);
        for (end, command) in [
            (End::failed("busy", HOUR), Command::Displace(ids("a"))),
            (End::sleeping(HOUR), Command::RunNow(ids("a"), None)),
        ] {
            new.push(replacement("a", None, "a")).await;
            new.attempt(end).await;
            assert_eq!(new.control(command).await, 1);
            let job = new.attempt(End::GivenBack).await;
            assert!(job.is_displaced != job.is_woken);
            old.attempt(End::GivenBack).await;
            let job = new.attempt(End::Finished).await;
            assert!(!job.is_displaced && !job.is_woken);
        }
    });
}

#[test]
fn a_job_that_reuses_an_id_inherits_no_marks() {
    Sim::run(0, |sim| async move {
        let (_world, [new, old, _]) = releases(&sim);
        // The old script replaces a job that has not started, a dead one, and one that it has removed.
        for (end, removes) in [
            (End::sleeping(HOUR), false),
            (End::given_up("broken"), false),
            (End::failed("busy", HOUR), true),
        ] {
            new.push(replacement("a", None, "first")).await;
            new.attempt(end.with_history(b"one".into())).await;
            if removes {
                assert_eq!(old.store.remove(&old.info, ids("a")).await.unwrap(), 1);
            }
            old.push(replacement("a", None, "second")).await;
            old.attempt(End::failed("busy", HOUR)).await;
            let record = new.find("a").await;
            assert_eq!((record.delay_reason, record.history), (None, Vec::new()));
            assert_eq!(new.control(Command::RunNow(ids("a"), None)).await, 1);
            new.attempt(End::failed("busy", Duration::ZERO)).await;
            assert_eq!(new.attempt(End::Finished).await.history, b"");
        }
    });
}

#[test]
fn a_successor_keeps_its_position_unless_an_older_script_replaces_it() {
    for (old_successor, expected) in [
        (None, ["save 2", "delete"]),
        (Some(Some("key")), ["delete", "save 3"]),
        (Some(None), ["delete", "save 3"]),
    ] {
        Sim::run(0, |sim| async move {
            let (world, [new, old, _]) = releases(&sim);
            new.push(job("save", Some("key"))).await;
            let running = new.take().await;
            new.push(replacement("save", Some("key"), "save 2")).await;
            old.push(job("delete", Some("key"))).await;
            old.step(&running).await;
            if let Some(key) = old_successor {
                old.push(replacement("save", key, "save 3")).await;
            }
            new.end(&running, End::Finished).await;
            assert_eq!(new.drain().await, expected);
            assert!(!keys(&world).iter().any(|key| key.ends_with(":lines")));
        });
    }
}

#[test]
fn an_older_script_runs_or_drops_a_successor_without_blocking_its_key() {
    for (cancels, expected) in [(false, &["delete", "save 2"][..]), (true, &["delete"])] {
        Sim::run(0, |sim| async move {
            let (world, [new, old, _]) = releases(&sim);
            new.push(job("save", Some("key"))).await;
            let running = old.take().await;
            new.push(replacement("save", Some("key"), "save 2")).await;
            new.push(job("delete", Some("key"))).await;
            if cancels {
                assert_eq!(old.control(Command::Cancel(ids("save"))).await, 1);
            }
            old.end(&running, End::Finished).await;
            assert_eq!(old.drain().await, expected);
            assert!(!keys(&world).iter().any(|key| key.ends_with(":lines")));
        });
    }
}

#[test]
fn a_delayed_successor_joins_its_key_when_it_is_due_even_if_nobody_calls() {
    Sim::run(0, |sim| async move {
        let (_world, [new, ..]) = releases(&sim);
        new.push(job("save", Some("key"))).await;
        new.take().await;
        for (id, seconds) in [("late", 30), ("save", 20), ("early", 10)] {
            let mut job = replacement(id, Some("key"), id);
            job.delay = Duration::from_secs(seconds);
            new.push(job).await;
        }
        // The lease expires after all of them are due.
        sim.sleep(2 * MINUTE).await;
        assert_eq!(new.drain().await, ["early", "save", "late"]);
    });
}

#[test]
fn a_job_that_runs_now_does_not_overtake_a_backlog_of_due_jobs() {
    Sim::run(0, |sim| async move {
        let (_world, [new, ..]) = releases(&sim);
        let mut expected: Vec<String> = (0..70).map(|number| number.to_string()).collect();
        let due = expected.iter().map(|id| (&**id, MINUTE));
        for (id, delay) in [("last", HOUR)].into_iter().chain(due) {
            let mut job = job(id, Some("key"));
            job.delay = delay;
            new.push(job).await;
        }
        sim.sleep(MINUTE).await;
        assert_eq!(new.control(Command::RunNow(ids("last"), None)).await, 1);
        expected.push("last".into());
        assert_eq!(new.drain().await, expected);
    });
}

#[test]
fn an_older_worker_frees_the_key_of_a_job_that_was_removed() {
    Sim::run(0, |sim| async move {
        let (_world, [new, old, _]) = releases(&sim);
        new.push(job("a", Some("key"))).await;
        new.push(job("b", Some("key"))).await;
        let running = old.take().await;
        assert_eq!(new.store.remove(&new.info, ids("a")).await.unwrap(), 1);
        old.end(&running, End::Finished).await;
        assert_eq!(new.find("a").await.state, JobState::Cancelled);
        assert_eq!(old.take().await.id, "b");
    });
}

#[test]
fn a_job_compensates_after_an_older_script_has_run_it() {
    Sim::run(0, |sim| async move {
        let (_world, [new, old, _]) = releases(&sim);
        new.push(job("order", None)).await;
        let first = new.take().await;
        new.step(&first).await;
        new.end(&first, End::GivenBack).await;
        let second = old.take().await;
        assert_eq!(old.control(Command::Cancel(ids("order"))).await, 1);
        assert_eq!(new.end(&second, End::GivenBack).await, [(second.fence, Hold::Cancelled)]);
        new.attempt(End::failed("busy", MINUTE)).await;
        sim.sleep(MINUTE).await;
        assert_eq!(old.store.counts(&old.info).await.unwrap().waiting, 1);
        let last = new.attempt(End::Finished).await;
        assert_eq!((last.is_cancelled, last.attempt, last.steps.len()), (true, 2, 1));
        assert_eq!(new.find("order").await.state, JobState::Cancelled);
    });
}

#[test]
fn marks_that_older_scripts_leave_behind_are_deleted() {
    const BATCH: usize = 50;
    Sim::run(0, |sim| async move {
        let (world, [new, old, _]) = releases(&sim);
        let fail_all = async |prefix: usize, end: End| {
            let ids: Vec<_> = (0..BATCH).map(|number| format!("{prefix} {number}")).collect();
            let jobs = ids.iter().map(|id| job(id, None)).collect();
            new.store.push_all(&new.info, jobs).await.unwrap();
            let jobs = new.store.take(&new.info, Vec::new(), BATCH).await.unwrap().jobs;
            let end = end.with_history(b"one".into());
            let ended = jobs.iter().map(|job| Ended::new(start(job), end.clone()));
            new.store.take(&new.info, ended.collect(), 0).await.unwrap();
            ids
        };
        // More marks stay than one sweep looks at, and they sort first.
        let mut dead = Vec::new();
        for round in 0..6 {
            dead.extend(fail_all(round, End::given_up("broken")).await);
        }
        for round in 900..920 {
            let ids = fail_all(round, End::failed("busy", HOUR)).await;
            assert_eq!(old.store.remove(&old.info, ids).await.unwrap(), BATCH);
            let marks = world.redis.call(&[b"ZCARD", b"mtaio:jobs:{jobs}:index"]);
            assert!(matches!(marks, Reply::Integer(300..=500)), "{marks:?}");
        }
        assert_eq!(new.find(&dead[0]).await.history, b"one");
        assert_eq!(old.store.remove(&old.info, dead).await.unwrap(), 6 * BATCH);
        for _ in 0..4 {
            sim.sleep(MINUTE).await;
            new.store.counts(&new.info).await.unwrap();
            new.store.counts(&new.info).await.unwrap();
        }
        assert_eq!(keys(&world), ["mtaio:jobs:{jobs}"]);
    });
}

#[test]
fn push_times_are_unique_while_the_clock_stands_still() {
    Sim::run(0, |sim| async move {
        let (_world, [new, ..]) = releases(&sim);
        let (began, mut times) = (sim.wall_clock(), BTreeSet::new());
        // The next push finds a job that runs, has ended, is dead, has failed or has not started.
        let ends = [End::Finished, End::given_up("no"), End::failed("no", HOUR), End::GivenBack];
        for end in ends.iter().cycle().take(8) {
            new.push(replacement("a", None, "first")).await;
            let first = new.take().await;
            new.push(replacement("a", None, "replaced")).await;
            new.push(replacement("a", None, "successor")).await;
            new.end(&first, end.clone()).await;
            let successor = new.attempt(end.clone()).await;
            assert_eq!(successor.payload, b"successor");
            assert!(times.insert(first.pushed_at) && times.insert(successor.pushed_at));
        }
        assert_eq!(sim.wall_clock(), began);
    });
}

#[test]
fn a_take_says_how_long_a_job_was_ready_in_both_formats() {
    Sim::run(0, |sim| async move {
        let (_world, [new, ..]) = releases(&sim);
        for group in [None, Some("ada".to_owned())] {
            let mut job = replacement("a", None, "a");
            (job.replace, job.group) = (job.replace.filter(|_| group.is_some()), group);
            new.push(job).await;
            new.attempt(End::failed("busy", HOUR)).await;
            sim.sleep(MINUTE).await;
            assert_eq!(new.control(Command::RunNow(ids("a"), None)).await, 1);
            sim.sleep(Duration::from_secs(7)).await;
            let waited = new.attempt(End::Finished).await.waited.unwrap();
            assert_eq!(waited.as_secs_f64().round(), 7.0);
        }
    });
}

#[test]
fn a_take_of_several_calls_reports_all_overruled_outcomes() {
    Sim::run(0, |sim| async move {
        let (_world, [new, ..]) = releases(&sim);
        let ended = |fence| Ended::new(Start::new("gone", fence), End::Finished);
        let taken = new.store.take(&new.info, (1..=250).map(ended).collect(), 0).await.unwrap();
        assert!(taken.overruled.into_iter().eq((1..=250).map(|fence| (fence, Hold::Lost))));
    });
}

#[test]
fn reads_and_commands_neither_store_nor_apply_their_limits() {
    Sim::run(0, |sim| async move {
        let (world, [new, ..]) = releases(&sim);
        let builder = JobQueue::builder("jobs").lease(HOUR).remember(MINUTE, 1).max_running(1);
        let builder = builder.max_result_size(1).max_result_bytes(1);
        let store = RedisJobs::new(&world.client());
        let admin = Process {
            info: info(&builder.build(&sim, store.clone()).unwrap()),
            store: Arc::new(store),
        };
        for id in ["done", "a", "b"] {
            new.push(job(id, None)).await;
        }
        new.attempt(End::succeeded("result")).await;
        assert_eq!(admin.control(Command::Cancel(ids("a"))).await, 1);
        assert_eq!(admin.store.remove(&admin.info, ids("b")).await.unwrap(), 1);
        assert_eq!(admin.store.counts(&admin.info).await.unwrap().remembered, 3);
        assert_eq!(admin.find("done").await.result.unwrap(), b"result");
        for (field, value) in [("lease", "60000000"), ("format", "1")] {
            let stored = world.redis.call(&[b"HGET", b"mtaio:jobs:{jobs}", field.as_bytes()]);
            assert_eq!(stored, Reply::Bulk(value.into()), "{field}");
        }
        let taken = admin.store.take(&admin.info, Vec::new(), 0).await.unwrap();
        assert_eq!(taken.counts.remembered, 1);
    });
}
