//! The hooks before each push and around each attempt.

use std::panic::resume_unwind;
use std::sync::Arc;

use anyhow::Result;
use mtaio_jobs::{
    GiveUp, Job, JobExt, JobKind, JobState, Jobs, JobsBuilder, MemoryStore, Overlap, PendingAttempt,
};
use mtaio_runtime::{Runtime, RuntimeExt};
use mtaio_sim::Sim;
use mtaio_test::log::set_subscriber;
use mtaio_test::on_every_runtime;
use serde::{Deserialize, Serialize};
use tracing::Instrument;

use crate::running::spans::spans_to;
use crate::support::simulated::secs;
use crate::support::stores::Notes;

tokio::task_local! {
    static REQUEST: String;
}

struct App {
    jobs: Jobs<Arc<Self>>,
    notes: Notes,
}

#[derive(Debug, Serialize, Deserialize)]
enum Task {
    Succeeds,
    Pushes,
    GivesUp,
    Snoozes,
    Sleeps,
}

impl JobKind for Task {
    const NAME: &str = "task";
}

async fn task(job: Job<Task>, app: Arc<App>) -> Result<()> {
    app.notes.add(REQUEST.try_with(String::clone).unwrap_or_else(|_| "handler".to_owned()));
    match *job {
        Task::Succeeds => {}
        Task::Pushes => drop(app.jobs.push(&Task::Succeeds).await?),
        Task::GivesUp => return Err(GiveUp::new("malformed").into()),
        Task::Snoozes => return Err(job.snooze(secs(60)).into()),
        Task::Sleeps => job.sleep("nap", secs(60)).await?,
    }
    Ok(())
}

type Builder = JobsBuilder<Arc<App>>;

fn open(rt: &impl Runtime, notes: &Notes, hooks: impl FnOnce(Builder) -> Builder) -> Arc<App> {
    let jobs = hooks(Jobs::builder(rt, MemoryStore::new()).register(task));
    Arc::new(App { jobs: jobs.build().unwrap(), notes: notes.clone() })
}

fn traced(jobs: Builder) -> Builder {
    jobs.before_push(|push| {
        if let Ok(request) = REQUEST.try_with(String::clone) {
            push.set_header("request", request);
        }
    })
    .around_attempt(async |attempt| {
        let request = attempt.header("request").unwrap_or(attempt.id()).to_owned();
        let span = tracing::info_span!(target: "mtaio::jobs", "request", id = request);
        REQUEST.scope(request, attempt.run()).instrument(span).await
    })
}

async fn a_context_follows_every_push_and_the_jobs_of_jobs<R: Runtime>(rt: R) {
    let app = open(&rt, &Notes::default(), traced);
    let jobs = &app.jobs;
    let request = async {
        jobs.push(&Task::Pushes).await?;
        jobs.push_all([jobs.push(&Task::Succeeds), jobs.push(&Task::Succeeds)]).await?;
        anyhow::Ok(jobs.queue()?.push(&Task::Succeeds).await?)
    };
    REQUEST.scope("r1".to_owned(), request).await.unwrap();
    jobs.workers(2, app.clone()).until_empty().await.into_result().unwrap();
    assert_eq!(app.notes.all(), ["r1"; 5]);
}

on_every_runtime!(a_context_follows_every_push_and_the_jobs_of_jobs);

#[test]
fn a_hooks_span_lies_between_the_job_span_and_the_handler() {
    let notes = Notes::default();
    let _guard = set_subscriber(spans_to(&notes));
    Sim::run(0, async |sim| {
        let app = open(&sim, &notes, traced);
        app.jobs.push(&Task::Succeeds).header("request", "r1").await.unwrap();
        app.jobs.drain(app.clone()).await.unwrap();
    });
    assert_eq!(notes.all()[1..6], ["enter", "request id=\"r1\"", "enter", "r1", "exit"]);
}

