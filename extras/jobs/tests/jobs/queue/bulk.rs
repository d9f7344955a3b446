//! `run_now`, bulk actions and the summary of errors.

use std::time::Duration;

use futures_util::future::join;
use mtaio::CancellationToken;
use mtaio::time::Backoff;
use mtaio_jobs::store::{QueueInfo, StoreFuture};
use mtaio_jobs::{DelayReason, GiveUp, Job, JobExt, JobQueue, JobState, MemoryStore};
use mtaio_runtime::{Runtime, RuntimeExt};
use mtaio_sim::Sim;

use crate::support::proxy::{Call, Hook, Proxy};
use crate::support::stores::{Notes, builder, queues, stores};

const SECOND: Duration = Duration::from_secs(1);
const HOUR: Duration = Duration::from_hours(1);

/// Fails permanently, with the job's value as the error.
async fn give_up(job: Job<String>) -> Result<(), GiveUp> {
    Err(GiveUp::new(job.into_inner()))
}

/// Adds a dead job for each error. Their ids count from 0.
pub(crate) async fn add_dead(queue: &JobQueue<String>, errors: impl IntoIterator<Item = String>) {
    for (id, error) in errors.into_iter().enumerate() {
        queue.push(&error).id(id).await.unwrap();
    }
    queue.run(1, give_up).until_idle().await.into_result().unwrap();
}

fn outage(jobs: usize) -> impl Iterator<Item = String> {
    (0..jobs).map(|number| format!("mail {number}: status 503"))
}

pub(crate) async fn ids(queue: &JobQueue<String>, state: JobState) -> Vec<String> {
    queue.list(state).await.unwrap().jobs.into_iter().map(|job| job.id).collect()
}

fn in_memory(rt: &impl Runtime) -> JobQueue<String> {
    builder("tests").build(rt, MemoryStore::new()).unwrap()
}

#[test]
fn an_action_changes_only_the_jobs_that_pass_every_filter() {
    Sim::run(0, |rt| async move {
        for queue in queues(&rt) {
            for (id, group, error) in [
                ("a", "acme", "status 503"),
                ("b", "acme", "no such user"),
                ("c", "globex", "status 503"),
                ("d", "globex", "status 503"),
                ("e", "globex", "status 404"),
            ] {
                queue.push(&error.to_owned()).id(id).key(id).group(group).await.unwrap();
            }
            queue.run(1, give_up).until_idle().await.into_result().unwrap();
            let dead = || queue.select(JobState::Dead);
            assert_eq!(dead().count().await.unwrap(), 5);
            assert_eq!(dead().error_contains("503").count().await.unwrap(), 3);

            let outage = dead().group("acme").error_contains("503");
            assert_eq!((outage.retry().await.unwrap(), outage.retry().await.unwrap()), (1, 0));
            assert_eq!(ids(&queue, JobState::Waiting).await, ["a"]);
            assert_eq!(dead().key("d").cancel().await.unwrap(), 1);
            assert_eq!(dead().error_pattern("status 404").remove().await.unwrap(), 1);
            // The groups took turns.
            assert_eq!(ids(&queue, JobState::Dead).await, ["c", "b"]);
            assert_eq!(queue.select(JobState::Waiting).remove().await.unwrap(), 1);
            assert_eq!(queue.select(JobState::Cancelled).count().await.unwrap(), 3);
        }
    });
}

#[test]
fn a_job_that_dies_again_is_retried_only_once() {
    Sim::run(0, |rt| async move {
        let queue = in_memory(&rt);
        add_dead(&queue, outage(1_100)).await;
        let stop = CancellationToken::new();
        let retrying = async {
            let retried = queue.select(JobState::Dead).spread_over(SECOND).retry().await;
            rt.sleep(SECOND).await;
            stop.cancel();
            retried.unwrap()
        };
        let (retried, report) =
            join(retrying, queue.run(8, give_up).until(&stop).into_future()).await;
        assert_eq!((retried, report.given_up), (1_100, 1_100));
    });
}

