//! The page in Chromium destroys only what the operator has confirmed.

use mtaio_jobs::{JobQueue, JobState, MemoryStore};
use mtaio_sim::Sim;
use mtaio_smol::Smol;
use mtaio_test::browser::Browser;
use smol::block_on;

use super::input::{click, find_job};
use super::page::leave;
use super::server::serve;
use super::{HOUR, admin_of, give_up_on_all, kill, queue};

pub(super) fn jobs_that_die_during_the_question_are_spared(browser: &mut Browser) {
    let store = MemoryStore::new();
    // The simulator's clock is in the past, so these jobs died long ago.
    Sim::run(0, async |sim| {
        let mails = JobQueue::builder("mails").build(&sim, store.clone()).unwrap();
        kill(&mails, "bug", 7).await;
    });
    let mails = JobQueue::builder("mails").build(&Smol::global(), store).unwrap();
    let (url, _server) = serve(admin_of(&mails).allow_actions().build().unwrap());
    browser.open(&format!("{url}#state=dead"));
    click(browser, "#jobs [data-bulk=remove]");
    browser.wait_for_text("#accept", "Remove 7 dead jobs");

    // The question stays open for an hour, which is longer than any request takes.
    browser.evaluate("{ const now = Date.now; Date.now = () => now() + 3_600_000; }");
    block_on(kill(&mails, "outage", 20));
    click(browser, "#accept");
    browser.wait_for_text("#bulk", "Removed");
    assert_eq!(browser.text("#bulk"), "Removed 7 jobs in mails.");
    assert_eq!(
        block_on(mails.select(JobState::Dead).error_contains("outage").count()).unwrap(),
        20
    );
    leave(browser);
}

/// Makes the response to an action say that its jobs are still being selected.
const SLOW_SELECTION: &str = "{
    const send = fetch;
    window.fetch = async (url, options) => {
        const response = await send(url, options);
        if (options.method !== 'POST') return response;
        const { bulk } = await response.json();
        return { ok: true, json: async () => ({ bulk: { ...bulk, state: 'running', total: null } }) };
    };
}";

pub(super) fn more_jobs_than_were_counted_are_asked_about_again(browser: &mut Browser) {
    for script in ["", SLOW_SELECTION] {
        let mails = queue(&Smol::global(), "mails");
        for (id, delay) in [("a", 0), ("b", 0), ("reminder", 1)] {
            block_on(mails.push(&String::new()).id(id).delay(delay * HOUR).into_future()).unwrap();
        }
        let (url, _server) = serve(admin_of(&mails).allow_actions().build().unwrap());
        browser.open(&format!("{url}#state=waiting"));
        browser.evaluate(script);
        click(browser, "#jobs [data-bulk=cancel]");
        browser.wait_for_text("#accept", "Cancel 2 waiting jobs");

        block_on(mails.run_now("reminder")).unwrap();
        click(browser, "#accept");
        browser.wait_for("/Cancelled|Nothing was changed/.test(byId('bulk').innerText)");
        assert_eq!(block_on(mails.counts()).unwrap().waiting, 3);
        browser.wait_for_text("dialog[open]", "Cancel 3 waiting jobs in mails?");
        assert!(browser.text("#consequence").contains("Nothing was changed"));

        click(browser, "#accept");
        browser.wait_for_text("#bulk", "Cancelled 3 jobs in mails.");
        leave(browser);
    }
}

pub(super) fn one_dead_job_can_be_removed(browser: &mut Browser) {
    let mails = queue(&Smol::global(), "mails");
    block_on(kill(&mails, "bug", 30));
    let (url, _server) = serve(admin_of(&mails).allow_actions().build().unwrap());
    browser.open(&format!("{url}#state=dead&job=bug-1"));
    browser.wait_for_text("#job", "Retry");
    assert!(browser.text("#job").contains("Remove job"));
    for button in ["#errors [data-bulk=remove]", "#jobs [data-bulk=remove]"] {
        browser.wait_for_text(button, "Remove all 30");
    }
    browser.wait_for_text("#jobs [data-bulk=cancel]", "Cancel all 30");

    click(browser, "#job [data-action=remove]");
    browser.wait_for_text("#question", "Remove the job bug-1?");
    click(browser, "#accept");
    browser.wait_for_text("#outcome", "Removed the job bug-1");
    assert_eq!(block_on(mails.counts()).unwrap().dead, 29);

    // A filtered list only knows that it has more than one page.
    browser.evaluate("location.hash = 'state=dead&error=bug'");
    browser.wait_for_text("#jobs [data-bulk=remove]", "Remove all 25+");
    leave(browser);
}

pub(super) fn a_removed_job_shows_as_the_question_has_said(browser: &mut Browser) {
    const STATE: &str = "cancelled or removed";
    let mails = queue(&Smol::global(), "mails");
    block_on(mails.push(&String::new()).id("mail-1").into_future()).unwrap();
    block_on(give_up_on_all(&mails));
    let (url, _server) = serve(admin_of(&mails).allow_actions().build().unwrap());
    browser.open(&format!("{url}#state=dead"));
    click(browser, "#jobs [data-bulk=remove]");
    browser.wait_for_text("#accept", "Remove 1 dead job");
    assert!(browser.text("#consequence").contains(STATE));
    click(browser, "#accept");
    browser.wait_for_text("#bulk", "Removed 1 job");

    find_job(browser, "mail-1");
    browser.wait_for_text("#job dd", STATE);
    leave(browser);
}
