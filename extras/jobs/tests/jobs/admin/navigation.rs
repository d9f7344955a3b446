//! The page in Chromium, with a keyboard, the back button and a small phone.

use mtaio_jobs::Overlap;
use mtaio_runtime::{Runtime, RuntimeExt};
use mtaio_smol::Smol;
use mtaio_test::browser::Browser;
use serde_json::json;
use smol::block_on;

use super::input::{click, focus, press_enter, press_escape};
use super::page::{assert_fits, frozen, leave, resize};
use super::server::serve;
use super::{HOUR, admin_of, kill, queue};

#[track_caller]
fn assert_focus(browser: &mut Browser, selector: &str) {
    let focused = browser.evaluate("document.activeElement.cloneNode().outerHTML");
    let matches = browser.evaluate(&format!("document.activeElement.matches({selector:?})"));
    assert_eq!(matches, true, "the focus is on {focused}, expected {selector}");
}

fn activate(browser: &mut Browser, selector: &str) {
    focus(browser, selector);
    press_enter(browser);
}

pub(super) fn the_focus_follows_and_returns(browser: &mut Browser) {
    const JOB: &str = "#jobs tr[data-key=bug-2] th > a";
    const PAUSE: &str = "#queues [data-action=pause]";
    let mails = queue(&Smol::global(), "mails");
    block_on(kill(&mails, "bug", 3));
    let (url, _server) = serve(admin_of(&mails).allow_actions().build().unwrap());
    browser.open(&format!("{url}#queue=mails&state=dead"));

    // The second time, the job is already open.
    for _ in 0..2 {
        activate(browser, JOB);
        browser.wait_for_text("#job", "Last error");
        assert_focus(browser, "#job");
    }
    activate(browser, "#job .heading a");
    browser.wait_for("byId('job').hidden");
    assert_focus(browser, JOB);

    activate(browser, PAUSE);
    press_escape(browser);
    browser.wait_for("!byId('confirmation').open");
    assert_focus(browser, PAUSE);

    // The action replaces its own button.
    press_enter(browser);
    activate(browser, "#accept");
    browser.wait_for_text("#queues", "Resume");
    assert_focus(browser, "#queues tbody tr");

    // Someone else's action replaces the button behind the question.
    block_on(mails.resume()).unwrap();
    activate(browser, PAUSE);
    block_on(mails.pause()).unwrap();
    browser.wait_for_text("#queues", "Resume");
    activate(browser, "#decline");
    assert_focus(browser, "#queues tbody tr");
    leave(browser);
}

pub(super) fn going_back_closes_the_question(browser: &mut Browser) {
    let mails = queue(&Smol::global(), "mails");
    block_on(kill(&mails, "bug", 3));
    let (url, _server) = serve(admin_of(&mails).allow_actions().build().unwrap());
    browser.open(&url);
    click(browser, "#jobs nav a[href*=dead]");
    click(browser, "#jobs [data-bulk=remove]");
    browser.wait_for_text("dialog[open]", "Remove 3 dead jobs");

    browser.evaluate("history.back()");
    browser.wait_for("view.state == null");
    assert_eq!(browser.evaluate("byId('confirmation').open"), false);
    assert_eq!(block_on(mails.counts()).unwrap().dead, 3);
    leave(browser);
}

pub(super) fn every_button_fits_a_small_phone(browser: &mut Browser) {
    const CUT_OFF: &str = "[...document.querySelectorAll('button')]
        .filter(button => button.checkVisibility())
        .filter(button => {
            const box = button.getBoundingClientRect();
            const frame = button.closest('section, dialog, header').getBoundingClientRect();
            return box.left < frame.left || box.right > Math.min(frame.right, innerWidth);
        })
        .map(button => button.textContent)";
    let mails = queue(&Smol::global(), "transactional-mails");
    block_on(kill(&mails, "bug", 1_200));
    block_on(mails.push(&String::new()).group("acme").into_future()).unwrap();
    block_on(mails.group("globex").pause()).unwrap();
    let digest = mails.schedule("0 7 29 2 *", "digest", |_| String::new()).overlap(Overlap::Skip);
    let _digest = digest.start().unwrap();
    let admin = admin_of(&mails).queue(&queue(&Smol::global(), "texts")).allow_actions();
    let (url, _server) = serve(admin.build().unwrap());
    let check = |browser: &mut Browser, name: &str| {
        assert_eq!(browser.evaluate(CUT_OFF), json!([]), "{name}");
        assert_fits(browser, name);
    };

    resize(browser, 320, 1800);
    browser.open(&url);
    browser.wait_for_text("#errors", "Retry all 1,200");
    check(browser, "small_overview");

    browser.evaluate("location.hash = 'queue=transactional-mails&state=dead&job=bug-1'");
    for (part, text) in [
        ("#errors", "Remove all"),
        ("#jobs", "Cancel all"),
        ("#job", "Retry"),
        ("#schedules", "Trigger"),
        ("#blocked", "Resume"),
        ("#busiest", "Pause"),
    ] {
        browser.wait_for_text(part, text);
    }
    resize(browser, 320, 3600);
    check(browser, "small_queue");

    resize(browser, 320, 568);
    click(browser, "#jobs [data-bulk=retry]");
    browser.wait_for_text("dialog[open]", "Retry 1,200 dead jobs");
    check(browser, "small_question");
    leave(browser);
    resize(browser, 1280, 960);
}

pub(super) fn a_schedule_counts_down(browser: &mut Browser) {
    let mut schedule = None;
    let (url, _server) = serve(frozen(async |rt| {
        let reports = queue(&rt, "reports");
        let daily = reports.schedule("0 7 * * *", "daily", |_| String::new());
        let daily = daily.overlap(Overlap::Skip).start().unwrap();
        let until_first = daily.next().unwrap().duration_since(rt.wall_clock()).unwrap();
        rt.sleep(until_first + 14 * HOUR).await;
        schedule = Some(daily);
        admin_of(&reports).build().unwrap()
    }));
    browser.call("Emulation.setTimezoneOverride", json!({ "timezoneId": "Asia/Kolkata" }));
    browser.open(&url);
    browser.wait_for_text("#schedules", "Next run in 10 h");
    let text = browser.text("#schedules");
    assert_eq!(text.matches("12:30:00").count(), 2, "{text}");

    // No further reply arrives, and three hours pass.
    browser.evaluate(
        "{
            window.fetch = () => new Promise(() => {});
            replies.schedules = { ...replies.schedules, isLoading: true };
            const now = Date.now;
            Date.now = () => now() + 3 * 3_600_000;
        }",
    );
    browser.wait_for_text("#schedules", "Next run in 7 h");
    browser.wait_for_text("#schedules", "17 h ago");
    leave(browser);
}
