//! The routes that cover all queues, and the repair of an error.

use std::time::Duration;

use mtaio::time::Backoff;
use mtaio_jobs::{GiveUp, Job, JobExt, JobQueue, MemoryStore};
use mtaio_runtime::RuntimeExt;
use mtaio_sim::{Explore, Sim};
use serde_json::json;

use super::stores::{Outage, UNREACHABLE};
use super::{HOUR, admin_of, application, each, get, give_up_on_all, incident, post, queue};

async fn kill(queue: &JobQueue<String>, errors: impl IntoIterator<Item = impl ToString>) {
    for error in errors {
        queue.push(&error.to_string()).await.unwrap();
    }
    give_up_on_all(queue).await;
}

#[test]
fn neither_old_nor_varied_errors_hide_a_failing_queue() {
    Sim::run(0, async |rt| {
        let [old, noisy, quiet] = ["old", "noisy", "quiet"].map(|name| queue(&rt, name));
        kill(&old, ["bug"; 100]).await;
        rt.sleep(2 * HOUR).await;
        kill(&noisy, (1..=110).map(|length| "a".repeat(length))).await;
        kill(&quiet, ["timeout"]).await;

        let admin = admin_of(&old).queue(&noisy).queue(&quiet).build().unwrap();
        let overview = get(&admin, "/overview").await;
        assert_eq!(each(&overview["errors"], "pattern")[..3], ["a", "timeout", "aa"]);
        let queues = [0, 1, 2].map(|index| &overview["queues"][index]);
        assert_eq!(queues.map(|queue| &queue["failing"]), [false, true, true]);
        assert_eq!(queues.map(|queue| &queue["scan"]["others"]), [100, 11, 0]);
    });
}

#[test]
fn a_repair_takes_the_dead_and_retried_jobs_of_its_errors_and_wakes_no_sleeper() {
    Sim::run(0, async |rt| {
        let mails = JobQueue::builder("mails").backoff(Backoff::constant(HOUR));
        let mails = mails.build(&rt, MemoryStore::new()).unwrap();
        let send = async |job: Job<String>| -> anyhow::Result<()> {
            if job.starts_with("dead") {
                return Err(GiveUp::new("down 1").into());
            }
            anyhow::bail!(job.into_inner())
        };
        for (id, error) in
            [("a", "dead"), ("b", "down 2"), ("c", "slow"), ("d", "bug"), ("e", "down 3")]
        {
            mails.push(&error.to_owned()).id(id).await.unwrap();
        }
        mails.run(1, send).until_idle().await.into_result().unwrap();
        mails.run_now("e").await.unwrap();
        let sleep = async |job: Job<String>| anyhow::Ok(job.sleep("wait", HOUR).await?);
        mails.run(1, sleep).until_idle().await.into_result().unwrap();
        let texts = queue(&rt, "texts");
        kill(&texts, ["down 4"]).await;

        let admin = admin_of(&mails).queue(&texts).allow_actions().build().unwrap();
        let overview = get(&admin, "/overview").await;
        assert_eq!(each(&overview["errors"], "pattern"), ["bug", "down *", "slow"]);
        let shares = &overview["errors"][1]["queues"];
        assert_eq!(each(shares, "name"), ["mails", "texts"]);
        assert_eq!([&shares[0]["awaiting_retry"], &shares[0]["dead"]], [1, 1]);
        assert_eq!(
            overview["queues"][0]["delay_reasons"],
            json!({ "awaiting_retry": 3, "sleeping": 1, "snoozed": 0, "scheduled": 0, "unknown": 0 })
        );

        let repair = "/queues/mails/bulk/repair";
        let too_many = "error_pattern=bug&".repeat(21);
        for query in ["", "error_pattern=", "error_pattern=bug&group=ada", &too_many] {
            assert_eq!(post(&admin, &format!("{repair}?{query}")).await.0, 400, "{query}");
        }
        let path = format!("{repair}?error_pattern=down+*&error_pattern=slow&spread_over=10");
        assert_eq!(post(&admin_of(&mails).build().unwrap(), &path).await.0, 403);
        let (_, reply) = post(&admin, &path).await;
        assert_eq!([&reply["bulk"]["total"], &reply["bulk"]["done"]], [3, 2]);
        rt.sleep(Duration::from_secs(5)).await;

        let overview = get(&admin, "/overview").await;
        assert_eq!(overview["queues"][0]["bulk"]["changed"], 3);
        assert_eq!(each(&overview["errors"], "pattern"), ["bug", "down *"]);
        let delayed = get(&admin, "/queues/mails/jobs?state=delayed").await;
        assert_eq!(each(&delayed["jobs"], "id"), ["d", "e"]);
    });
}

#[test]
fn changes_from_elsewhere_appear() {
    Sim::run(0, async |rt| {
        let mails = queue(&rt, "mails");
        let admin = admin_of(&mails).build().unwrap();
        let patterns_after = async |seconds| {
            rt.sleep(Duration::from_secs(seconds)).await;
            each(&get(&admin, "/overview").await["errors"], "pattern").join(" ")
        };
        let remove_dead = async || mails.select(mtaio_jobs::JobState::Dead).remove().await.unwrap();
        kill(&mails, ["a"]).await;
        assert_eq!(patterns_after(0).await, "a");
        kill(&mails, ["b"]).await;
        assert_eq!(patterns_after(10).await, "a b");
        remove_dead().await;
        kill(&mails, ["c", "c"]).await;
        assert_eq!(patterns_after(60).await, "c");
        remove_dead().await;
        assert_eq!(patterns_after(1).await, "");
        kill(&mails, ["d"]).await;
        assert_eq!(patterns_after(1).await, "d");
    });
}

