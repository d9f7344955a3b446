//! The page in Chromium. With `MTAIO_SOAK=1`, the test leaves screenshots in `target/tmp`.

use std::path::Path;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use mtaio_jobs::admin::Admin;
use mtaio_jobs::{GiveUp, Job, JobExt, JobQueue, JobState};
use mtaio_runtime::DynRuntime;
use mtaio_sim::{Explore, Sim};
use mtaio_smol::Smol;
use mtaio_test::browser::Browser;
use mtaio_test::is_soak;
use serde_json::json;
use smol::block_on;

use super::input::{click, find_job};
use super::outage::an_outage_is_repaired;
use super::server::serve;
use super::stores::UNREACHABLE;
use super::{
    HOUR, ODD_NAMES, access, admin_of, encode, moving_rows, navigation, providers, questions,
    queue, removals, searches, shop, status, views, waiting_groups,
};

const MARKUP: &str = "<b>bold</b></script><img src=x onerror=\"window.injected=1\">";

/// All parts share one browser, because it takes seconds to start.
#[test]
#[ignore = "needs Chromium"]
fn the_page_works_in_a_browser() {
    let mut browser = Browser::start();
    providers::four_kinds_are_repaired_from_the_first_screen(&mut browser);
    providers::a_failed_undo_can_only_be_retried_or_removed(&mut browser);
    resize(&mut browser, 1280, 960);
    markup_stays_text(&mut browser);
    any_job_can_be_opened_and_retried(&mut browser);
    harmful_actions_are_confirmed(&mut browser);
    questions::each_gets_its_own_answer(&mut browser);
    a_read_only_page_has_pages_and_no_buttons(&mut browser);
    it_fits_phones_and_large_screens(&mut browser);
    an_outage_is_repaired(&mut browser);
    status::it_says_how_old_the_numbers_are(&mut browser);
    moving_rows::nothing_turns_into_something_else(&mut browser);
    views::an_incident_shows_its_extent_and_start(&mut browser);
    views::jobs_are_found_by_key(&mut browser);
    assert_eq!(browser.take_errors(), [""; 0]);
    status::a_blocked_script_is_explained(&mut browser);
    failures_are_shown(&mut browser);
    access::an_operator_logs_in_once(&mut browser);
}

#[test]
#[ignore = "needs Chromium"]
fn the_page_has_no_surprises_in_a_browser() {
    let mut browser = Browser::start();
    resize(&mut browser, 1280, 960);
    removals::jobs_that_die_during_the_question_are_spared(&mut browser);
    removals::more_jobs_than_were_counted_are_asked_about_again(&mut browser);
    removals::one_dead_job_can_be_removed(&mut browser);
    removals::a_removed_job_shows_as_the_question_has_said(&mut browser);
    searches::copied_and_typed_text_is_found(&mut browser);
    moving_rows::errors_keep_their_order(&mut browser);
    moving_rows::no_error_is_preselected(&mut browser);
    navigation::the_focus_follows_and_returns(&mut browser);
    navigation::going_back_closes_the_question(&mut browser);
    navigation::every_button_fits_a_small_phone(&mut browser);
    navigation::a_schedule_counts_down(&mut browser);
    waiting_groups::the_page_says_who_waits_and_why(&mut browser);
    assert_eq!(browser.take_errors(), [""; 0]);
    access::a_failed_login_shows_a_sentence(&mut browser);
}

pub(super) fn resize(browser: &mut Browser, width: u32, height: u32) {
    let size = json!({ "width": width, "height": height, "deviceScaleFactor": 1, "mobile": false });
    browser.call("Emulation.setDeviceMetricsOverride", size);
    browser.wait_for(&format!("innerWidth === {width} && innerHeight === {height}"));
}

pub(super) fn set_colors(browser: &mut Browser, colors: &str) {
    let features = json!([{ "name": "prefers-color-scheme", "value": colors }]);
    browser.call("Emulation.setEmulatedMedia", json!({ "features": features }));
}

/// Runs a scenario in virtual time. The clock and the workers stop when it returns.
pub(super) fn frozen<F: Future<Output = Admin>>(scenario: impl FnOnce(Sim) -> F) -> Admin {
    Explore::new().allow_leaks().run_seed(0, scenario).unwrap()
}

/// Leaves a page before its server stops, so that it logs no failed requests.
pub(super) fn leave(browser: &mut Browser) {
    browser.open("about:blank");
}