#[test]
fn push_hooks_run_in_order_for_schedules_and_respect_the_limits() {
    Sim::run(0, async |sim| {
        let app = open(&sim, &Notes::default(), |jobs| {
            traced(jobs).before_push(|push| push.set_header("request", "cron")).before_push(
                |push| {
                    let request = format!("{} {}", push.header("request").unwrap(), push.kind());
                    push.set_header("request", request);
                },
            )
        });
        let full = app.jobs.push(&Task::Succeeds).header("a", "x".repeat(8_191));
        assert!(full.await.unwrap_err().to_string().starts_with("invalid `headers`"));

        let schedule = app.jobs.schedule("* * * * *", |_| Task::Succeeds).unwrap();
        let _schedule = schedule.overlap(Overlap::Queue).start().unwrap();
        sim.sleep(secs(61)).await;
        app.jobs.workers(1, app.clone()).until_idle().await.into_result().unwrap();
        assert_eq!(app.notes.all(), ["cron task"]);
    });
}

#[test]
fn attempt_hooks_nest_and_change_no_outcome() {
    Sim::run(0, async |sim| {
        let notes = Notes::default();
        let noting = |jobs: Builder, name: &'static str| {
            let notes = notes.clone();
            jobs.around_attempt(async move |attempt| {
                assert_eq!(
                    (attempt.kind(), attempt.group(), attempt.number()),
                    ("task", Some("acme"), 1)
                );
                notes.add(name);
                let finished = attempt.run().await;
                notes.add(format!("{name} failed: {}", finished.error().is_some()));
                finished
            })
        };
        let app = open(&sim, &notes, |jobs| noting(noting(jobs, "outer"), "inner"));
        for task in [Task::GivesUp, Task::Snoozes, Task::Sleeps, Task::Succeeds] {
            app.jobs.push(&task).group("acme").await.unwrap();
        }

        let report = app.jobs.workers(1, app.clone()).until_idle().await;
        assert_eq!((report.given_up, report.snoozed, report.succeeded), (1, 2, 1));
        assert_eq!(
            notes.all()[..5],
            ["outer", "inner", "handler", "inner failed: true", "outer failed: true"]
        );
        assert_eq!(notes.all().last().unwrap(), "outer failed: false");
    });
}

#[test]
fn a_hook_that_panics_or_hangs_fails_its_attempt() {
    Sim::run(0, async |sim| {
        let app = open(&sim, &Notes::default(), |jobs| {
            jobs.around_attempt(|attempt: PendingAttempt| match attempt.id() {
                "panicked" => resume_unwind(Box::new("planted")),
                _ => std::future::pending(),
            })
            .defaults(|queue| queue.timeout(secs(5)).max_attempts(1))
        });
        let ids = ["panicked", "timed out"];
        app.jobs.push_all(ids.map(|id| app.jobs.push(&Task::Succeeds).id(id))).await.unwrap();
        app.jobs.workers(1, app.clone()).until_empty().await.into_result().unwrap();

        for job in app.jobs.queue::<Task>().unwrap().statuses(ids).await.unwrap() {
            assert_eq!(job.state, JobState::Dead);
            assert!(job.last_error.unwrap().contains(&job.id));
        }
    });
}

#[test]
fn a_cancelled_job_is_undone_in_its_context() {
    Sim::run(0, async |sim| {
        let undo = async |_: Job<Task>, app: Arc<App>| {
            app.notes.add(format!("undo {}", REQUEST.get()));
            anyhow::Ok(())
        };
        let app = open(&sim, &Notes::default(), |jobs| traced(jobs).on_cancel(undo));
        app.jobs.push(&Task::Sleeps).id("a").header("request", "r1").await.unwrap();
        app.jobs.workers(1, app.clone()).until_idle().await.into_result().unwrap();

        assert!(app.jobs.queue::<Task>().unwrap().cancel("a").await.unwrap());
        app.jobs.drain(app.clone()).await.unwrap();
        assert_eq!(app.notes.all(), ["r1", "undo r1"]);
    });
}
