//! The page's accessibility and memory. With `MTAIO_SOAK=1`, it leaves screenshots in `target/tmp`.

use mtaio_runtime::DynRuntime;
use mtaio_smol::Smol;
use mtaio_test::browser::Browser;
use serde_json::json;
use smol::block_on;

use super::input::click;
use super::page::{assert_fits, frozen, resize, set_colors};
use super::server::{serve, serve_with};
use super::{admin_of, incident, queue, shop};

#[test]
#[ignore = "needs Chromium and axe-core"]
fn axe_core_finds_nothing() {
    let empty = admin_of(&queue(&Smol::global(), "mails")).allow_actions().build().unwrap();
    let (blocked, _server) =
        serve_with(empty.clone(), "content-security-policy: default-src 'self'\r\n");
    let (empty, _server) = serve(empty);
    let (incident, _server) = serve(frozen(async |rt| incident::all_at_once(&rt).await));
    let (shop, _server) = serve(frozen(async |rt| shop::open(&DynRuntime::new(&rt)).await));
    let job = format!("{shop}#queue=exports&state=dead&job=export-4950");

    let mut browser = Browser::start();
    browser.call("Emulation.setScrollbarsHidden", json!({ "hidden": true }));
    let mut violations = Vec::new();
    let mut check = |browser: &mut Browser, name: &str| {
        for (screen, width, height) in [("desktop", 1280, 900), ("phone", 390, 1400)] {
            for colors in ["light", "dark"] {
                resize(browser, width, height);
                set_colors(browser, colors);
                let name = format!("{name}_{screen}_{colors}");
                assert_fits(browser, &name);
                let found = browser.accessibility_violations();
                violations.extend(found.iter().map(|violation| format!("{name}: {violation}")));
            }
        }
    };
    for (name, url, part, text) in [
        ("empty", &empty, "#jobs", "No jobs"),
        ("job", &job, "#blocked", "umbrella"),
        ("incident", &incident, "#queues", "Longest running"),
    ] {
        browser.open(url);
        browser.wait_for_text(part, text);
        browser.wait_for("!document.body.innerText.includes('Loading…')");
        check(&mut browser, name);
    }
    click(&mut browser, "#errors .heading button");
    browser.wait_for_text("dialog", "Which errors have been fixed?");
    check(&mut browser, "question");
    browser.open(&blocked);
    violations.extend(browser.accessibility_violations());
    assert_eq!(violations, [""; 0]);

    browser.evaluate("document.querySelector('main').append(document.createElement('button'))");
    let planted = browser.accessibility_violations();
    assert_eq!(planted, ["button-name: <button></button>"], "a planted fault should be found");
}

#[test]
#[ignore = "needs Chromium"]
fn the_heap_stays_level_while_jobs_come_and_go() {
    const LISTED: u32 = 30;
    let mails = queue(&Smol::global(), "mails");
    let push = |number: u32| {
        block_on(mails.push(&String::new()).id(format!("mail-{number}.")).into_future()).unwrap();
    };
    (0..LISTED).for_each(push);
    let (url, _server) = serve(admin_of(&mails).allow_actions().build().unwrap());
    let mut browser = Browser::start();
    browser.open(&url);

    // Each refresh replaces a row, and brings a new position for the next page.
    let mut usage_after = |rounds: std::ops::Range<u32>| {
        for round in rounds {
            push(round + LISTED);
            block_on(mails.remove(&format!("mail-{round}."))).unwrap();
            browser.evaluate("load(() => true)");
            browser.wait_for_text("#jobs tbody a", &format!("mail-{}.", round + 1));
        }
        browser
            .wait_for("Object.values(replies).every(({ path, isLoading }) => !path || !isLoading)");
        browser.call("HeapProfiler.collectGarbage", json!({}));
        let bytes = browser.call("Runtime.getHeapUsage", json!({}))["usedSize"].as_f64().unwrap();
        let nodes = browser.call("Memory.getDOMCounters", json!({}))["nodes"].as_f64().unwrap();
        (bytes, nodes)
    };
    let before = usage_after(0..150);
    let after = usage_after(150..450);
    println!("bytes and nodes after 150 refreshes: {before:?}, after 450: {after:?}");
    assert!(after.0 < 1.2 * before.0, "the heap should stay level: {before:?}, then {after:?}");
    // The timer may render the page once more after the collection.
    assert!(after.1 < 5.0 * before.1, "old rows should be freed: {before:?}, then {after:?}");
    assert_eq!(browser.evaluate("previousPages.size"), 0);
}
