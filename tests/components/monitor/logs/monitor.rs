//! Alerts that aren't delivered, and values that a histogram refuses.

use mtaio::RuntimeExt;
use mtaio::monitor::{Alert, Histogram, HistogramOptions, Monitor, Registry, Severity};
use mtaio_sim::Sim;

use super::logged;
use crate::monitor::SECOND;

fn with_failing_alert(rt: &Sim) -> Monitor {
    let handler = async |_: &Alert| Err::<(), _>("the pager is down");
    let monitor = Monitor::builder(rt).without_system().on_alert(handler).build().unwrap();
    monitor.alert(Severity::Info, "disk");
    monitor
}

#[test]
fn an_alert_that_is_never_delivered_is_logged() {
    let (lines, _) = logged(async |rt: Sim| with_failing_alert(&rt).delivered().await);

    let expected = "ERROR [] an alert was dropped before its handler succeeded \
        alert=\"[info] alert by hand: disk\" reason=\"its retries ran out of time\" \
        error=\"the pager is down\"";
    assert_eq!(lines.len(), 3, "the alert, its first failure and its loss: {lines:#?}");
    assert_eq!(lines[2], expected);
}

#[test]
fn a_shutdown_and_a_drop_log_the_alerts_that_await_a_retry() {
    let (lines, _) = logged(async |rt: Sim| {
        let monitor = with_failing_alert(&rt);
        monitor.shutdown().await;
        drop(monitor);
        rt.sleep(SECOND).await;
    });

    let expected = [
        "WARN [] shutdown timed out with undelivered alerts waiting=1",
        "WARN [] a monitor was dropped with undelivered alerts alerts=1",
    ];
    assert_eq!(lines[2..], expected);
}

#[test]
fn refused_values_are_counted_and_the_first_of_each_histogram_is_logged() {
    let (lines, _) = logged(async |_: Sim| {
        let registry = Registry::new();
        let options = HistogramOptions::new();
        let rooms = registry.histograms("celsius", "Temperature.", ["room"], &options).unwrap();
        let alone = Histogram::new(&options).unwrap();
        for histogram in [rooms.with(["cellar"]), rooms.with(["yard"]), alone] {
            histogram.record_many(f64::NAN, 0);
            (-20..=5).for_each(|value| histogram.record(value.into()));
        }

        rooms.remove(["yard"]);
        assert_eq!(registry.stats().refused, 40);
    });

    let warning = "WARN [] a histogram ignores values that are negative, infinite or NaN";
    let expected =
        [format!("{warning} metric=\"celsius\" value=-20.0"), format!("{warning} value=-20.0")];
    assert_eq!(lines, expected);
}
