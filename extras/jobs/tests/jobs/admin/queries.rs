//! The responses of the `GET` routes.

use std::future::pending;
use std::time::Duration;

use mtaio::cache::{Codec, CodecError};
use mtaio_jobs::admin::Admin;
use mtaio_jobs::{Job, JobExt, JobQueue, MemoryStore, Priority};
use mtaio_runtime::RuntimeExt;
use mtaio_sim::Sim;
use serde_json::{Value, json};

use super::{HOUR, admin_of, each, get, give_up_on_all, queue};

/// Reads all pages of a list.
async fn ids(admin: &Admin, query: &str, limit: usize) -> Vec<String> {
    let (mut ids, mut after) = (Vec::new(), String::new());
    loop {
        let page =
            get(admin, &format!("/queues/mails/jobs?{query}&limit={limit}&after={after}")).await;
        let found = each(&page["jobs"], "id");
        assert!(found.len() <= limit, "{page}");
        ids.extend(found.into_iter().map(str::to_owned));
        let Some(next) = page["next"].as_str() else { return ids };
        next.clone_into(&mut after);
    }
}

#[test]
fn queues_of_different_types_are_listed_with_their_counts() {
    Sim::run(0, |rt| async move {
        let mails = queue(&rt, "mails");
        let exports = JobQueue::<u64>::builder("exports").build(&rt, MemoryStore::new()).unwrap();
        mails.push(&"dead".to_owned()).await.unwrap();
        give_up_on_all(&mails).await;
        for _ in 0..2 {
            mails.push(&"later".to_owned()).delay(HOUR).group("ada").await.unwrap();
        }
        mails.pause().await.unwrap();
        exports.push(&7).await.unwrap();
        rt.sleep(Duration::from_secs(5)).await;

        let admin = admin_of(&mails).queue(&exports).build().unwrap();
        let expected = json!([
            {
                "name": "mails", "paused": true, "delay": null, "groups": 1, "blocked_groups": 0, "error": null,
                "counts": { "waiting": 0, "running": 0, "delayed": 2, "dead": 1 },
                "rejects_pushes": null, "last_rejection": null, "schedules": 0,
            },
            {
                "name": "exports", "paused": false, "delay": 5.0, "groups": 0, "blocked_groups": 0, "error": null,
                "counts": { "waiting": 1, "running": 0, "delayed": 0, "dead": 0 },
                "rejects_pushes": null, "last_rejection": null, "schedules": 0,
            },
        ]);
        assert_eq!(get(&admin, "/queues").await, expected);
    });
}

#[test]
fn pages_list_each_job_once() {
    Sim::run(0, |rt| async move {
        let mails = queue(&rt, "mails");
        let names =
            |state: &str| (0..4).map(|number| format!("{state} {number}")).collect::<Vec<_>>();
        let push = async |state, delay| {
            for (id, group) in names(state).iter().zip(["ada", "bob"].iter().cycle()) {
                mails.push(id).id(id).group(group).delay(delay).await.unwrap();
            }
        };
        push("dead", Duration::ZERO).await;
        give_up_on_all(&mails).await;
        push("delayed", HOUR).await;
        push("waiting", Duration::ZERO).await;
        mails.push(&String::new()).id("cancelled").await.unwrap();
        mails.cancel("cancelled").await.unwrap();

        let admin = admin_of(&mails).build().unwrap();
        for limit in [1, 3, 4, 5, 1_000] {
            assert_eq!(ids(&admin, "state=dead&group=", limit).await, names("dead"));
            assert_eq!(ids(&admin, "state=cancelled", limit).await, ["cancelled"]);
            assert_eq!(
                ids(&admin, "state=delayed&group=bob", limit).await,
                ["delayed 1", "delayed 3"]
            );
            let of_ada = ["dead 0", "dead 2", "delayed 0", "delayed 2", "waiting 0", "waiting 2"];
            assert_eq!(ids(&admin, "group=ada", limit).await, of_ada);
            let mut all = ids(&admin, "state=", limit).await;
            // Waiting jobs are listed in any order.
            all[..4].sort();
            assert_eq!(all, ["waiting", "delayed", "dead"].map(names).concat());
        }
    });
}

#[test]
fn the_longest_running_job_is_found() {
    Sim::run(0, |rt| async move {
        let mails = queue(&rt, "mails");
        let admin = admin_of(&mails).build().unwrap();
        assert_eq!(get(&admin, "/queues/mails").await["longest_running"], Value::Null);
        let workers = mails.clone();
        let _run =
            rt.spawn(async move { workers.run(3, |_| pending::<anyhow::Result<()>>()).await });
        for (id, delay) in [("late", 40), ("first", 0), ("second", 17)] {
            mails.push(&String::new()).id(id).delay(Duration::from_secs(delay)).await.unwrap();
        }
        rt.sleep(Duration::from_secs(100)).await;
        let longest = &get(&admin, "/queues/mails").await["longest_running"];
        assert_eq!(longest["id"], "first");
        assert_eq!(longest["running_for"].as_f64().unwrap().round(), 100.0);
    });
}

