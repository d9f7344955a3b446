//! Filters, bulk actions, `run_now` and schedules.

use std::time::{Duration, UNIX_EPOCH};

use http::Request;
use mtaio::time::Backoff;
use mtaio_jobs::store::{QueueInfo, StoreFuture};
use mtaio_jobs::{GiveUp, Job, JobExt, JobQueue, JobState, MemoryStore, Overlap};
use mtaio_runtime::{Runtime, RuntimeExt};
use mtaio_sim::{Explore, Sim};
use serde_json::{Value, json};

use super::stores::UNREACHABLE;
use super::{
    HOUR, admin_of, changed, each, encode, error, get, give_up_on_all, parse, post, queue, send,
    try_get,
};
use crate::support::proxy::{Call, Hook, Proxy};

const SECOND: Duration = Duration::from_secs(1);

/// A queue of dead jobs. Every tenth has died of a bug, and the others of an outage.
async fn after_an_outage(rt: &impl Runtime, jobs: usize) -> JobQueue<String> {
    let mails = queue(rt, "mails");
    for id in 0..jobs {
        let error =
            if id % 10 == 9 { "no template".to_owned() } else { format!("mail {id}: HTTP 503") };
        mails.push(&error).id(id).key(id % 2).await.unwrap();
    }
    give_up_on_all(&mails).await;
    mails
}

fn progress(reply: &Value) -> Value {
    json!(["state", "total", "done", "changed"].map(|key| &reply["bulk"][key]))
}

#[test]
fn dead_jobs_are_summarized_counted_and_retried_by_their_error() {
    Sim::run(0, |rt| async move {
        let mails = after_an_outage(&rt, 30).await;
        let admin = admin_of(&mails).allow_actions().build().unwrap();
        let errors = json!([
            { "pattern": "mail *: HTTP 503", "count": 27, "example_id": "0", "example": "mail 0: HTTP 503" },
            { "pattern": "no template", "count": 3, "example_id": "9", "example": "no template" },
        ]);
        let summary = get(&admin, "/queues/mails/errors?state=dead").await;
        assert_eq!(summary, json!({ "errors": errors, "others": 0, "truncated": false }));

        let outage = format!("state=dead&error_pattern={}", encode("mail *: HTTP 503"));
        let count = get(&admin, &format!("/queues/mails/count?{outage}")).await;
        assert_eq!(count, json!({ "count": 27, "truncated": false }));
        assert_eq!(get(&admin, "/queues/mails/bulk").await, json!({ "bulk": null }));
        for (path, jobs) in [
            (&*format!("retry?{outage}"), 27),
            (&*format!("retry?{outage}"), 0),
            ("cancel?state=waiting&key=1", 12),
            ("remove?state=dead&error=template", 3),
        ] {
            let (status, reply) = post(&admin, &format!("/queues/mails/bulk/{path}")).await;
            assert_eq!((status, progress(&reply)), (200, json!(["finished", jobs, jobs, jobs])));
        }
        let counts = mails.counts().await.unwrap();
        assert_eq!((counts.waiting, counts.dead), (15, 0));
    });
}

#[test]
fn a_filtered_list_has_each_match_once() {
    Sim::run(0, |rt| async move {
        let admin = admin_of(&after_an_outage(&rt, 50).await).build().unwrap();
        for (query, limit) in [("state=dead", 1), ("state=dead", 5), ("key=1", 2), ("key=1", 100)] {
            let (mut ids, mut after) = (Vec::new(), Some(String::new()));
            while let Some(position) = after {
                let query = format!("{query}&error=template&limit={limit}&after={position}");
                let page = get(&admin, &format!("/queues/mails/jobs?{query}")).await;
                let found = each(&page["jobs"], "id");
                assert!(found.len() <= limit, "{page}");
                ids.extend(found.into_iter().map(str::to_owned));
                after = page["next"].as_str().map(str::to_owned);
            }
            assert_eq!(ids, ["9", "19", "29", "39", "49"]);
        }
    });
}

