//! A rule doesn't stay silent because of a class of statuses, a wrong name or unreadable metrics.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use mtaio::monitor::{
    Alert, Collection, Load, Monitor, MonitorBuilder, Registry, Rule, Signal, System,
};
use mtaio::{Runtime, RuntimeExt};
use mtaio_test::in_virtual_time;

use crate::monitor::{SECOND, sim};
use crate::unreadable::source;

const MINUTE: Duration = Duration::from_mins(1);

fn builder(rt: &impl Runtime, registry: &Registry, signals: &[Signal]) -> MonitorBuilder {
    let rules = signals.iter().map(|signal| Rule::above(signal.to_string(), signal.clone(), 0.5));
    rules.fold(Monitor::builder(rt).registry(registry).without_system(), MonitorBuilder::rule)
}

/// Returns this label of each firing alert.
fn firing(monitor: &Monitor, label: &str) -> Vec<String> {
    monitor.firing().iter().map(|alert| alert.labels.get(label).unwrap().to_owned()).collect()
}

async fn a_class_of_statuses_selects_its_codes_and_itself<R: Runtime>(rt: R) {
    let registry = Registry::new();
    let requests = registry.counters("requests_total", "Requests.", ["status"]).unwrap();
    for status in ["200", "4xx", "50", "500", "5000", "503", "5ab", "5xx"] {
        requests.with([status]).inc();
    }

    let all = || Signal::value("requests_total");
    for signal in [all().matching("status", "5xx|error"), all().having("status", "5xx")] {
        let monitor = builder(&rt, &registry, &[signal]).start().unwrap();
        rt.sleep(MINUTE).await;
        assert_eq!(firing(&monitor, "status"), ["500", "503", "5xx"]);
        monitor.shutdown().await;
    }
}

async fn an_unknown_metric_raises_a_warning_until_it_is_registered<R: Runtime>(rt: R) {
    let registry = Registry::new();
    let alerts = Arc::new(Mutex::new(Vec::new()));
    let seen = Arc::clone(&alerts);
    let signals = [Signal::value("backlog"), Signal::value("backlog").sum()];
    let monitor = builder(&rt, &registry, &signals)
        .on_alert(async move |alert: &Alert| seen.lock().unwrap().push(alert.to_string()))
        .start()
        .unwrap();

    rt.sleep(4 * MINUTE).await;
    assert!(alerts.lock().unwrap().is_empty());
    rt.sleep(10 * MINUTE).await;
    assert_eq!(firing(&monitor, "metric"), ["backlog"]);

    registry.gauge("backlog", "Backlog.").unwrap();
    rt.sleep(MINUTE).await;
    monitor.shutdown().await;
    let text = |state| {
        format!(
            "[warning] unknown_metric{{metric=\"backlog\"}} {state}: the rule `backlog` can't \
             fire, because no counter or gauge has this name"
        )
    };
    assert_eq!(*alerts.lock().unwrap(), ["firing", "resolved"].map(text));
}

async fn a_pending_alert_fires_later_by_the_unreadable_readings<R: Runtime>(rt: R) {
    let mut readings = 0;
    let system = move || {
        readings += 1;
        let mut system = System::unsupported("too many open files");
        if readings % 12 != 0 {
            system.load = Ok(Load { one: 8.0, ..Load::default() });
        }
        system
    };
    let rule = Rule::above("load", Signal::value("system_load1"), 4.0).for_at_least(2 * MINUTE);
    let monitor = Monitor::builder(&rt).system(system).rule(rule).start().unwrap();

    rt.sleep(125 * SECOND).await;
    assert_eq!(monitor.stats().episodes, 0);
    rt.sleep(20 * SECOND).await;
    assert_eq!(monitor.stats().episodes, 1);
    monitor.shutdown().await;
}

in_virtual_time!(
    seeds = 20;
    a_class_of_statuses_selects_its_codes_and_itself,
    an_unknown_metric_raises_a_warning_until_it_is_registered,
    a_pending_alert_fires_later_by_the_unreadable_readings,
);

#[test]
fn a_metric_of_the_wrong_type_is_unknown_and_so_is_a_misspelled_volume() {
    sim(|rt| async move {
        let registry = Registry::new();
        registry.histogram("reply_seconds", "Latency.").unwrap();
        registry.gauge("level", "Level.").unwrap();
        let signals = [
            Signal::value("reply_seconds"),
            Signal::recent_percentile("level", 99.0, MINUTE),
            Signal::value("system_load1"),
        ];
        let rule = Rule::above("busy", Signal::value("level"), 1.0);
        let rule = rule.min_volume(Signal::value("levle"), 1.0);
        let monitor = builder(&rt, &registry, &signals).rule(rule).start().unwrap();

        rt.sleep(6 * MINUTE).await;
        assert_eq!(firing(&monitor, "metric"), ["level", "levle", "reply_seconds", "system_load1"]);
    });
}

#[test]
fn a_metric_without_values_is_not_unknown() {
    sim(|rt| async move {
        let registry = Registry::new();
        registry.counters("errors_total", "Errors.", ["route"]).unwrap();
        registry.histogram("reply_seconds", "Latency.").unwrap();
        let gone = |metrics: &mut Collection| metrics.gauge("gone", "Gone.", &[], 0.0);
        let gone = registry.register(gone).unwrap();
        let signals = [
            Signal::increase("errors_total", MINUTE),
            Signal::mean("reply_seconds", MINUTE),
            Signal::recent_percentile("reply_seconds", 99.0, MINUTE),
            Signal::value("gone"),
            // The platform lacks it.
            Signal::value("system_load1"),
            // A cache exports it only once it has returned a stale value.
            Signal::increase("mtaio_cache_stale_total", MINUTE),
        ];
        let monitor = builder(&rt, &registry, &signals).system(System::default).start().unwrap();

        rt.sleep(MINUTE).await;
        registry.unregister(gone);
        rt.sleep(10 * MINUTE).await;
        assert_eq!(monitor.stats().episodes, 0);
    });
}

#[test]
fn a_pending_alert_starts_over_after_a_gap_of_an_hour() {
    for (gap_end, fires_at) in [(3_000, 3_060), (4_000, 4_120)] {
        sim(|rt| async move {
            let start = rt.now();
            let system = source(&rt, 9_999, move |second| (60..gap_end).contains(&second));
            let rule = Rule::above("load", Signal::value("system_load1"), 4.0);
            let monitor = Monitor::builder(&rt).system(system).rule(rule.for_at_least(2 * MINUTE));
            let monitor = monitor.start().unwrap();

            rt.sleep(SECOND * 5_000).await;
            assert_eq!(monitor.firing()[0].at - start, SECOND * fires_at);
        });
    }
}
