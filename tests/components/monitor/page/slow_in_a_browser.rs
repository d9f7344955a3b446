//! Checks of the release tier. They save screenshots in `target/tmp`.

use std::assert_matches;

use mtaio::RuntimeExt;
use mtaio::monitor::{Page, Registry, Severity};
use mtaio_sim::Sim;
use mtaio_test::browser::Browser;
use serde_json::json;

use super::charts::{GREEN, LINE, RED, recorder};
use super::open_saved;
use super::pictures::save_screenshot;
use super::shop::{self, Size};
use super::tab::{HOUR, MINUTE, SECOND, Tab, monitored, outage, watched_breaker};

/// The bytes on the tab's heap, and its number of nodes.
fn memory(browser: &mut Browser) -> (f64, f64) {
    browser.call("HeapProfiler.collectGarbage", json!({}));
    let bytes = browser.call("Runtime.getHeapUsage", json!({}))["usedSize"].as_f64();
    let nodes = browser.call("Memory.getDOMCounters", json!({}))["nodes"].as_f64();
    (bytes.unwrap(), nodes.unwrap())
}

#[test]
#[ignore = "needs Chromium"]
fn an_open_tab_keeps_the_whole_period_on_a_level_heap() {
    Sim::run(0, async |rt| {
        let registry = Registry::new();
        let breaker = watched_breaker(&rt, &registry, "supplier");
        for number in 0..20 {
            registry.gauge(&format!("app_level_{number}"), "A level.").unwrap().set(0.5);
        }
        // Without a monitor, the tab has only its own readings.
        let page = Page::new(&rt, "shop", &registry);
        let browser = &mut Browser::start();
        let mut tab = Tab::open(browser, &rt, &page);

        tab.watch(MINUTE * 3, SECOND * 2).await;
        breaker.force_open();
        tab.watch(SECOND * 2, SECOND * 2).await;
        breaker.reset();
        tab.watch(MINUTE * 12, SECOND * 2).await;
        tab.assert_shows(".metrics th.trend-column", "last 15 min");
        assert_eq!([tab.extent(".metrics", LINE), tab.extent(".breakers", GREEN)], [(0, 100); 2]);
        assert_matches!(tab.extent(".breakers", RED), (19..=20, 20..=21));

        tab.watch(HOUR, SECOND * 20).await;
        let (bytes, nodes) = memory(tab.browser);
        tab.watch(HOUR * 3, SECOND * 20).await;
        tab.assert_shows(".metrics th.trend-column", "last 60 min");
        assert_eq!(tab.extent(".metrics", LINE), (0, 100));

        // A tab that kept every point would have 11,000 more of them.
        let later = memory(tab.browser);
        assert!(later.0 < bytes + 400e3 && later.1 <= nodes, "{later:?} after {bytes}, {nodes}");
        tab.close();
    });
}

/// Checks the open page on a desktop and on a phone, in both colour schemes.
fn check_accessibility(browser: &mut Browser, name: &str) {
    for (device, width, height) in [("desktop", 1280, 900), ("phone", 390, 1500)] {
        for colours in ["light", "dark"] {
            let size = json!({ "width": width, "height": height, "deviceScaleFactor": 1, "mobile": false });
            browser.call("Emulation.setDeviceMetricsOverride", size);
            let features = json!([{ "name": "prefers-color-scheme", "value": colours }]);
            browser.call("Emulation.setEmulatedMedia", json!({ "features": features }));

            let name = format!("{name}-{device}-{colours}");
            save_screenshot(browser, &name);
            assert_eq!(browser.accessibility_violations(), [""; 0], "{name}");
            let fits = "document.documentElement.scrollWidth <= window.innerWidth";
            assert_eq!(browser.evaluate(fits), true, "{name} is wider than the screen");
        }
    }
}

#[test]
#[ignore = "needs Chromium and axe-core"]
fn axe_core_finds_nothing() {
    let browser = &mut Browser::start();
    let size = Size { backends: 3, minutes: 15 };
    open_saved(browser, "shop", &Sim::run(0, async |rt| shop::page(rt, size).await.unwrap()));
    check_accessibility(browser, "shop");

    Sim::run(0, async |rt| {
        let registry = Registry::new();
        let (monitor, page) = monitored(&rt, &registry);
        let mut tab = Tab::open(browser, &rt, &page);
        check_accessibility(tab.browser, "empty");

        let breaker = watched_breaker(&rt, &registry, "supplier");
        let record = recorder(&registry, false);
        tab.hide();
        rt.sleep(MINUTE).await;
        outage(&rt, &breaker, MINUTE).await;
        for second in 0..300 {
            record(if second > 200 && second % 3 > 0 { "503" } else { "200" });
            rt.sleep(SECOND).await;
        }
        breaker.force_open();
        monitor.alert(Severity::Critical, "the certificate has expired");
        tab.show();
        tab.browser.evaluate("document.querySelector('.requests .trend').focus()");
        check_accessibility(tab.browser, "incident");
        assert_eq!(tab.browser.take_errors(), [""; 0]);

        tab.server.serve(None);
        tab.browser.wait_for_text("#status", "Out of date");
        check_accessibility(tab.browser, "unreachable");
    });
}