#[test]
fn a_long_action_reports_its_progress_and_can_be_stopped() {
    Sim::run(0, |rt| async move {
        let mails = after_an_outage(&rt, 20).await;
        let admin = admin_of(&mails).allow_actions().build().unwrap();
        let retry = "/queues/mails/bulk/retry?state=dead&spread_over=200";
        assert_eq!(progress(&post(&admin, retry).await.1), json!(["running", 20, 1, 1]));
        rt.sleep(44 * SECOND).await;
        assert_eq!(
            progress(&get(&admin, "/queues/mails/bulk").await),
            json!(["running", 20, 5, 5])
        );
        let busy = "another bulk action is running on this queue: wait for it, or stop it";
        assert_eq!(post(&admin, retry).await, error(409, busy));

        assert_eq!(post(&admin, "/queues/mails/bulk/stop").await, changed(true));
        assert_eq!(post(&admin, "/queues/mails/bulk/stop").await, changed(false));
        rt.sleep(HOUR).await;
        assert_eq!(
            progress(&get(&admin, "/queues/mails/bulk").await),
            json!(["stopped", 20, 5, 5])
        );
        assert_eq!(mails.counts().await.unwrap().dead, 15);
        assert_eq!(progress(&post(&admin, retry).await.1), json!(["running", 15, 1, 1]));
        drop(admin);
        rt.sleep(HOUR).await;
        assert_eq!(mails.counts().await.unwrap().dead, 14);
    });
}

#[test]
fn a_bulk_action_reports_the_failure_of_its_store() {
    Sim::run(0, |rt| async move {
        let admin = admin_of(&UNREACHABLE.queue(&rt, "down"));
        let admin = admin.allow_actions().build().unwrap();
        let (_, reply) = post(&admin, "/queues/down/bulk/retry?state=dead").await;
        assert_eq!(progress(&reply), json!(["failed", null, 0, 0]));
        assert_eq!(reply["bulk"]["error"], "job store unavailable: connection refused");
    });
}

#[test]
fn a_bulk_action_whose_task_panics_does_not_block_the_next_one() {
    struct PanicsOnLookups;

    impl Hook for PanicsOnLookups {
        fn around<'a, T: Send + 'a>(
            &'a self,
            call: Call,
            _: &'a QueueInfo,
            next: StoreFuture<'a, T>,
        ) -> StoreFuture<'a, T> {
            assert!(!matches!(call, Call::Find), "planted");
            next
        }
    }

    Sim::explore(Explore::new().seeds(0..1).allow_unobserved_panics(), |rt| async move {
        let store = Proxy::with_hook(MemoryStore::new(), PanicsOnLookups);
        let mails = JobQueue::<String>::builder("mails").build(&rt, store).unwrap();
        mails.push(&String::new()).await.unwrap();
        let admin = admin_of(&mails).allow_actions().build().unwrap();
        for _ in 0..2 {
            let (_, reply) = post(&admin, "/queues/mails/bulk/cancel?state=waiting").await;
            assert_eq!(progress(&reply), json!(["failed", 1, 0, 0]));
        }
    });
}

#[test]
fn repairs_need_the_opt_in_and_the_content_type() {
    Sim::run(0, |rt| async move {
        let mails = after_an_outage(&rt, 3).await;
        let (read_only, admin) = (admin_of(&mails), admin_of(&mails).allow_actions());
        let (read_only, admin) = (read_only.build().unwrap(), admin.build().unwrap());
        for path in [
            "bulk/retry?state=dead",
            "bulk/cancel?state=dead",
            "bulk/remove?state=dead",
            "bulk/run_now?state=delayed&delay_reason=snoozed",
            "bulk/stop",
            "jobs/1/remove",
            "jobs/1/run_now",
            "schedules/nightly/trigger",
        ] {
            let path = format!("/queues/mails/{path}");
            assert_eq!(post(&read_only, &path).await.0, 403, "{path}");
            assert_eq!(try_get(&admin, &path).await.0, 405, "{path}");
            let form = Request::post(&path).header("content-type", "text/plain");
            assert_eq!(parse(&send(&admin, form).await).0, 415, "{path}");
        }
        assert_eq!(mails.counts().await.unwrap().dead, 3);
    });
}

