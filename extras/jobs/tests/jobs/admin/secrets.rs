//! Neither a queue nor the admin service shows a job's value, headers, steps or result.

use std::fmt;
use std::time::Duration;

use http::Request;
use mtaio::time::timeout;
use mtaio_jobs::admin::Admin;
use mtaio_jobs::store::StoreError;
use mtaio_jobs::{FailedJob, FileStore, Job, JobExt, JobQueue, MemoryDisk, MemoryStore};
use mtaio_sim::Sim;
use mtaio_test::canary::{CANARY, Search, Texts};
use mtaio_test::log::{Recorder, set_subscriber};
use serde::{Deserialize, Serialize};

use super::send;
use super::stores::Outage;

#[derive(Clone, Serialize, Deserialize)]
struct Token(String);

impl fmt::Debug for Token {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Token(redacted)")
    }
}

/// Stores a step and a result. Fails unless the job's id is `good`.
async fn handle(job: Job<Token>, texts: &Texts) -> anyhow::Result<()> {
    texts.debug(&job); // As `#[tracing::instrument]` does.
    job.step("log in", async |_| anyhow::Ok(Token(CANARY.to_owned()))).await?;
    job.set_result(CANARY)?;
    anyhow::ensure!(job.id() == "good", "the server hung up");
    Ok(())
}

#[test]
fn no_text_has_the_data_of_a_job() {
    Sim::run(0, async |rt| {
        let search = Search::start(&rt);
        let texts = search.texts().clone();
        let on_dead = async move |job: FailedJob<Token>| {
            texts.debug(&job);
            Err::<(), _>("nobody is on call")
        };
        let disk = MemoryDisk::new();
        let store = FileStore::open_on(&disk).unwrap();
        let queue = JobQueue::builder("hooks").max_attempts(2).max_jobs(2).on_dead(on_dead);
        let queue = queue.build(&rt, store.clone()).unwrap();
        let watched = queue.clone();
        search.registry().watch("hooks", move || watched.stats()).unwrap();

        let token = Token(CANARY.to_owned());
        let push = |id| queue.push(&token).id(id).header("authorization", CANARY);
        search.texts().debug(&push("good"));
        push("good").await.unwrap();
        push("bad").await.unwrap();
        search.texts().error(&push("one too many").await.unwrap_err());
        search.texts().error(&push("long").header("a", CANARY.repeat(9_000)).await.unwrap_err());
        let large = Token(CANARY.repeat(50_000));
        search.texts().error(&queue.push(&large).await.unwrap_err());

        let run = queue.run(1, |job| handle(job, search.texts()));
        search.texts().debug(&run.until_empty().await);
        search.texts().error(&queue.status("bad").await.unwrap().into_result().unwrap_err());

        let admin = Admin::builder().authorize(|_| true).queue(&queue).build().unwrap();
        for path in [
            "/",
            "/overview",
            "/jobs/bad",
            "/queues/hooks",
            "/queues/hooks/jobs?state=dead",
            "/queues/hooks/jobs/good",
            "/queues/hooks/jobs/bad",
            "/queues/hooks/errors?state=dead",
        ] {
            let response = send(&admin, Request::get(path).header("cookie", CANARY)).await;
            assert_eq!(response.status(), 200, "{path}: {}", response.body());
            search.texts().add(response.into_body());
        }

        search.texts().debug(&(&queue, admin, store, disk));
        search.finish(&[
            r#"Job { value: Token(redacted), id: "bad", attempt: 2"#,
            r#"headers: ["authorization"]"#,
            r#"steps: ["log in"]"#,
            "a job failed and will be retried",
            "the on_dead hook failed",
            "a push was rejected",
            r#":"the server hung up""#,
            r#"name="hooks""#,
        ]);
    });
}

#[test]
fn no_text_has_a_string_that_fails_to_decode() {
    Sim::run(0, async |rt| {
        let search = Search::start(&rt);
        let store = MemoryStore::new();
        let before = JobQueue::builder("hooks").build(&rt, store.clone()).unwrap();
        let url = format!("https://{CANARY}.test/\", expected {CANARY}");
        before.push(&url).id("old").await.unwrap();

        // A deploy has changed the type.
        let queue = JobQueue::builder("hooks").max_attempts(2).build(&rt, store).unwrap();
        let run = queue.run(1, async |_: Job<u32>| anyhow::Ok(()));
        search.texts().debug(&run.until_empty().await);

        let admin = Admin::builder().authorize(|_| true).queue(&queue).build().unwrap();
        for path in ["/queues/hooks/jobs/old", "/queues/hooks/errors?state=dead"] {
            search.texts().add(send(&admin, Request::get(path)).await.into_body());
        }
        search.finish(&[
            "a job failed permanently",
            r#":"can't decode the job: invalid type: string \"*\", expected u32 at line 1"#,
        ]);
    });
}

#[test]
fn a_line_break_in_the_error_of_a_store_is_escaped() {
    let log = Recorder::warnings();
    let _guard = set_subscriber(log.clone());
    let errors: [fn() -> StoreError; 3] = [
        || StoreError::NoSpace { reason: "full\nERROR forged".into() },
        || StoreError::unavailable("down\nERROR forged"),
        || StoreError::damaged("torn\nERROR forged"),
    ];
    Sim::run(0, async |sim| {
        for error in errors {
            let queue = Outage::Failing(error).queue(&sim, "mails");
            queue.push(&String::new()).await.unwrap_err();
            let run = queue.run(1, async |_: Job<String>| anyhow::Ok(()));
            let _ = timeout(&sim, Duration::from_secs(1), run.into_future()).await;
        }
    });

    let lines: Vec<_> = log.events().iter().map(|event| event.line("")).collect();
    for message in ["a push was rejected", "a call to the job store failed", "workers are stopping"]
    {
        let is_escaped = |line: &String| line.contains(message) && line.contains(r"\nERROR forged");
        assert!(lines.iter().any(is_escaped), "expected {message:?} in {lines:#?}");
    }
    assert!(!lines.concat().contains('\n'), "{lines:#?}");
}
