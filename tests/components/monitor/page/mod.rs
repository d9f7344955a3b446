//! The live page in a real browser, and its data.

mod attention;
mod charts;
mod controls;
mod ended;
mod honesty;
mod outages;
mod panels;
mod pictures;
mod sentences;
mod server;
mod shop;
mod slow_in_a_browser;
mod stages;
mod tab;
mod tasks;
mod trouble;

use std::fs;
use std::path::Path;
use std::sync::Arc;
use std::thread::sleep;
use std::time::Duration;

use mtaio::monitor::{Collection, Monitor, Page, Registry, Section, Severity};
use mtaio::policy::CircuitBreaker;
use mtaio::{Runtime, RuntimeExt, TtlCache};
use mtaio_sim::Sim;
use mtaio_test::browser::Browser;
use mtaio_test::ms;
use mtaio_tokio::Tokio;
use serde_json::Value as Json;

use self::server::Server;

/// A name that would take over the page if it were read as HTML.
const HOSTILE: &str = "</script><img src=x onerror=\"document.title='owned'\"><b>\u{2028}'\\";

const TITLES: [&str; 2] = ["Почта", "חנות"];

/// A service with a cache and a breaker.
struct Service {
    registry: Registry,
    cache: Arc<TtlCache<u32, u32>>,
    breaker: CircuitBreaker,
    monitor: Monitor,
    page: Page,
}

fn service(rt: &impl Runtime) -> Service {
    let registry = Registry::new();
    let cache = Arc::new(TtlCache::new(rt, 10_000).unwrap());
    let watched = Arc::clone(&cache);
    registry.watch("sessions", move || watched.stats()).unwrap();
    let breaker = CircuitBreaker::builder(rt).open_for(ms(30_000)).build().unwrap();
    let watched = breaker.clone();
    registry.watch(HOSTILE, move || watched.stats()).unwrap();
    let report = |metrics: &mut Collection| {
        for (title, metric) in TITLES.into_iter().zip(["app_mails", "app_orders"]) {
            metrics.section(&Section::new(title, metric), |metrics| {
                metrics.labelled("name", title, |metrics| metrics.gauge(metric, "", &[], 1.0));
            });
        }
    };
    registry.register(report).unwrap();
    let monitor = Monitor::builder(rt).registry(&registry).interval(ms(50)).without_system();
    let monitor = monitor.build().unwrap();
    let page = Page::new(rt, "shop", &registry).monitor(&monitor);
    let page = page.refresh_every(ms(50)).unwrap();
    Service { registry, cache, breaker, monitor, page }
}

/// Opens a page from a file, and waits until it has been rendered without errors.
fn open_saved(browser: &mut Browser, name: &str, html: &str) {
    let file = Path::new(env!("CARGO_TARGET_TMPDIR")).join(format!("{name}.html"));
    fs::write(&file, html).unwrap();
    browser.open(&format!("file://{}", file.display()));
    browser.wait_for_text("#status", "As of");
    assert_eq!(browser.take_errors(), [""; 0]);
}

/// One browser for all, as it takes seconds to start.
#[test]
#[ignore = "needs Chromium"]
fn the_page_works_in_a_browser() {
    let mut browser = Browser::start();
    it_shows_the_running_service(&mut browser);
    trouble::it_is_listed(&mut browser);
    attention::findings_are_grouped_and_the_worst_come_first(&mut browser);
    panels::emitters_and_near_caches_are_shown(&mut browser);
    panels::no_built_in_metric_is_among_the_others(&mut browser);
    panels::job_latencies_are_not_requests(&mut browser);
    panels::response_bodies_have_their_own_row_and_tile(&mut browser);
    panels::the_share_of_time_blocked_is_shown(&mut browser);
    stages::the_bottleneck_and_its_oldest_call_are_shown(&mut browser);
    tasks::the_age_of_a_periodic_run_is_shown(&mut browser);
    pictures::it_fits_phones_and_large_screens(&mut browser);
    pictures::names_have_room_beside_many_columns(&mut browser);
}

#[test]
#[ignore = "needs Chromium"]
fn incidents_show_in_a_browser() {
    let browser = &mut Browser::start();
    charts::an_outage_shows_after_the_tab_was_hidden(browser);
    charts::time_without_readings_is_a_gap(browser);
    charts::a_cached_history_does_not_replace_the_present(browser);
    charts::the_hour_is_drawn_after_four_hidden_hours(browser);
    charts::a_route_shows_its_failures(browser);
    charts::a_broken_body_is_a_failure(browser);
    charts::a_route_shows_its_dropped_requests(browser);
    charts::a_short_dip_survives_the_merging_of_points(browser);
    tasks::a_run_that_hangs_is_not_green(browser);
    sentences::findings_are_sentences(browser);
    outages::a_continuing_outage_has_not_ended(browser);
    honesty::alerts_show_their_severity_and_value(browser);
    honesty::a_periodic_task_that_fails_is_not_green(browser);
    honesty::a_queue_whose_attempts_fail_needs_attention(browser);
    honesty::pausing_during_a_refresh_pauses(browser);
    honesty::old_system_numbers_show_their_age(browser);
    honesty::a_blocked_script_is_explained(browser);
    ended::a_new_tab_lists_them(browser);
    controls::the_focus_and_the_selection_stay_with_their_entry(browser);
    controls::the_search_is_kept_in_an_address_with_a_login(browser);
}