#[test]
fn a_spread_action_is_even_and_spares_jobs_that_have_moved_on() {
    Sim::run(0, |rt| async move {
        let queue = in_memory(&rt);
        add_dead(&queue, outage(100)).await;
        let selection = queue.select(JobState::Dead).spread_over(100 * SECOND);
        let meddling = async {
            rt.sleep(SECOND * 99 / 2).await;
            assert_eq!(queue.counts().await.unwrap().dead, 50);
            // One job dies again, another is waiting, and a third is new.
            queue.retry("98").await.unwrap();
            queue.push(&"new".to_owned()).id("new").await.unwrap();
            queue.run(1, give_up).until_idle().await.into_result().unwrap();
            queue.retry("99").await.unwrap();
        };
        assert_eq!(join(selection.remove(), meddling).await.0.unwrap(), 98);
        assert_eq!(ids(&queue, JobState::Dead).await, ["98", "new"]);
        assert_eq!(ids(&queue, JobState::Waiting).await, ["99"]);
    });
}

/// Delays every call by a second.
pub(crate) struct Slow;

impl Hook for Slow {
    fn around<'a, T: Send + 'a>(
        &'a self,
        _: Call,
        queue: &'a QueueInfo,
        next: StoreFuture<'a, T>,
    ) -> StoreFuture<'a, T> {
        Box::pin(async move {
            queue.rt().sleep(SECOND).await;
            next.await
        })
    }
}

#[test]
fn removing_dead_jobs_spares_one_that_is_retried_at_the_last_moment() {
    for is_selection in [false, true] {
        Sim::run(0, |rt| async move {
            let store = MemoryStore::new();
            let queue = builder("tests").build(&rt, store.clone()).unwrap();
            let slow =
                builder::<String>("tests").build(&rt, Proxy::with_hook(store, Slow)).unwrap();
            add_dead(&queue, outage(2)).await;
            let removing = async {
                match is_selection {
                    true => slow.select(JobState::Dead).remove().await,
                    false => slow.remove_all_dead().await,
                }
            };
            // Both make two reads before they remove.
            let retrying = async {
                rt.sleep(SECOND * 5 / 2).await;
                queue.retry("1").await.unwrap()
            };
            let (removed, was_retried) = join(removing, retrying).await;
            assert_eq!((removed.unwrap(), was_retried), (1, true));
            assert_eq!(ids(&queue, JobState::Waiting).await, ["1"]);
        });
    }
}

#[test]
fn run_now_ends_only_the_delays_that_it_names() {
    Sim::run(0, |rt| async move {
        for store in stores() {
            let queue =
                builder("tests").backoff(Backoff::constant(HOUR)).build(&rt, store).unwrap();
            for id in ["failed", "behind"] {
                queue.push(&id.to_owned()).id(id).key("ada").await.unwrap();
            }
            queue.push(&"snoozed".to_owned()).id("snoozed").await.unwrap();
            queue.push(&"reminder".to_owned()).id("reminder").delay(HOUR).await.unwrap();
            let notes = Notes::default();
            let work = async |job: Job<String>| {
                notes.add(format!("{} {}", *job, job.attempt()));
                match (job.as_str(), job.attempt()) {
                    ("failed", 1) => anyhow::bail!("status 503"),
                    ("snoozed", _) => Err(job.snooze(HOUR).into()),
                    _ => Ok(()),
                }
            };
            queue.run(1, work).until_idle().await.into_result().unwrap();

            let delayed = || queue.select(JobState::Delayed);
            assert_eq!(delayed().delay_reason(DelayReason::Snoozed).count().await.unwrap(), 1);
            assert_eq!(delayed().awaiting_retry().run_now().await.unwrap(), 1);
            queue.run(1, work).until_idle().await.into_result().unwrap();
            assert_eq!(notes.all(), ["failed 1", "snoozed 1", "failed 2", "behind 1"]);

            assert!(queue.run_now("reminder").await.unwrap());
            for id in ["reminder", "failed", "unknown", ""] {
                assert!(!queue.run_now(id).await.unwrap(), "{id}");
            }
            assert_eq!(ids(&queue, JobState::Waiting).await, ["reminder"]);
            assert_eq!(ids(&queue, JobState::Delayed).await, ["snoozed"]);
        }
    });
}

