//! Charts show what happened, even while nobody was looking.

use std::assert_matches;

use mtaio::RuntimeExt;
use mtaio::monitor::{HistogramOptions, Monitor, Page, Registry};
use mtaio_sim::Sim;
use mtaio_test::browser::Browser;

use super::tab::{HOUR, MINUTE, SECOND, Tab, monitored, outage, watched_breaker};

/// The shapes of a chart of states.
pub const GREEN: usize = 0;
pub const RED: usize = 2;

/// The shapes of a line chart.
pub const LINE: usize = 0;
const FAILURES: usize = 2;
const DROPPED: usize = 4;

pub fn an_outage_shows_after_the_tab_was_hidden(browser: &mut Browser) {
    Sim::run(0, async |rt| {
        let registry = Registry::new();
        let breaker = watched_breaker(&rt, &registry, "supplier");
        let (_monitor, page) = monitored(&rt, &registry);
        rt.sleep(SECOND * 61).await;
        let mut tab = Tab::open(browser, &rt, &page);

        tab.hide();
        rt.sleep(MINUTE).await;
        outage(&rt, &breaker, MINUTE).await;
        rt.sleep(SECOND * 19).await;
        tab.show();

        assert_eq!(tab.extent(".breakers", RED), (60, 90));
        assert_eq!(tab.point_at(".breakers", 0.72), "00:02:30 · forced open");
        assert_eq!(tab.point_at(".breakers", 0.42), "00:01:30 · closed");
        tab.assert_shows(".breakers th.trend-column", "State\nlast 3 min");
        tab.close();
    });
}

pub fn time_without_readings_is_a_gap(browser: &mut Browser) {
    for has_monitor in [false, true] {
        Sim::run(0, async |rt| {
            let registry = Registry::new();
            let breaker = watched_breaker(&rt, &registry, "supplier");
            let (monitor, page) = monitored(&rt, &registry);
            let page = if has_monitor { page } else { Page::new(&rt, "shop", &registry) };
            let mut tab = Tab::open(browser, &rt, &page);
            tab.watch(SECOND * 30, SECOND * 10).await;

            tab.hide();
            monitor.shutdown().await;
            outage(&rt, &breaker, MINUTE).await;
            monitor.start();
            tab.show();
            tab.watch(SECOND * 30, SECOND * 10).await;

            let readouts = [0.1, 0.5, 0.9].map(|place| tab.point_at(".breakers", place));
            let states = readouts.each_ref().map(|it| it.split_once(" · ").unwrap().1);
            assert_eq!(states, ["closed", "no data", "closed"]);
            let is_green = "document.querySelector('.breakers path:has(~ path)')
                .isPointInFill(new DOMPoint(50, 19))";
            assert_eq!(tab.browser.evaluate(is_green), false);
            tab.close();
        });
    }
}

pub fn a_cached_history_does_not_replace_the_present(browser: &mut Browser) {
    Sim::run(0, async |rt| {
        let registry = Registry::new();
        let breaker = watched_breaker(&rt, &registry, "supplier");
        let (_monitor, page) = monitored(&rt, &registry);
        let mut tab = Tab::open(browser, &rt, &page);

        tab.hide();
        breaker.force_open();
        rt.sleep(MINUTE).await;
        tab.server.publish_data(&page);
        tab.set_hidden(false);

        tab.browser.wait_for_text("#status", "Live, as of 00:01:00");
        tab.assert_shows(".breakers", "forced open");
        tab.close();
    });
}

pub fn the_hour_is_drawn_after_four_hidden_hours(browser: &mut Browser) {
    Sim::run(0, async |rt| {
        let registry = Registry::new();
        let breaker = watched_breaker(&rt, &registry, "supplier");
        let requests = registry.histogram("search_seconds", "Searches.").unwrap();
        let (_monitor, page) = monitored(&rt, &registry);
        let clock = rt.clone();
        let _load = rt.spawn(async move {
            loop {
                clock.sleep(SECOND * 2).await;
                requests.record_many(0.1, 6);
            }
        });
        rt.sleep(SECOND).await;
        let mut tab = Tab::open(browser, &rt, &page);
        tab.watch(SECOND * 4, SECOND * 2).await;

        tab.hide();
        rt.sleep(HOUR * 4 - MINUTE * 30).await;
        // Only one reading sees this, and the page gets every other one.
        outage(&rt, &breaker, SECOND * 10).await;
        rt.sleep(MINUTE * 30 - SECOND * 10).await;
        tab.show();

        tab.assert_shows(".requests th.trend-column", "last 60 min");
        assert_matches!(tab.extent(".requests", LINE), (0..=1, 100));
        assert_matches!(tab.extent(".breakers", RED), (49..=50, 50..=51));

        // The chart goes on, and the keyboard reads it too.
        tab.watch(SECOND * 4, SECOND * 2).await;
        tab.browser.evaluate("document.querySelector('.requests .trend').focus()");
        assert_eq!(tab.browser.text(".requests .readout"), "04:00:09 · Requests: 3/s");
        tab.press("ArrowLeft");
        assert_eq!(tab.browser.text(".requests .readout"), "04:00:07 · Requests: 3/s");
        tab.press("Home");
        tab.assert_shows(".requests .readout", "03:00:");
        tab.close();
    });
}