#[test]
fn filters_do_not_see_hidden_values() {
    Sim::run(0, |rt| async move {
        let mails = queue(&rt, "mails");
        mails.push(&"secret".to_owned()).header("secret", "secret").await.unwrap();
        let work = async |job: Job<String>| -> anyhow::Result<()> {
            job.step("render", async |_| anyhow::Ok("secret".to_owned())).await?;
            Err(GiveUp::new("no template").into())
        };
        mails.run(1, work).until_idle().await.into_result().unwrap();
        let admin = admin_of(&mails).build().unwrap();
        for route in ["jobs", "count", "errors"] {
            let path = format!("/queues/mails/{route}?state=dead");
            assert!(!get(&admin, &path).await.to_string().contains("secret"));
            for filter in ["error", "search", "error_pattern", "key", "group"] {
                let guess = async |text| get(&admin, &format!("{path}&{filter}={text}")).await;
                assert_eq!(guess("secret").await, guess("public").await);
            }
            assert_eq!(try_get(&admin, &format!("{path}&payload=secret")).await.0, 400);
        }
    });
}

#[test]
fn an_ambiguous_selection_is_rejected() {
    Sim::run(0, |rt| async move {
        let mails = after_an_outage(&rt, 1).await;
        let admin = admin_of(&mails).allow_actions().build().unwrap();
        for (path, message) in [
            ("remove", r#"`state`: "", expected one of running, waiting, delayed, dead"#),
            ("retry?state=waiting", r#"`state`: "waiting", expected one of dead"#),
            ("remove?state=dead&group=", r#"`group`: "", expected a value"#),
            ("remove?state=dead&error", r#"`error`: "", expected a value"#),
            (
                "run_now?state=delayed",
                r#"`delay_reason`: "", expected one of scheduled, awaiting_retry, snoozed, sleeping"#,
            ),
            (
                "remove?state=dead&delay_reason=snoozed",
                r#"`delay_reason`: "snoozed", expected it only with `state=delayed`"#,
            ),
            (
                "retry?state=dead&spread_over=86401",
                r#"`spread_over`: "86401", expected 0 to 86400 seconds"#,
            ),
        ] {
            let response = post(&admin, &format!("/queues/mails/bulk/{path}")).await;
            assert_eq!(response, error(400, &format!("invalid {message}")));
        }
        assert_eq!(mails.counts().await.unwrap().dead, 1);
    });
}

#[test]
fn a_delayed_job_shows_its_attempts_and_can_run_now() {
    Sim::run(0, |rt| async move {
        let hooks = JobQueue::builder("hooks").backoff(Backoff::constant(HOUR));
        let hooks = hooks.build(&rt, MemoryStore::new()).unwrap();
        for (id, delay) in [("a", 0), ("b", 0), ("reminder", 1)] {
            hooks.push(&String::new()).id(id).delay(delay * HOUR).await.unwrap();
        }
        let work = async |_| {
            rt.sleep(2 * SECOND).await;
            Err::<(), _>("HTTP 502")
        };
        hooks.run(2, work).until_idle().await.into_result().unwrap();
        rt.sleep(8 * SECOND).await;

        let admin = admin_of(&hooks).allow_actions().build().unwrap();
        let job = get(&admin, "/queues/hooks/jobs/a").await;
        let attempt = json!({ "outcome": "failed", "started_ago": 10.0, "duration": 2.0, "error": "HTTP 502" });
        assert_eq!(
            (&job["delay_reason"], &job["history"]),
            (&json!("awaiting_retry"), &json!([attempt]))
        );
        assert_eq!(post(&admin, "/queues/hooks/jobs/a/run_now").await, changed(true));
        assert_eq!(post(&admin, "/queues/hooks/jobs/a/run_now").await, changed(false));
        let bulk = "/queues/hooks/bulk/run_now?state=delayed&delay_reason=awaiting_retry";
        assert_eq!(progress(&post(&admin, bulk).await.1), json!(["finished", 1, 1, 1]));
        assert_eq!(hooks.status("reminder").await.unwrap().state, JobState::Delayed);
        hooks.cancel("a").await.unwrap();
        let ended = error(409, r#"job "a" has the state cancelled, expected delayed"#);
        assert_eq!(post(&admin, "/queues/hooks/jobs/a/run_now").await, ended);
    });
}

#[test]
fn a_queue_says_why_it_rejects_pushes() {
    Sim::run(0, |rt| async move {
        let mails = JobQueue::builder("mails").max_dead(1).build(&rt, MemoryStore::new()).unwrap();
        let admin = admin_of(&mails).build().unwrap();
        mails.push(&String::new()).await.unwrap();
        assert_eq!(get(&admin, "/queues/mails").await["rejects_pushes"], Value::Null);
        give_up_on_all(&mails).await;
        let full = "the queue is full: 1 dead jobs, expected fewer than 1";
        assert_eq!(get(&admin, "/queues").await[0]["rejects_pushes"], full);

        assert!(mails.push(&String::new()).await.unwrap_err().is_full());
        mails.remove_all_dead().await.unwrap();
        rt.sleep(SECOND).await;
        let summary = get(&admin, "/queues/mails").await;
        assert_eq!(summary["rejects_pushes"], Value::Null);
        assert_eq!(summary["last_rejection"], json!({ "ago": 1.0, "error": full }));
    });
}

#[test]
fn a_schedule_is_listed_and_can_be_triggered() {
    Sim::run(0, |rt| async move {
        let reports = queue(&rt, "reports");
        let stop = mtaio::CancellationToken::new();
        let hourly = reports.schedule("0 * * * *", "hourly", |_| "no data".to_owned());
        let hourly =
            hourly.time_zone("Europe/Berlin").overlap(Overlap::Skip).until(&stop).start().unwrap();
        let admin = admin_of(&reports).allow_actions().build().unwrap();
        let listed = async || get(&admin, "/queues/reports/schedules").await["schedules"][0].take();
        let trigger = async || post(&admin, "/queues/reports/schedules/hourly/trigger").await;
        assert_eq!(listed().await["last_run"], Value::Null);

        let until_first = hourly.next().unwrap().duration_since(rt.wall_clock()).unwrap();
        rt.sleep(until_first + 60 * SECOND).await;
        assert_eq!(trigger().await, (200, json!({ "changed": false, "id": null })));
        give_up_on_all(&reports).await;
        let mut schedule = listed().await;
        let run = schedule["last_run"].take();
        assert_eq!((&run["state"], &run["last_error"]), (&json!("dead"), &json!("no data")));
        let now = rt.wall_clock().duration_since(UNIX_EPOCH).unwrap().as_secs_f64();
        let expected = json!({
            "name": "hourly", "expression": "0 * * * *", "time_zone": "Europe/Berlin",
            "last_run": null, "last_run_ago": 60.0, "next_run_in": 3_540.0,
            "last_run_at": now - 60.0, "next_run_at": now + 3_540.0,
        });
        assert_eq!(schedule, expected);

        rt.sleep(SECOND).await;
        let (_, triggered) = trigger().await;
        assert_eq!(triggered["changed"], true);
        assert_eq!(trigger().await.1["changed"], false);
        // The next scheduled run is skipped, because the extra one still waits.
        rt.sleep(HOUR).await;
        assert_eq!(listed().await["last_run"]["id"], triggered["id"]);
        assert_eq!(reports.counts().await.unwrap().waiting, 1);

        stop.cancel();
        rt.sleep(SECOND).await;
        let stopped = r#"can't trigger the schedule "hourly": the schedule has stopped"#;
        assert_eq!(trigger().await, error(503, stopped));
        drop(hourly);
        assert_eq!(trigger().await, error(404, r#"no such schedule: "hourly""#));
    });
}