pub(super) fn count(browser: &mut Browser, selector: &str) -> u64 {
    browser.evaluate(&format!("document.querySelectorAll({selector:?}).length")).as_u64().unwrap()
}

/// Runs the queue's jobs, which store their value in a step and die with it as their error.
fn fail_after_a_step(queue: &JobQueue<String>) {
    let work = async |job: Job<String>| -> anyhow::Result<()> {
        job.step(MARKUP, async |_| anyhow::Ok(MARKUP.to_owned())).await?;
        Err(GiveUp::new(job.into_inner()).into())
    };
    block_on(async { queue.run(1, work).until_idle().await }).into_result().unwrap();
}

fn markup_stays_text(browser: &mut Browser) {
    let (odd, markup) = (queue(&Smol::global(), MARKUP), MARKUP.to_owned());
    let push = odd.push(&markup).id(MARKUP).key(MARKUP).group(MARKUP).header(MARKUP, MARKUP);
    block_on(push.into_future()).unwrap();
    fail_after_a_step(&odd);
    let (url, _server) =
        serve(admin_of(&odd).title(MARKUP).allow_actions().show_payloads().build().unwrap());
    browser.open(&url);
    click(browser, "#jobs tbody th a");
    for part in [
        "h1",
        "#queues tbody a",
        "#busiest tbody a",
        "#jobs .reason",
        "#errors .reason",
        "#job h2",
        "#job .reason",
        "#job pre",
        ".steps dt",
    ] {
        browser.wait_for_text(part, MARKUP);
    }
    assert!(
        browser.evaluate("document.title").as_str().unwrap().starts_with(&format!("Job {MARKUP}"))
    );
    click(browser, "#job [data-action=restart]");
    browser.wait_for_text("dialog", MARKUP);
    click(browser, "#accept");
    browser.wait_for_text("#outcome", &format!("Requeued the job {MARKUP}"));
    assert_eq!(block_on(odd.status(MARKUP)).unwrap().steps, []);
    assert_eq!(count(browser, "b, img"), 0);
    assert_eq!(browser.evaluate("'injected' in window"), false);
    leave(browser);
}

fn any_job_can_be_opened_and_retried(browser: &mut Browser) {
    let odd = queue(&Smol::global(), "..");
    for id in ODD_NAMES {
        block_on(odd.push(&String::new()).id(id).into_future()).unwrap();
    }
    fail_after_a_step(&odd);
    let (url, _server) = serve(admin_of(&odd).allow_actions().build().unwrap());
    browser.open(&format!("{url}/#state=dead"));
    browser.wait_for_text("#jobs tbody", r"nul\u{0}byte");
    for (done, id) in ODD_NAMES.into_iter().enumerate() {
        let left = ODD_NAMES.len() - done;
        browser.wait_for(&format!("document.querySelectorAll('#jobs tbody tr').length === {left}"));
        click(browser, "#jobs tbody th a");
        click(browser, "#job [data-action=retry]");
        browser.wait_for_text("#job dl", "waiting");
        assert_eq!(block_on(odd.status(id)).unwrap().state, JobState::Waiting, "{id:?}");
        assert_eq!(block_on(odd.counts()).unwrap().dead as usize, left - 1);
    }
    leave(browser);
}

fn harmful_actions_are_confirmed(browser: &mut Browser) {
    let mails = queue(&Smol::global(), "mails");
    block_on(mails.push(&String::new()).id("a/1").group("ada").into_future()).unwrap();
    let (url, _server) = serve(admin_of(&mails).allow_actions().build().unwrap());
    browser.open(&url);
    browser.wait_for_text("#jobs", "a/1");
    find_job(browser, "a/1");
    click(browser, "#job [data-action=cancel]");
    click(browser, "#decline");

    click(browser, "#busiest [data-action=pause]");
    browser.wait_for_text("dialog", "Pause the group ada?");
    click(browser, "#accept");
    browser.wait_for_text("#blocked tbody", "paused");
    assert!(block_on(mails.group("ada").counts()).unwrap().is_paused);
    click(browser, "#queues [data-action=pause]");
    click(browser, "#accept");
    browser.wait_for_text("#queues tbody", "paused");
    assert!(block_on(mails.counts()).unwrap().is_paused);
    click(browser, "#queues [data-action=resume]");
    browser.wait_for_text("#outcome", "Resumed the queue mails");
    assert!(!block_on(mails.counts()).unwrap().is_paused);

    assert_eq!(block_on(mails.status("a/1")).unwrap().state, JobState::Waiting);
    click(browser, "#job [data-action=cancel]");
    click(browser, "#accept");
    browser.wait_for_text("#job dl", "cancelled");
    leave(browser);
}

