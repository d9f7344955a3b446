//! The effects of the `POST` routes, and the checks that guard them.

use std::future::pending;
use std::time::Duration;

use http::Request;
use mtaio_jobs::{GiveUp, Job, JobExt, JobState};
use mtaio_runtime::RuntimeExt;
use mtaio_sim::Sim;

use super::{admin_of, changed, error, get, give_up_on_all, parse, post, queue, send};

const ACTIONS: [&str; 7] = [
    "pause",
    "resume",
    "groups/ada/pause",
    "groups/ada/resume",
    "jobs/1/retry",
    "jobs/1/restart",
    "jobs/1/cancel",
];

#[test]
fn queues_and_groups_are_paused_and_resumed() {
    Sim::run(0, |rt| async move {
        let mails = queue(&rt, "mails");
        let admin = admin_of(&mails).allow_actions().build().unwrap();
        let paused = async || {
            (
                mails.counts().await.unwrap().is_paused,
                mails.group("ada").counts().await.unwrap().is_paused,
            )
        };
        for (action, expected) in
            ACTIONS.iter().zip([(true, false), (false, false), (false, true), (false, false)])
        {
            let path = format!("/queues/mails/{action}");
            assert_eq!(post(&admin, &path).await, changed(true));
            assert_eq!(post(&admin, &path).await, changed(false));
            assert_eq!(paused().await, expected, "{action}");
        }
    });
}

#[test]
fn a_retry_keeps_the_steps_and_a_restart_deletes_them() {
    Sim::run(0, |rt| async move {
        let mails = queue(&rt, "mails");
        let admin = admin_of(&mails).allow_actions().build().unwrap();
        let work = async |job: Job<String>| -> anyhow::Result<()> {
            job.step("render", async |_| anyhow::Ok(())).await?;
            Err(GiveUp::new("bounced").into())
        };
        mails.push(&String::new()).id("1").await.unwrap();
        for (action, steps) in [("retry", 1), ("restart", 0)] {
            mails.run(1, work).until_idle().await.into_result().unwrap();
            let path = format!("/queues/mails/jobs/1/{action}");
            assert_eq!(post(&admin, &path).await, changed(true));
            let job = mails.status("1").await.unwrap();
            assert_eq!((job.state, job.steps.len()), (JobState::Waiting, steps));
            assert_eq!(
                post(&admin, &path).await,
                error(409, r#"job "1" has the state waiting, expected dead"#)
            );
            let unknown = post(&admin, &format!("/queues/mails/jobs/2/{action}")).await;
            assert_eq!(unknown, error(404, r#"no such job: "2""#));
        }
    });
}

#[test]
fn a_job_is_cancelled_unless_it_has_succeeded() {
    Sim::run(0, |rt| async move {
        let mails = queue(&rt, "mails");
        let admin = admin_of(&mails).allow_actions().build().unwrap();
        for id in ["done", "running", "waiting"] {
            mails.push(&String::new()).id(id).await.unwrap();
        }
        let workers = mails.clone();
        let work = async |job: Job<String>| {
            if job.id() == "done" { anyhow::Ok(()) } else { pending().await }
        };
        let _run = rt.spawn(async move { workers.run(1, work).await });
        rt.sleep(Duration::from_secs(1)).await;

        let cancel =
            async |id: &str| post(&admin, &format!("/queues/mails/jobs/{id}/cancel")).await;
        for id in ["waiting", "running"] {
            assert_eq!((cancel(id).await, cancel(id).await), (changed(true), changed(false)));
        }
        assert_eq!(get(&admin, "/queues/mails/jobs/running").await["cancelling"], true);
        for id in ["waiting", "running"] {
            assert_eq!(mails.wait(id).await.unwrap().state, JobState::Cancelled);
        }
        let message =
            r#"job "done" has the state succeeded, expected waiting, running, delayed or dead"#;
        assert_eq!(cancel("done").await, error(409, message));
        assert_eq!(cancel("other").await.0, 404);
    });
}

#[test]
fn an_action_needs_permission_a_post_and_the_json_content_type() {
    Sim::run(0, |rt| async move {
        let mails = queue(&rt, "mails");
        mails.push(&String::new()).id("1").group("ada").await.unwrap();
        give_up_on_all(&mails).await;
        let before = mails.counts().await.unwrap();
        let read_only = admin_of(&mails).show_payloads().build().unwrap();
        let admin = admin_of(&mails).allow_actions().build().unwrap();
        for action in ACTIONS {
            let path = format!("/queues/mails/{action}");
            let message = "the admin service is read-only: build it with `allow_actions()`";
            assert_eq!(post(&read_only, &path).await, error(403, message));
            let message = r#"invalid `Content-Type`: "", expected application/json"#;
            assert_eq!(parse(&send(&admin, Request::post(&path)).await), error(415, message));
            let forms = [
                "application/x-www-form-urlencoded",
                "multipart/form-data",
                "text/plain; a=application/json",
            ];
            for content_type in forms.into_iter().chain(["application/jsonp"]) {
                let response =
                    send(&admin, Request::post(&path).header("content-type", content_type)).await;
                assert_eq!(response.status(), 415, "{content_type}");
            }
            for method in ["GET", "HEAD", "OPTIONS", "PUT"] {
                let request =
                    Request::post(&path).method(method).header("content-type", "application/json");
                let response = send(&admin, request).await;
                assert_eq!(response.status(), 405, "{method}");
                assert_eq!(response.headers()["allow"], "POST");
            }
            assert_eq!(mails.counts().await.unwrap(), before, "{action}");
        }
        let request = Request::post("/queues/mails/pause")
            .header("content-type", "Application/JSON ; charset=utf-8");
        assert_eq!(parse(&send(&admin, request).await), changed(true));
    });
}
