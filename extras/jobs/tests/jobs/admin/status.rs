//! The page in Chromium never claims to be live when it isn't.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use http::Request;
use mtaio_runtime::RuntimeExt;
use mtaio_smol::Smol;
use mtaio_test::browser::Browser;
use smol::block_on;

use super::input::click;
use super::page::{count, frozen, leave};
use super::server::{serve, serve_current, serve_with};
use super::stores::UNREACHABLE;
use super::{admin_of, get, give_up_on_all, incident, post, queue, send};

/// Holds back the replies to the page's requests, until `release()`.
const HOLD_REPLIES: &str = "{
    const send = fetch;
    window.held = [];
    window.fetch = async (...request) => {
        const response = await send(...request);
        const data = await response.json();
        await new Promise(resolve => held.push({ resolve, data }));
        return { ok: response.ok, json: async () => data };
    };
    window.release = () => held.splice(0).forEach(({ resolve }) => resolve());
    window.stopHolding = () => { window.fetch = send; release(); };
}";

pub(super) fn it_says_how_old_the_numbers_are(browser: &mut Browser) {
    a_store_that_is_down_is_not_live(browser);
    old_counts_show_their_age(browser);
    a_pause_during_a_refresh_stops_the_page(browser);
    a_bulk_action_that_is_lost_in_a_restart_does_not_run_forever(browser);
}

fn a_store_that_is_down_is_not_live(browser: &mut Browser) {
    let rt = Smol::global();
    let admin = admin_of(&UNREACHABLE.queue(&rt, "down")).queue(&queue(&rt, "mails"));
    let (url, _server) = serve(admin.build().unwrap());
    browser.open(&url);
    browser.wait_for_text("#status", "Can’t read the store of 1 of 2 queues");
    assert_eq!(count(browser, ".icon.fine"), 0);

    browser.open(&format!("{url}#queue=mails"));
    browser.wait_for_text("#status", "Live, as of");
    leave(browser);
}

fn old_counts_show_their_age(browser: &mut Browser) {
    let (url, _server) = serve(frozen(async |rt| {
        let admin = incident::many_queues(&rt);
        get(&admin, "/overview").await;
        rt.sleep(Duration::from_secs(49)).await;
        admin
    }));
    browser.open(&url);
    browser.wait_for_text("#status", "Counts up to 49 s old");
    browser.wait_for_text("#errors", "read up to 49 s ago");
    assert_eq!(count(browser, ".icon.fine"), 0);
    leave(browser);
}

fn a_pause_during_a_refresh_stops_the_page(browser: &mut Browser) {
    const WAITING: &str = "#queues tbody td";
    let rt = Smol::global();
    let mails = queue(&rt, "mails");
    let (url, _server) = serve(admin_of(&mails).queue(&queue(&rt, "texts")).build().unwrap());
    browser.open(&url);
    browser.wait_for_text("#status", "Live");

    browser.evaluate(HOLD_REPLIES);
    block_on(mails.push(&String::new()).id("mail-1").into_future()).unwrap();
    browser.wait_for("held.some(({ data }) => data.queues[0].counts.waiting === 1) || release()");
    click(browser, "#pause-updates");
    let paused = browser.text("#status");
    assert!(paused.starts_with("Paused, as of"), "{paused}");
    browser.evaluate("stopHolding()");
    assert_eq!([browser.text("#status"), browser.text(WAITING)], [&paused, "0"]);
    assert_eq!(browser.evaluate("refresh(); replies.overview.isLoading"), false);

    // Another view still loads.
    click(browser, "#queues tbody a");
    browser.wait_for_text("#jobs", "mail-1");
    assert!(browser.text("#status").starts_with("Paused"));

    click(browser, "#pause-updates");
    browser.wait_for_text(WAITING, "1");
    browser.wait_for_text("#status", "Live");

    // The server stops responding, or the computer sleeps, for five minutes.
    browser.evaluate(HOLD_REPLIES);
    browser.wait_for("held.some(({ data }) => data.queues)");
    browser.evaluate("{ const now = Date.now; Date.now = () => now() + 300_000; refresh(); }");
    browser.wait_for_text("#status", "Counts up to 5 min old");
    browser.evaluate("stopHolding()");
    browser.wait_for_text("#status", "Live");
    leave(browser);
}

fn a_bulk_action_that_is_lost_in_a_restart_does_not_run_forever(browser: &mut Browser) {
    let mails = queue(&Smol::global(), "mails");
    let admin = admin_of(&mails).allow_actions().build().unwrap();
    block_on(async {
        for _ in 0..10 {
            mails.push(&"status 503".to_owned()).await.unwrap();
        }
        give_up_on_all(&mails).await;
        post(&admin, "/queues/mails/bulk/retry?state=dead&spread_over=86400").await;
    });

    let instance = Arc::new(Mutex::new(admin));
    let current = Arc::clone(&instance);
    let (url, _server) = serve_current(move || current.lock().unwrap().clone(), "");
    browser.open(&url);
    browser.wait_for_text("#bulk", "10 jobs in mails");

    let restarted = admin_of(&queue(&Smol::global(), "mails")).allow_actions().build().unwrap();
    *instance.lock().unwrap() = restarted;
    // Each reply counts, so don't wait for the page's timer.
    browser.wait_for(
        "load((reply, part) => part === 'overview' && !reply.isLoading);
         document.querySelector('#bulk').innerText.includes('is no longer reported')",
    );
    assert_eq!(count(browser, "#bulk button"), 0);
    leave(browser);
}

pub(super) fn a_blocked_script_is_explained(browser: &mut Browser) {
    let admin = admin_of(&queue(&Smol::global(), "mails")).build().unwrap();
    let page = block_on(send(&admin, Request::get("/")));
    let policy = page.headers()["content-security-policy"].to_str().unwrap();
    let (url, _server) =
        serve_with(admin.clone(), "content-security-policy: default-src 'self'\r\n");
    browser.open(&url);
    browser.wait_for_text("body", "This page’s script didn’t run");
    assert_eq!(browser.text("code"), format!("Content-Security-Policy: {policy}"));
    assert_eq!(browser.evaluate("document.querySelector('header').checkVisibility()"), false);

    let (url, _server) = serve(admin);
    browser.open(&url);
    browser.wait_for_text("#status", "Live");
    assert!(!browser.text("body").contains("didn’t run"));
    leave(browser);
}
