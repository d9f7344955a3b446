//! The page in Chromium, while someone else changes the queues.

use mtaio_jobs::JobQueue;
use mtaio_smol::Smol;
use mtaio_test::browser::Browser;
use serde_json::json;
use smol::block_on;

use super::input::{click, focus, press_enter};
use super::page::{count, leave};
use super::server::serve;
use super::{admin_of, kill, post, queue};

const COUNT_CLICKS: &str = "window.clicks = 0; addEventListener('click', () => clicks++)";

pub(super) fn nothing_turns_into_something_else(browser: &mut Browser) {
    let queues = ["a", "b", "c"].map(|name| queue(&Smol::global(), name));
    let admin = admin_of(&queues[0]).queue(&queues[1]).queue(&queues[2]);
    let (url, _server) = serve(admin.allow_actions().build().unwrap());
    browser.open(&url);
    enter_resumes_only_the_queue_in_focus(browser, &queues);
    a_selected_id_stays_that_of_its_job(browser, &queues[0]);
    leave(browser);
}

/// Refreshes the page until the first cells of a section's rows start with these names.
fn wait_for_rows(browser: &mut Browser, section: &str, names: &str) {
    browser.wait_for(&format!(
        "load(reply => !reply.isLoading);
         [...document.querySelectorAll('{section} tbody th > a')].map(a => a.textContent).join(' ') === {names:?}"
    ));
}

fn enter_resumes_only_the_queue_in_focus(browser: &mut Browser, [a, b, c]: &[JobQueue<String>; 3]) {
    block_on(b.pause()).unwrap();
    block_on(c.pause()).unwrap();
    wait_for_rows(browser, "#queues", "b c a");
    focus(browser, "#queues [data-action=resume]");
    block_on(b.resume()).unwrap();
    wait_for_rows(browser, "#queues", "c a b");
    browser.evaluate(COUNT_CLICKS);
    press_enter(browser);
    assert_eq!(
        browser.evaluate("clicks"),
        0,
        "neither c's Resume nor b's Pause should get the key"
    );

    // The focus follows its row down, and up again.
    focus(browser, "#queues [data-action=resume]");
    block_on(a.pause()).unwrap();
    wait_for_rows(browser, "#queues", "a c b");
    block_on(b.pause()).unwrap();
    wait_for_rows(browser, "#queues", "a b c");
    block_on(a.resume()).unwrap();
    wait_for_rows(browser, "#queues", "b c a");
    press_enter(browser);
    browser.wait_for_text("#outcome", "Resumed the queue c");
    assert_eq!([b, c].map(|queue| block_on(queue.counts()).unwrap().is_paused), [true, false]);
}

fn a_selected_id_stays_that_of_its_job(browser: &mut Browser, queue: &JobQueue<String>) {
    for id in ["job-1", "job-2", "job-3"] {
        block_on(queue.push(&String::new()).id(id).into_future()).unwrap();
    }
    browser.evaluate("location.hash = 'queue=a'");
    wait_for_rows(browser, "#jobs", "job-1 job-2 job-3");
    browser.evaluate(
        "getSelection().selectAllChildren(document.querySelectorAll('#jobs tbody bdi')[1])",
    );

    for (removed, rows, selected) in [("job-1", "job-2 job-3", "job-2"), ("job-2", "job-3", "")] {
        block_on(queue.remove(removed)).unwrap();
        wait_for_rows(browser, "#jobs", rows);
        assert_eq!(browser.evaluate("String(getSelection())"), json!(selected));
    }
}

pub(super) fn errors_keep_their_order(browser: &mut Browser) {
    const ROWS: &str =
        "[...document.querySelectorAll('#errors tbody tr')].map(row => row.dataset.key)";
    for view in ["", "#state=dead"] {
        let mails = queue(&Smol::global(), "mails");
        let admin = admin_of(&mails).allow_actions().build().unwrap();
        let mut errors = Vec::from_iter(('a'..='j').map(String::from));
        for error in &errors {
            block_on(kill(&mails, error, 1));
        }
        let (url, _server) = serve(admin.clone());
        browser.open(&format!("{url}{view}"));
        browser.wait_for(&format!("{ROWS}.length === 10"));

        // The new error is the most urgent, and the table is full.
        block_on(kill(&mails, "outage", 20));
        block_on(post(&admin, "/queues/mails/pause"));
        browser.wait_for(&format!("load(reply => !reply.isLoading); {ROWS}.includes('outage')"));
        errors.push("outage".to_owned());
        assert_eq!(browser.evaluate(ROWS), json!(errors));
        leave(browser);
    }
}

pub(super) fn no_error_is_preselected(browser: &mut Browser) {
    let mails = queue(&Smol::global(), "mails");
    for error in ["outage", "no such user"] {
        block_on(kill(&mails, error, 1));
    }
    let (url, _server) = serve(admin_of(&mails).allow_actions().build().unwrap());
    browser.open(&url);
    click(browser, "#errors .heading button");
    browser.wait_for_text("dialog[open]", "no such user");
    assert_eq!([count(browser, "dialog input:checked"), count(browser, "#accept:enabled")], [0, 0]);
    leave(browser);
}