#[test]
fn a_job_that_expires_again_keeps_its_error() {
    Sim::run(0, |rt| async move {
        let queue = builder("tests").expire_after(SECOND).build(&rt, MemoryStore::new()).unwrap();
        add_dead(&queue, ["down".to_owned()]).await;
        rt.sleep(HOUR).await;
        for _ in 0..2 {
            assert_eq!(queue.select(JobState::Dead).retry().await.unwrap(), 1);
            assert_eq!(queue.run(1, give_up).until_idle().await.given_up, 1);
            assert_eq!(
                queue.status("0").await.unwrap().last_error.unwrap(),
                "the job has expired: it did not start within 1s; an earlier error: down"
            );
        }
    });
}

#[test]
fn errors_are_grouped_without_their_ids_and_numbers() {
    let long = "é".repeat(400);
    let cases = [
        (
            "can't mail ada@example.com: HTTP/1.1 503 after 1.5s.",
            "can't mail *: HTTP/* 503 after *.",
        ),
        ("order 0192f3a1-7c4e-7abc-8def-0123456789ab not found", "order * not found"),
        ("user 503 got status: 404", "user * got status: 404"),
        (
            "panicked at src/mail.rs:42:9: missing field `to`",
            "panicked at src/mail.rs:*:*: missing field `to`",
        ),
        ("part 512 of 530: 403 Forbidden", "part * of *: 403 Forbidden"),
        (
            r#"can't decode the job: invalid type: string "Ada \"L\"", expected a map at line 1"#,
            r#"can't decode the job: invalid type: string "*", expected a map at line *"#,
        ),
        (&long, &long[..500]),
        ("", ""),
    ];
    for (error, pattern) in cases.map(|(error, pattern)| (error.to_owned(), pattern.to_owned())) {
        Sim::run(0, |rt| async move {
            let queue = in_memory(&rt);
            add_dead(&queue, [error.clone()].into_iter().chain(outage(3))).await;
            let summary = queue.select(JobState::Dead).errors().await.unwrap();
            let found: Vec<_> = summary
                .errors
                .iter()
                .map(|error| (&*error.pattern, error.count, &*error.example_id, &*error.example))
                .collect();
            let mails = ("mail *: status 503", 3, "1", "mail 0: status 503");
            assert_eq!(found, [mails, (&pattern, 1, "0", &error)]);
            assert_eq!((summary.others, summary.is_truncated), (0, false));
            let selection = queue.select(JobState::Dead).error_pattern(pattern);
            assert_eq!(selection.count().await.unwrap(), 1);
        });
    }
}

#[test]
fn a_summary_of_errors_is_bounded() {
    Sim::run(0, |rt| async move {
        let queue = in_memory(&rt);
        add_dead(&queue, (1..=110).map(|length| "x".repeat(length))).await;
        let summary = queue.select(JobState::Dead).errors().await.unwrap();
        assert_eq!((summary.errors.len(), summary.others, summary.is_truncated), (100, 10, false));

        let value = String::new();
        queue.push_all((0..20_001).map(|_| queue.push(&value))).await.unwrap();
        let summary = queue.select(JobState::Waiting).errors().await.unwrap();
        assert_eq!((summary.others, summary.is_truncated), (20_000, true));
    });
}

#[test]
fn an_action_that_does_not_apply_is_an_error() {
    Sim::run(0, |rt| async move {
        let queue = in_memory(&rt);
        for (result, expected) in [
            (queue.select(JobState::Waiting).retry().await, "Waiting, expected Dead"),
            (queue.select(JobState::Dead).run_now().await, "Dead, expected Delayed"),
            (queue.select(JobState::Delayed).run_now().await, "such as `awaiting_retry()`"),
            (queue.select(JobState::Dead).awaiting_retry().count().await, "Dead, expected Delayed"),
            (queue.select(JobState::Succeeded).remove().await, "Succeeded, expected Waiting"),
            (queue.select(JobState::Dead).group("").cancel().await, "expected 1 to 200 bytes"),
        ] {
            let message = result.unwrap_err().to_string();
            assert!(message.contains(expected), "{message}");
        }
    });
}

#[tokio::test]
async fn an_action_can_be_spawned() {
    let queue = in_memory(&mtaio_tokio::Tokio::current().unwrap());
    add_dead(&queue, outage(2)).await;
    let selection = queue.select(JobState::Dead);
    let task = tokio::spawn(async move {
        (selection.errors().await.unwrap().errors.len(), selection.retry().await.unwrap())
    });
    assert_eq!(task.await.unwrap(), (1, 2));
}
