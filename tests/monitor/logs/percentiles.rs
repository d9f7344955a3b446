//! Rules on the percentile of all values that a histogram has ever recorded.

use mtaio::RuntimeExt;
use mtaio::monitor::{HistogramOptions, Monitor, Page, Registry, Rule, Signal};
use mtaio_sim::Sim;
use mtaio_test::ms;

use super::logged;

#[test]
fn a_rule_on_a_histogram_without_a_window_warns_once() {
    let (lines, _) = logged(async |rt: Sim| {
        let registry = Registry::new();
        let p99 = |histogram: &str| Signal::percentile(histogram, 99.0);
        let monitor = Monitor::builder(&rt)
            .registry(&registry)
            .without_system()
            .rule(Rule::above("plain", p99("total"), 9.0))
            .rule(Rule::above("nested", p99("windowed").over(p99("total").sum()), 9.0))
            .rule(Rule::above("windowed", p99("windowed"), 9.0))
            .rule(Rule::above("missing", p99("missing"), 9.0))
            .rule(Rule::above("recent", Signal::recent_percentile("total", 99.0, ms(60_000)), 9.0))
            .start()
            .unwrap();
        let page = Page::new(&rt, "shop", &registry).monitor(&monitor);
        rt.sleep(ms(25_000)).await;

        let window = HistogramOptions::new().window(&rt, ms(60_000));
        registry.histogram_with("windowed", "", &window).unwrap().record(1.0);
        registry.histogram("total", "").unwrap().record(1.0);
        rt.sleep(ms(120_000)).await;
        assert!(page.problems().is_empty());
        monitor.shutdown().await;
    });

    let warning = "WARN [] a rule's percentile hardly moves, since its histogram has no window: \
        use `recent_percentile`";
    assert_eq!(
        lines,
        ["plain", "nested"].map(|it| format!("{warning} rule={it:?} metric=\"total\""))
    );
}