pub fn a_route_shows_its_failures(browser: &mut Browser) {
    for is_opentelemetry in [false, true] {
        Sim::run(0, async |rt| {
            let registry = Registry::new();
            let record = recorder(&registry, is_opentelemetry);
            let (_monitor, page) = monitored(&rt, &registry);
            rt.sleep(SECOND / 2).await;
            for second in 0..200 {
                record(if second < 100 { "200" } else { "503" });
                rt.sleep(SECOND).await;
            }

            let mut tab = Tab::open(browser, &rt, &page);
            tab.assert_shows(".requests th.trend-column", "Requests, failures");
            assert_eq!(tab.extent(".requests", FAILURES), (50, 100));
            assert_eq!(tab.point_at(".requests", 0.27), "00:01:00 · Requests: 1/s");
            assert_eq!(tab.point_at(".requests", 0.52), "00:01:50 · Requests: 1/s, failures: 1/s");
            tab.assert_shows("#attention", "100 % of the requests are failing.");
            tab.close();
        });
    }
}

pub fn a_broken_body_is_a_failure(browser: &mut Browser) {
    let namings = [
        (false, "http_server_broken_bodies_total", "route"),
        (true, "http_server_broken_responses_total", "http_route"),
    ];
    for (is_opentelemetry, name, label) in namings {
        Sim::run(0, async |rt| {
            let registry = Registry::new();
            let record = recorder(&registry, is_opentelemetry);
            let broken = registry.counters(name, "Broken bodies.", [label]).unwrap();
            let (_monitor, page) = monitored(&rt, &registry);
            rt.sleep(SECOND / 2).await;
            for second in 0..200 {
                record("200");
                if second >= 100 {
                    broken.with(["/cart"]).inc();
                }
                rt.sleep(SECOND).await;
            }

            let mut tab = Tab::open(browser, &rt, &page);
            tab.assert_shows("#tiles", "Errors\n100 %");
            assert_eq!(tab.extent(".requests", FAILURES), (50, 100));
            tab.close();
        });
    }
}

pub fn a_route_shows_its_dropped_requests(browser: &mut Browser) {
    for is_opentelemetry in [false, true] {
        Sim::run(0, async |rt| {
            let registry = Registry::new();
            let record = recorder(&registry, is_opentelemetry);
            let (_monitor, page) = monitored(&rt, &registry);
            let serve = async |status, seconds| {
                for _ in 0..seconds {
                    record(status);
                    rt.sleep(SECOND).await;
                }
            };
            rt.sleep(SECOND / 2).await;
            serve("200", 100).await;
            let mut tab = Tab::open(browser, &rt, &page);
            assert!(!tab.browser.text("main").to_lowercase().contains("dropped"));

            // Every request hangs until its client disconnects.
            tab.hide();
            serve("dropped", 100).await;
            tab.show();
            tab.assert_shows("#tiles", "Errors\n0 %\nDropped\n100 %");
            tab.assert_shows(".requests th.trend-column", "Requests, failures, dropped");
            assert_eq!(tab.extent(".requests", DROPPED), (50, 100));
            assert_eq!(tab.point_at(".requests", 0.77), "00:02:40 · Requests: 1/s, dropped: 1/s");

            tab.hide();
            serve("200", 100).await;
            tab.show();
            assert!(!tab.browser.text("#tiles").contains("Dropped"));
            tab.close();
        });
    }
}

pub fn a_short_dip_survives_the_merging_of_points(browser: &mut Browser) {
    Sim::run(0, async |rt| {
        let monitor = Monitor::builder(&rt).interval(SECOND).keep(180, 100);
        let monitor = monitor.without_system().start().unwrap();
        let page = Page::new(&rt, "shop", monitor.registry()).monitor(&monitor);
        let gauges = ["mtaio_lease_held", "mtaio_retry_budget_saved"]
            .map(|name| monitor.registry().gauge(name, "A level.").unwrap());
        let hold = async |value, time| {
            gauges.iter().for_each(|gauge| gauge.set(value));
            rt.sleep(time).await;
        };
        hold(1.0, SECOND * 100 + SECOND / 2).await;
        hold(0.0, SECOND).await;
        hold(1.0, SECOND * 70).await;
        let mut tab = Tab::open(browser, &rt, &page);

        // The second history takes the charts beyond their 300 points.
        tab.hide();
        rt.sleep(SECOND * 170).await;
        tab.show();

        assert_eq!(tab.browser.evaluate("[...parts.values()][0].trend.length < 300"), true);
        for section in [".leases", ".budgets"] {
            let line = format!("document.querySelector('{section} .trend path')");
            assert_eq!(tab.browser.evaluate(&format!("{line}.getBBox().height")), 18, "{section}");
        }
        tab.close();
    });
}

/// Returns a function that counts a request with some status, under one of `MetricsLayer`'s namings.
pub fn recorder(registry: &Registry, is_opentelemetry: bool) -> Box<dyn Fn(&str) + Send> {
    let options = HistogramOptions::new();
    if is_opentelemetry {
        let labels = ["http_route", "http_response_status_code", "error_type"];
        let name = "http_server_request_duration_seconds";
        let seconds = registry.histograms(name, "Requests.", labels, &options).unwrap();
        return Box::new(move |status| match status {
            "dropped" => seconds.with(["/cart", "", "cancelled"]).record(0.1),
            _ => seconds.with(["/cart", status, ""]).record(0.1),
        });
    }

    let labels = ["method", "route", "status"];
    let requests = registry.counters("http_server_requests_total", "Requests.", labels).unwrap();
    let seconds = registry.histograms("http_server_request_seconds", "Time.", ["route"], &options);
    let seconds = seconds.unwrap();
    Box::new(move |status| {
        requests.with(["GET", "/cart", status]).inc();
        seconds.with(["/cart"]).record(0.1);
    })
}
