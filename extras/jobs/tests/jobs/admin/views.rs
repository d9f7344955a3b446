//! The page's views in Chromium: an incident's overview, titles, and the search by key.

use mtaio_smol::Smol;
use mtaio_test::browser::Browser;
use serde_json::json;
use smol::block_on;

use super::input::{click, search};
use super::page::{assert_fits, count, frozen, leave, resize};
use super::server::serve;
use super::{admin_of, incident, queue};

pub(super) fn an_incident_shows_its_extent_and_start(browser: &mut Browser) {
    let (url, _server) = serve(frozen(async |rt| incident::all_at_once(&rt).await));
    browser.call("Emulation.setTimezoneOverride", json!({ "timezoneId": "Asia/Kolkata" }));
    browser.call("Emulation.setLocaleOverride", json!({ "locale": "en-US" }));
    resize(browser, 390, 1200);
    browser.open(&url);
    for (row, text) in [
        ("exports", "20 min behind"),
        ("exports", "Longest running: export-2, for 22 min"),
        ("status 503", "First seen 10 min to 20 min ago"),
        ("timed out", "First seen up to 10 min ago"),
        ("no such user", "First seen 20 min ago"),
    ] {
        browser.wait_for_text(&format!("tr[data-key='{row}']"), text);
    }
    assert!(!browser.text("#queues tr[data-key=reports]").contains("behind"));
    assert_fits(browser, "behind_phone");

    browser.wait_for_text("#status", "GMT+5:30");
    assert_eq!(count(browser, "#errors [title]"), 4);
    assert_eq!(count(browser, "[title]:not([title$='GMT+5:30'])"), 0);

    assert_eq!(browser.evaluate("document.title"), "Shop jobs");
    for (link, title) in [
        ("#queues .reason a", "Job export-2 · Running jobs · exports · Shop jobs"),
        ("#job .heading a", "Running jobs · exports · Shop jobs"),
        ("#jobs nav a", "exports · Shop jobs"),
        ("#back a", "Shop jobs"),
    ] {
        click(browser, link);
        browser.wait_for(&format!("document.title === {title:?}"));
    }
    leave(browser);
}

pub(super) fn jobs_are_found_by_key(browser: &mut Browser) {
    const KEY: &str = "<b>ada</b> & co";
    let mails = queue(&Smol::global(), "mails");
    for (id, key) in [("mail-1", KEY), ("mail-2", "grace"), ("mail-3", KEY)] {
        block_on(mails.push(&String::new()).id(id).key(key).into_future()).unwrap();
    }
    let (url, _server) = serve(admin_of(&mails).build().unwrap());
    browser.open(&format!("{url}#state=dead"));
    search(browser, "#find-key", KEY);
    browser.wait_for_text("#jobs tbody", "mail-3");
    assert_eq!([count(browser, "#jobs tbody tr"), count(browser, "b")], [2, 0]);

    // The address keeps the search.
    let address = browser.evaluate("location.href");
    leave(browser);
    browser.open(address.as_str().unwrap());
    browser.wait_for_text("#jobs .filters", KEY);
    assert_eq!(browser.evaluate("document.querySelector('#find-key').value"), KEY);

    search(browser, "#find-key", "nobody");
    browser.wait_for_text("#jobs", "No job matches the filters.");
    click(browser, "#jobs .filters > a");
    browser.wait_for_text("#jobs tbody", "mail-2");
    assert_eq!(browser.evaluate("document.querySelector('#find-key').value"), "");
    leave(browser);
}