#[expect(clippy::disallowed_methods, reason = "a browser has its own time")]
fn it_shows_the_running_service(browser: &mut Browser) {
    let threads =
        tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build();
    let threads = threads.unwrap();
    let rt = Tokio::new(threads.handle().clone()).unwrap();
    let first = service(&rt);
    first.monitor.start();
    (0..4_321).for_each(|key| first.cache.insert(key, key));
    let requests = first.registry.counter("orders_total", "Orders.").unwrap();
    requests.add(5_000);
    let server = Server::start();
    server.serve(Some(&first.page));
    browser.open(&format!("http://{}/live", server.address()));

    // The values of the service, which change.
    browser.wait_for_text(".caches", "4,321");
    browser.wait_for_text(".breakers", "closed");
    browser.wait_for_text(".metrics", "5,000");
    // Each section has its own table, in any script.
    let titles = browser
        .evaluate("[...document.querySelectorAll('section h2')].map(it => it.textContent).join()");
    let titles = titles.as_str().unwrap();
    assert!(TITLES.iter().all(|title| titles.contains(title)), "{titles}");
    first.cache.insert(9_999, 0);
    first.breaker.force_open();
    browser.wait_for_text(".caches", "4,322");
    browser.wait_for_text(".breakers", "forced open");
    browser.wait_for_text("#attention", "forced open");

    // Clicking a problem finds everything with that name.
    browser.evaluate("document.querySelector('#attention button').click()");
    browser.wait_for("document.querySelector('.caches').hidden");
    browser.evaluate("find('')");

    // Names are text, wherever they are shown.
    first.monitor.alert(Severity::Critical, HOSTILE);
    browser.wait_for_text(".alerts", "onerror");
    assert!(browser.text(".breakers").contains("</script><img src=x"));
    assert_eq!(browser.evaluate("document.querySelectorAll('img, b b').length"), 0);
    assert_eq!(browser.evaluate("document.title"), "(1) shop");

    // A hidden tab makes no requests.
    let hide = |is_hidden: bool| {
        format!(
            "Object.defineProperty(document, 'hidden', {{ value: {is_hidden}, configurable: true }});
             document.dispatchEvent(new Event('visibilitychange'))"
        )
    };
    browser.evaluate(&hide(true));
    browser.wait_for("!isAsking");
    let before = server.requests();
    sleep(ms(200));
    assert_eq!(server.requests(), before);
    browser.evaluate(&hide(false));
    first.cache.insert(10_000, 0);
    browser.wait_for_text(".caches", "4,323");
    assert_eq!(browser.take_errors(), [""; 0]);

    // The server is gone, and comes back with counters that start again.
    server.serve(None);
    browser.wait_for_text("#notice", "The server does not reply");
    assert!(browser.text(".caches").contains("4,323"), "the last values should stay visible");
    let second = service(&rt);
    let requests = second.registry.counter("orders_total", "Orders.").unwrap();
    requests.add(7);
    server.serve(Some(&second.page));
    browser.wait_for_text("#status", "restarted at");
    browser.wait_for("document.getElementById('notice').hidden");
    let rate = browser.text(".metrics tbody td:nth-last-child(2)");
    assert!(rate.ends_with("/s") && !rate.contains('-'), "{rate}");
    let errors = browser.take_errors();
    // The kind of network error depends on how far a request had got when the server stopped.
    let is_lost = |error: &String| error.contains("net::ERR_") && error.contains("/live.json");
    assert!(errors.iter().all(is_lost), "{errors:#?}");

    // The same page from a file.
    let file = Path::new(env!("CARGO_TARGET_TMPDIR")).join("live-page.html");
    fs::write(&file, first.page.html()).unwrap();
    browser.open(&format!("file://{}", file.display()));
    drop(server);
    browser.wait_for_text("#status", "As of");
    browser.wait_for_text(".caches", "4,323");
    sleep(Duration::from_millis(100));
    assert_eq!(browser.take_errors(), [""; 0]);
}

#[test]
fn the_data_is_json() {
    let data = Sim::run(0, async |rt| {
        let service = service(&rt);
        service.monitor.start();
        rt.sleep(ms(1_000)).await;
        service.monitor.alert(Severity::Info, HOSTILE);
        service.monitor.delivered().await;
        let html = service.page.html();
        service.monitor.shutdown().await;
        let (_, data) = html.split_once("id=\"data\">\n").unwrap();
        let (data, _) = data.split_once("</script>").unwrap();
        serde_json::from_str::<Json>(data).unwrap()
    });
    assert_eq!((&data["title"], &data["refresh"]), (&"shop".into(), &0.05.into()));
    assert_eq!(data["alerts"][0]["message"], HOSTILE);
    let history = &data["history"];
    let times = history["times"].as_array().unwrap();
    assert_eq!((times.len(), &times[0]), (21, &(-1).into()));
    let series = history["series"].as_array().unwrap();
    assert!(series.iter().all(|series| series["values"].as_array().map(Vec::len) == Some(21)));
    let closed = series.iter().find(|series| series["labels"]["state"] == "closed");
    assert_eq!(closed.unwrap()["labels"]["name"], HOSTILE);
}