fn a_read_only_page_has_pages_and_no_buttons(browser: &mut Browser) {
    let mails = queue(&Smol::global(), "mails");
    let push = |number| {
        let id = format!("mail {number}.");
        block_on(
            mails.push(&"secret".to_owned()).id(id).group("ada").delay(HOUR * number).into_future(),
        )
        .unwrap();
    };
    (1..=60).for_each(push);
    let (url, _server) = serve(admin_of(&mails).build().unwrap());
    browser.open(&format!("{url}#job={}", encode("mail 1.")));
    for (link, first) in [("next", 26), ("next", 51), ("prev", 26), ("first", 1)] {
        click(browser, &format!("#jobs a[rel={link}]"));
        browser.wait_for_text("#jobs tbody a", &format!("mail {first}."));
    }
    browser.wait_for_text("#job", "hides payloads");
    browser.wait_for_text("#busiest", "ada");
    assert_eq!(count(browser, "main button"), 0);
    assert!(
        browser.text("header").contains("Read-only") && !browser.text("body").contains("secret")
    );

    // A refresh keeps the focus.
    browser.wait_for_text("#queues tbody a", "mails");
    browser.evaluate("document.querySelector('#queues tbody a').focus()");
    push(61);
    browser.wait_for_text("#queues tbody", "61");
    assert_eq!(browser.evaluate("document.activeElement.textContent"), "mails");
    leave(browser);
}

fn it_fits_phones_and_large_screens(browser: &mut Browser) {
    let admin = frozen(async |rt| shop::open(&DynRuntime::new(&rt)).await);
    let (url, _server) = serve(admin);
    browser.call("Emulation.setScrollbarsHidden", json!({ "hidden": true }));
    for (name, width, height, colors, view) in [
        ("admin_page", 1280, 1100, "light", ""),
        ("admin_dark", 1440, 1300, "dark", "&group=globex"),
        ("admin_phone", 390, 2200, "light", "&state=dead"),
    ] {
        resize(browser, width, height);
        set_colors(browser, colors);
        browser.open(&format!("{url}#job=export-4950{view}"));
        for (part, text) in [("#jobs tbody", "export"), ("#blocked", "umbrella"), ("#job", "62 %")]
        {
            browser.wait_for_text(part, text);
        }
        assert_fits(browser, name);
        click(browser, "#back a");
        browser.wait_for_text("#queues", "refused");
        assert_fits(browser, &format!("{name}_overview"));
        leave(browser);
    }
}

/// Checks that nothing scrolls sideways, and takes a screenshot.
pub(super) fn assert_fits(browser: &mut Browser, name: &str) {
    let fits = "[document.documentElement, ...document.querySelectorAll('.scroller')]\
            .every(element => element.scrollWidth <= element.clientWidth)";
    if is_soak() {
        let picture = browser.call("Page.captureScreenshot", json!({ "format": "png" }));
        let picture = BASE64_STANDARD.decode(picture["data"].as_str().unwrap()).unwrap();
        std::fs::write(Path::new(env!("CARGO_TARGET_TMPDIR")).join(format!("{name}.png")), picture)
            .unwrap();
    }
    assert_eq!(browser.evaluate(fits), true, "{name} is wider than the screen");
}

fn failures_are_shown(browser: &mut Browser) {
    let down = UNREACHABLE.queue(&Smol::global(), "down");
    let mails = queue(&Smol::global(), "mails");
    let (url, server) = serve(admin_of(&down).queue(&mails).allow_actions().build().unwrap());
    browser.open(&url);
    click(browser, "#queues tbody a");
    browser.wait_for_text("#jobs", "Job store unavailable: connection refused");
    browser.open(&format!("{url}#queue=mails&job=7"));
    browser.wait_for_text("#job", r#"No such job: "7""#);
    click(browser, "#queues [data-action=pause]");
    block_on(server.cancel());
    click(browser, "#accept");
    browser
        .wait_for_text("#outcome", "Failed to pause the queue mails: the server does not respond");
    browser.wait_for_text("#status", "No data since");
}