#[test]
fn queues_that_cant_be_read_are_named_and_hide_no_other() {
    Sim::run(0, async |rt| {
        let writable =
            [Outage::Unreadable.queue(&rt, "unreadable"), queue(&rt, "mails"), queue(&rt, "texts")];
        let mut admin =
            admin_of(&Outage::Hanging.queue(&rt, "hanging")).queue(&UNREACHABLE.queue(&rt, "down"));
        for queue in &writable {
            queue.push(&"bug".to_owned()).id("a/1").await.unwrap();
            give_up_on_all(queue).await;
            admin = admin.queue(queue);
        }
        let admin = admin.build().unwrap();

        let overview = get(&admin, "/overview").await;
        assert_eq!(each(&overview["errors"][0]["queues"], "name"), ["mails", "texts"]);
        let has_error = |index: usize| overview["queues"][index]["scan"]["error"].is_string();
        assert_eq!([0, 1, 2, 3].map(has_error), [true, true, true, false]);

        let found = get(&admin, "/jobs/a%2F1").await;
        assert_eq!(each(&found["jobs"], "queue"), ["mails", "texts"]);
        assert_eq!(each(&found["unsearched"], "queue"), ["hanging", "down", "unreadable"]);
        assert!(found["jobs"][0].get("payload").is_none());
        assert_eq!(get(&admin, "/jobs/other").await["jobs"], json!([]));
    });
}

#[test]
fn shared_counts_say_how_old_they_are() {
    Sim::run(0, async |rt| {
        let admin = incident::many_queues(&rt);
        let age_after = async |seconds| {
            rt.sleep(Duration::from_secs(seconds)).await;
            get(&admin, "/overview").await["queues"][199]["counts_ago"].clone()
        };
        assert_eq!([age_after(0).await, age_after(49).await, age_after(1).await], [0.0, 49.0, 0.0]);

        let down = admin_of(&UNREACHABLE.queue(&rt, "down")).build().unwrap();
        assert_eq!(get(&down, "/overview").await["queues"][0]["counts_ago"], json!(null));
    });
}

#[test]
fn the_counts_of_a_kind_are_as_old_as_its_own_reading() {
    Sim::run(0, async |rt| {
        let app = application::build(&rt, MemoryStore::new());
        let admin = app.admin().authorize(|_| true).build().unwrap();
        get(&admin, "/overview").await;
        // The overview's own copy has expired by then.
        rt.sleep(Duration::from_secs(10)).await;
        assert_eq!(get(&admin, "/overview").await["queues"][0]["counts_ago"], 10.0);
    });
}

#[test]
fn a_queue_that_is_behind_shows_its_longest_attempt() {
    // The workers never finish.
    Explore::new()
        .allow_leaks()
        .run_seed(0, async |rt| {
            let exports = incident::stuck_queue(&rt).await;
            let admin = admin_of(&exports).build().unwrap();
            let state_after = async |seconds| {
                rt.sleep(Duration::from_secs(seconds)).await;
                let queue = &get(&admin, "/overview").await["queues"][0];
                assert_eq!(
                    queue["scan"]["ago"],
                    json!(null),
                    "running jobs are no part of the scan"
                );
                json!([queue["behind"], queue["longest_running"]])
            };
            assert_eq!(state_after(59).await, json!([false, null]));
            assert_eq!(
                state_after(1).await,
                json!([true, { "id": "export-2", "running_for": 180.0 }])
            );
            assert_eq!(state_after(10).await[1]["running_for"], 190.0);

            exports.remove("export-3").await.unwrap();
            assert_eq!(state_after(1).await, json!([false, null]));
        })
        .unwrap();
}

#[test]
fn a_queue_that_keeps_up_shows_an_attempt_that_has_run_for_five_minutes() {
    // The workers never finish.
    Explore::new()
        .allow_leaks()
        .run_seed(0, async |rt| {
            let exports = incident::stuck_queue(&rt).await;
            exports.remove("export-3").await.unwrap();
            let admin = admin_of(&exports).build().unwrap();
            let state_after = async |seconds| {
                rt.sleep(Duration::from_secs(seconds)).await;
                let queue = &get(&admin, "/overview").await["queues"][0];
                json!([queue["behind"], queue["longest_running"]])
            };

            assert_eq!(state_after(120).await, json!([false, null]));
            let hung = json!({ "id": "export-2", "running_for": 300.0 });
            assert_eq!(state_after(60).await, json!([false, hung]));
        })
        .unwrap();
}

#[test]
fn an_error_has_the_times_of_its_first_jobs() {
    Sim::run(0, async |rt| {
        let admin = admin_of(&incident::failing_queue(&rt).await).build().unwrap();
        let times = async || {
            let overview = get(&admin, "/overview").await;
            assert_eq!(
                each(&overview["errors"], "pattern"),
                ["status 503", "timed out", "no such user"]
            );
            let keys = ["oldest_age", "first_death_ago", "last_death_ago"];
            json!(
                [0, 1, 2].map(|error| keys.map(|key| &overview["errors"][error]["queues"][0][key]))
            )
        };
        assert_eq!(
            times().await,
            json!([[1200.0, 600.0, 0.0], [600.0, null, null], [1200.0, 1200.0, 1200.0]])
        );

        // They keep aging between two readings.
        rt.sleep(Duration::from_secs(5)).await;
        assert_eq!(times().await[0], json!([1205.0, 605.0, 5.0]));
    });
}
