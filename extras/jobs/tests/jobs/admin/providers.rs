//! The overview in Chromium, while two providers are down.

use mtaio_jobs::{JobState, MemoryStore};
use mtaio_sim::Sim;
use mtaio_smol::Smol;
use mtaio_test::browser::Browser;
use serde_json::json;
use smol::block_on;

use super::admin_of;
use super::application::{self, FAILING, Providers};
use super::input::{find_job, point_and_click};
use super::page::{assert_fits, count, leave, resize};
use super::refusals::dead_compensation;
use super::server::serve;

pub(super) fn four_kinds_are_repaired_from_the_first_screen(browser: &mut Browser) {
    let store = MemoryStore::new();
    // The simulator's clock is in the past, so these jobs died long ago.
    Sim::run(0, async |sim| application::have_bugs(&application::build(&sim, store.clone())).await);
    let app = application::build(&Smol::global(), store);
    block_on(application::have_an_outage(&app));
    let (url, _server) = serve(app.admin().authorize(|_| true).allow_actions().build().unwrap());

    browser.open(&url);
    browser.wait_for("document.querySelectorAll('#errors tbody tr').length === 7");
    browser.wait_for("!document.body.innerText.includes('Still reading')");
    browser.wait_for_text("#errors h2", "4 of 14 queues failing");
    for (name, width, height) in
        [("overview_phone", 390, 844), ("overview_tablet", 768, 1024), ("overview", 1280, 720)]
    {
        resize(browser, width, height);
        assert_fits(browser, name);
        let visible = browser.evaluate(
            "[...document.querySelectorAll('#errors .name')].slice(0, 4)\
                .filter(name => name.getBoundingClientRect().bottom < innerHeight)\
                .map(name => name.textContent)",
        );
        let is_visible = |kind: &&str| visible.as_array().unwrap().contains(&json!(kind));
        assert!(FAILING.iter().all(is_visible), "{name} shows {visible}");
    }
    let other_requests = "performance.getEntriesByType('resource')\
        .map(request => request.name).filter(url => !url.endsWith('/overview'))";
    assert_eq!(browser.evaluate(other_requests), json!([]));

    // The mail provider is back first, which takes four clicks. So does the other one.
    point_and_click(browser, "#errors button", "Retry several");
    point_and_click(browser, "dialog label", "can't send receipt");
    point_and_click(browser, "dialog label", "can't send to");
    assert_fits(browser, "overview_question");
    point_and_click(browser, "dialog button", "Retry 50 jobs");
    browser.wait_for_text("#bulk", "Requeued 30 jobs in receipt.");
    browser.wait_for_text("#bulk", "Requeued 20 jobs in newsletter.");
    browser.wait_for_text("#errors h2", "2 of 14 queues failing");
    assert_eq!(block_on(application::run(&app, Providers::Up)), 50);

    point_and_click(browser, "#errors button", "Retry several");
    point_and_click(browser, "dialog label", "can't charge");
    point_and_click(browser, "dialog label", "can't refund");
    point_and_click(browser, "dialog button", "Retry 20 jobs");
    browser.wait_for("document.querySelectorAll('#errors tbody tr').length === 3");
    assert_fits(browser, "overview_repaired");
    // Neither the old dead jobs nor the scheduled one have run.
    assert_eq!(block_on(application::run(&app, Providers::Up)), 20);
    assert_eq!(browser.text("#queues a[href*=sleeping]"), "50");

    a_job_is_found_in_any_kind(browser);
    leave(browser);
}

fn a_job_is_found_in_any_kind(browser: &mut Browser) {
    find_job(browser, "missing");
    browser.wait_for_text("#found", "None found");
    find_job(browser, "next-week");
    browser.wait_for_text("#job dl", "scheduled");
    browser.wait_for_text("#jobs h2", "newsletter");
    find_job(browser, "order-110");
    browser.wait_for_text("#found", "export");
    point_and_click(browser, "#found a", "import");
    browser.wait_for_text("#job", "invalid UTF-8 in line 110");
}

pub(super) fn a_failed_undo_can_only_be_retried_or_removed(browser: &mut Browser) {
    let orders = block_on(dead_compensation(&Smol::global()));
    let (url, _server) = serve(admin_of(&orders).allow_actions().build().unwrap());
    resize(browser, 1280, 960);
    browser.open(&format!("{url}#job=1"));
    browser.wait_for_text("#errors", "the refund failed");
    browser.wait_for_text("#job", "It can’t be restarted");
    assert_fits(browser, "failed_undo");
    assert_eq!(
        [count(browser, "#job button"), count(browser, "#job [data-action=remove]")],
        [2, 1]
    );
    point_and_click(browser, "#job button", "Retry the undo");
    browser.wait_for_text("#outcome", "Requeued");
    let order = block_on(orders.status("1")).unwrap();
    assert_eq!((order.state, order.steps.len()), (JobState::Waiting, 1));
    leave(browser);
}