#[test]
fn the_busiest_and_the_blocked_groups_are_listed() {
    Sim::run(0, |rt| async move {
        let mails = queue(&rt, "mails");
        for group in ["ada", "bob", "bob", "bob", "cy", "cy"] {
            mails.push(&String::new()).group(group).await.unwrap();
        }
        mails.group("ada").pause_for(HOUR).await.unwrap();
        mails.group("zoe").pause().await.unwrap();

        let admin = admin_of(&mails).build().unwrap();
        let groups = get(&admin, "/queues/mails/groups?limit=2").await;
        assert_eq!(each(&groups["busiest"], "name"), ["bob", "cy"]);
        assert_eq!(each(&groups["blocked"], "name"), ["zoe", "ada"]);
        let counts = json!({ "waiting": 1, "running": 0, "delayed": 0, "dead": 0 });
        let ada =
            json!({ "name": "ada", "paused": false, "blocked_for": 3_600.0, "counts": counts });
        assert_eq!(groups["blocked"][1], ada);
        assert_eq!(get(&admin, "/queues/mails/groups/ada").await, ada);
    });
}

async fn order(job: Job<String>) -> anyhow::Result<()> {
    job.set_result("secret result")?;
    if job.id() == "done" {
        return Ok(());
    }
    anyhow::ensure!(job.last_error().is_some(), "no connection");
    job.set_progress(0.25);
    job.step("charge", async |_| anyhow::Ok("secret step".to_owned())).await?;
    job.checkpoint("secret cursor").await?;
    Ok(job.sleep("cooling-off", 2 * HOUR).await?)
}

#[test]
fn a_job_shows_its_values_only_if_the_application_opts_in() {
    Sim::run(0, |rt| async move {
        let orders = queue(&rt, "orders");
        let payload = "secret payload".to_owned();
        orders.push(&payload).id("done").await.unwrap();
        let push =
            orders.push(&payload).id("open").key("cart 9").group("ada").priority(Priority::High);
        push.timeout(HOUR).header("secret name", "secret header").await.unwrap();
        let workers = orders.clone();
        let _run = rt.spawn(async move { workers.run(1, order).await });
        rt.sleep(HOUR).await;

        let hiding = admin_of(&orders).allow_actions().build().unwrap();
        for path in
            ["", "/jobs", "/jobs?state=succeeded", "/jobs?group=ada", "/jobs/open", "/jobs/done"]
        {
            let text = get(&hiding, &format!("/queues/orders{path}")).await.to_string();
            assert!(!text.contains("secret"), "{text}");
        }
        let mut job = get(&hiding, "/queues/orders/jobs/open").await;
        for time in ["/age", "/due_in", "/steps/1/wakes_in"] {
            let seconds = job.pointer_mut(time).unwrap().take().as_f64().unwrap();
            assert!((3_600.0..3_602.0).contains(&seconds), "{time}: {seconds}");
        }
        assert_eq!(each(&job["history"].take(), "outcome"), ["failed", "slept"]);
        let steps = ["charge", "cooling-off"]
            .map(|name| json!({ "name": name, "value": null, "wakes_in": null }));
        let expected = json!({
            "id": "open", "state": "delayed", "key": "cart 9", "group": "ada", "priority": "high", "attempts": 0,
            "age": null, "due_in": null, "running_for": null, "progress": 0.25, "last_error": "no connection",
            "cancelling": false, "has_successor": false, "timeout": 3_600.0, "steps": steps, "has_cursor": true,
            "result_evicted": false, "payloads_hidden": true,
            "delay_reason": "sleeping", "dead_for": null, "displaced": false, "history": null,
            "payload": null, "result": null, "cursor": null, "headers": null,
        });
        assert_eq!(job, expected);

        let showing = admin_of(&orders).show_payloads().build().unwrap();
        let job = get(&showing, "/queues/orders/jobs/open").await;
        let payload =
            json!({ "size": 16, "text": r#""secret payload""#, "hex": null, "truncated": false });
        assert_eq!(job["payload"], payload);
        assert_eq!(job["steps"][0]["value"]["text"], r#""secret step""#);
        assert_eq!(job["cursor"]["text"], r#""secret cursor""#);
        assert_eq!(job["headers"], json!({ "secret name": "secret header" }));
        let done = get(&showing, "/queues/orders/jobs/done").await;
        assert_eq!(
            (&done["state"], &done["result"]["text"]),
            (&json!("succeeded"), &json!(r#""secret result""#))
        );
    });
}

struct Raw;

impl Codec<Vec<u8>> for Raw {
    fn encode(&self, value: &Vec<u8>, bytes: &mut Vec<u8>) -> Result<(), CodecError> {
        bytes.extend(value);
        Ok(())
    }

    fn decode(&self, bytes: &[u8]) -> Result<Vec<u8>, CodecError> {
        Ok(bytes.to_vec())
    }
}

#[test]
fn binary_payloads_are_shown_in_hex_and_large_ones_are_truncated() {
    Sim::run(0, |rt| async move {
        let files = JobQueue::builder("files").codec(Raw).build(&rt, MemoryStore::new()).unwrap();
        let admin =
            Admin::builder().authorize(|_| true).queue(&files).show_payloads().build().unwrap();
        let shown = async |bytes: Vec<u8>| {
            let id = files.push(&bytes).await.unwrap().id;
            get(&admin, &format!("/queues/files/jobs/{}", super::encode(&id))).await["payload"]
                .take()
        };
        let binary = json!({ "size": 3, "text": null, "hex": "000aff", "truncated": false });
        assert_eq!(shown(vec![0, 10, 255]).await, binary);
        assert_eq!(shown(Vec::new()).await["text"], "");
        // 64 KiB end in the middle of a character.
        let large =
            json!({ "size": 90_000, "text": "€".repeat(21_845), "hex": null, "truncated": true });
        assert!(shown("€".repeat(30_000).into()).await == large);
    });
}
