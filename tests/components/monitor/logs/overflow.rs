//! Rules over a metric that has overflowed.

use mtaio::RuntimeExt;
use mtaio::monitor::{HistogramOptions, Monitor, Page, Registry, Rule, Signal};
use mtaio_sim::Sim;
use mtaio_test::ms;

use super::logged;

fn warnings(lines: &[String]) -> Vec<&str> {
    let fields = lines.iter().filter_map(|line| line.split_once("or raise `max_series` "));
    fields.map(|(_, fields)| fields).collect()
}

#[test]
fn an_alert_on_a_status_fires_after_a_scan_has_filled_the_metric() {
    let (lines, _) = logged(async |rt: Sim| {
        let registry = Registry::new();
        let requests =
            registry.counters("requests_total", "Requests.", ["path", "status"]).unwrap();
        let all = Signal::rate("requests_total", ms(60_000));
        let share = all.clone().having("status", "500").sum().over(all.sum());
        let monitor = Monitor::builder(&rt).registry(&registry).without_system();
        let monitor = monitor.rule(Rule::above("errors", share, 0.05)).start().unwrap();

        (0..5_000).for_each(|n| requests.with([&format!("/scan/{n}"), "404"]).inc());
        rt.sleep(ms(125_000)).await;
        assert!(monitor.firing().is_empty());

        requests.with(["/orders", "200"]).add(90);
        requests.with(["/orders", "500"]).add(10);
        rt.sleep(ms(10_000)).await;
        let firing = monitor.firing();
        assert_eq!(firing.len(), 1);
        assert!((firing[0].value - 0.1).abs() < 1e-9, "{firing:?}");

        rt.sleep(ms(120_000)).await;
        assert!(monitor.firing().is_empty(), "the alert should resolve");
        monitor.shutdown().await;
    });
    assert_eq!(warnings(&lines), [""; 0]);
}

#[test]
fn a_rule_that_selects_by_a_dropped_label_warns_once() {
    let (lines, _) = logged(async |rt: Sim| {
        let registry = Registry::with_max_series(10).unwrap();
        let options = HistogramOptions::new();
        let times = registry.histograms("reply_seconds", "Replies.", ["path", "status"], &options);
        let times = times.unwrap();
        let mean = Signal::mean("reply_seconds", ms(60_000));
        let recent = Signal::recent_percentile("reply_seconds", 99.0, ms(60_000));
        let slowest = recent.clone();
        let monitor = Monitor::builder(&rt)
            .registry(&registry)
            .without_system()
            .rule(Rule::above("mean", mean.clone().having("path", "/pay").sum(), 9.0))
            .rule(Rule::above("slowest", slowest.clone().having("path", "/pay"), 9.0))
            .rule(Rule::above("pattern", slowest.clone().matching("path", "/pay|/cart"), 9.0))
            .rule(Rule::above("by path", recent.clone().sum_by(&["path"]), 9.0))
            .rule(Rule::above("by status", recent.sum_by(&["status"]), 9.0))
            .rule(Rule::above("kept", slowest.matching("status", "5.."), 9.0))
            .rule(Rule::above("failing", mean.having("status", "500"), 9.0))
            .start()
            .unwrap();
        let page = Page::new(&rt, "shop", &registry).monitor(&monitor);

        for n in 0..30 {
            drop(times.with([&n.to_string(), "404"]));
            rt.sleep(ms(10_000)).await;
        }
        assert!(page.problems().is_empty());
        monitor.shutdown().await;
    });
    let expected = ["mean", "slowest", "pattern", "by path"]
        .map(|rule| format!("rule=\"{rule}\" metric=\"reply_seconds\" label=\"path\""));
    assert_eq!(warnings(&lines), expected);
}
