//! The groups that wait out an outage.

use mtaio::time::Backoff;
use mtaio_jobs::{Job, JobQueue, MemoryStore, RetryAfter};
use mtaio_runtime::Runtime;
use mtaio_sim::Sim;
use mtaio_smol::Smol;
use mtaio_test::browser::Browser;
use serde_json::json;
use smol::block_on;

use super::input::point_and_click;
use super::page::{assert_fits, count, leave, resize};
use super::server::serve;
use super::{HOUR, admin_of, get};

const ERROR: &str = "<b>acme</b> returned status 503";

/// `acme` is down, and so is the service of the jobs without a group. `globex` has one bad job.
async fn have_an_outage(rt: &impl Runtime) -> JobQueue<String> {
    let builder = JobQueue::builder("hooks").backoff(Backoff::constant(HOUR));
    let hooks = builder.wait_out_outages(24 * HOUR).build(rt, MemoryStore::new()).unwrap();
    let (success, error) = (String::new(), ERROR.to_owned());
    for group in ["acme", "globex"] {
        hooks.push(&success).group(group).await.unwrap();
    }
    for number in 0..3 {
        hooks.push(&error).id(format!("acme-{number}")).group("acme").await.unwrap();
    }
    hooks.push(&"a bad event".to_owned()).group("globex").await.unwrap();
    hooks.push(&"no route".to_owned()).id("ping").await.unwrap();

    let deliver = async |job: Job<String>| {
        if job.is_empty() { Ok(()) } else { Err(RetryAfter::new(HOUR, job.into_inner())) }
    };
    hooks.run(1, deliver).until_idle().await.into_result().unwrap();
    hooks
}

#[test]
fn the_overview_names_each_waiting_group_and_its_error() {
    Sim::run(0, async |rt| {
        let admin = admin_of(&have_an_outage(&rt).await).build().unwrap();
        let groups = json!([
            { "name": null, "awaiting_retry": 1, "example_id": "ping", "example": "no route" },
            { "name": "acme", "awaiting_retry": 3, "example_id": "acme-2", "example": ERROR },
        ]);
        let outages = get(&admin, "/overview").await["queues"][0]["outages"].take();
        assert_eq!(outages, json!({ "groups": groups, "others": 0 }));
    });
}

#[test]
fn the_overview_lists_ten_groups_and_counts_the_others() {
    Sim::run(0, async |rt| {
        let hooks = have_an_outage(&rt).await;
        for group in 0..20 {
            hooks.push(&String::new()).group(group).await.unwrap();
        }
        let fail = async |_| Err::<(), _>(RetryAfter::new(HOUR, "down"));
        hooks.run(1, fail).until_idle().await.into_result().unwrap();

        let overview = get(&admin_of(&hooks).build().unwrap(), "/overview").await;
        let outages = &overview["queues"][0]["outages"];
        assert_eq!(outages["groups"].as_array().unwrap().len(), 10);
        assert_eq!(outages["groups"][9]["name"], "acme", "the largest group should be listed");
        assert_eq!(outages["others"], 12);
    });
}

pub(super) fn the_page_says_who_waits_and_why(browser: &mut Browser) {
    let hooks = block_on(have_an_outage(&Smol::global()));
    let (url, _server) = serve(admin_of(&hooks).build().unwrap());
    browser.open(&url);
    for text in ["Waiting out an outage", "hooks › acme", ERROR, "no route"] {
        browser.wait_for_text("#outages", text);
    }
    assert_eq!([count(browser, "#outages tbody tr"), count(browser, "b")], [2, 0]);
    for (name, width, height) in [("waiting_phone", 390, 844), ("waiting", 1280, 960)] {
        resize(browser, width, height);
        assert_fits(browser, name);
    }

    point_and_click(browser, "#outages td a", "3");
    browser.wait_for_text("#jobs h2", "acme");
    browser.wait_for("document.querySelectorAll('#jobs tbody tr').length === 3");
    assert_eq!(count(browser, "#outages tbody tr"), 1);

    for id in ["acme-0", "acme-1", "acme-2"] {
        block_on(hooks.run_now(id)).unwrap();
    }
    let succeed = async |_| Ok::<(), String>(());
    block_on(async { hooks.run(1, succeed).until_idle().await }).into_result().unwrap();
    browser.wait_for("document.querySelector('#outages').hidden");
    leave(browser);
}
