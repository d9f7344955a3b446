//! A series that appears counts from zero, but only if it is known to be new.

use std::sync::atomic::{AtomicU64, Ordering};

use mtaio::RuntimeExt;
use mtaio::cache::CacheStats;
use mtaio::keyed::PerKey;
use mtaio::monitor::{Counter, Monitor, Registry, Rule, Signal};
use mtaio_sim::Sim;

use crate::monitor::{SECOND, sim};

const STALE: &str = "mtaio_cache_stale_total";

/// Returns a monitor with `increase(metric) > 100` that has taken 20 readings.
async fn running(rt: &Sim, registry: &Registry, metric: &str, max_series: usize) -> Monitor {
    let rule = Rule::above("many", Signal::increase(metric, SECOND * 10), 100.0);
    let builder = Monitor::builder(rt).registry(registry).without_system().interval(SECOND);
    let monitor = builder.keep(15, max_series).rule(rule).start().unwrap();
    rt.sleep(SECOND * 39 / 2).await;
    monitor
}

/// Returns the values of the alerts that are firing after the next reading.
async fn firing(rt: &Sim, monitor: &Monitor) -> Vec<f64> {
    rt.sleep(SECOND).await;
    monitor.firing().iter().map(|alert| alert.value).collect()
}

fn with_stale(count: u64) -> CacheStats {
    let mut stats = CacheStats::default();
    stats.stale = count;
    stats
}

#[test]
fn a_burst_on_a_new_label_fires_and_resolves() {
    sim(|rt| async move {
        let registry = Registry::new();
        let errors = registry.counters("errors_total", "Errors.", ["status"]).unwrap();
        errors.with(["503"]).add(5_000);
        let monitor = running(&rt, &registry, "errors_total", 100).await;
        assert_eq!(monitor.stats().episodes, 0, "totals from before the monitor fire nothing");

        errors.with(["500"]).add(1_000);
        assert_eq!(firing(&rt, &monitor).await, [1_000.0]);
        assert_eq!(monitor.history("errors_total", ..)[0].points.len(), 1);
        rt.sleep(SECOND * 10).await;
        errors.remove(["500"]);
        assert!(firing(&rt, &monitor).await.is_empty());

        errors.with(["500"]).add(1_001);
        assert_eq!(firing(&rt, &monitor).await, [1_001.0], "a recreated series starts over");
        monitor.shutdown().await;
    });
}

#[test]
fn a_new_label_has_the_same_rate_as_one_that_was_zero() {
    sim(|rt| async move {
        let registry = Registry::new();
        let errors = registry.counters("errors_total", "Errors.", ["status"]).unwrap();
        errors.with(["old"]);
        let rule = Rule::above("any", Signal::rate("errors_total", SECOND * 10), 0.0);
        let builder = Monitor::builder(&rt).registry(&registry).without_system();
        let monitor = builder.interval(SECOND).rule(rule).start().unwrap();
        rt.sleep(SECOND * 39 / 2).await;

        errors.with(["old"]).add(20);
        errors.with(["new"]).add(20);
        assert_eq!(firing(&rt, &monitor).await, [2.0, 2.0]);
        monitor.shutdown().await;
    });
}

#[test]
fn a_components_first_events_fire_but_its_earlier_totals_do_not() {
    sim(|rt| async move {
        let registry = Registry::new();
        let stale = Counter::new();
        let watched = stale.clone();
        registry.watch("early", move || with_stale(watched.get())).unwrap();
        let replaced = registry.watch("replaced", || with_stale(0)).unwrap();
        let monitor = running(&rt, &registry, STALE, 100).await;

        registry.watch("late", || with_stale(5_000)).unwrap();
        registry.unregister(replaced);
        registry.watch("replaced", || with_stale(6_000)).unwrap();
        stale.add(1_000);
        assert_eq!(firing(&rt, &monitor).await, [1_000.0]);
        monitor.shutdown().await;
    });
}

#[test]
fn a_component_that_was_unreadable_fires_nothing() {
    sim(|rt| async move {
        let registry = Registry::new();
        let calls = AtomicU64::new(0);
        let flaky = move || match calls.fetch_add(1, Ordering::Relaxed) {
            0..3 | 6 => None,
            9 => panic!("on purpose"),
            _ => Some(with_stale(5_000)),
        };
        registry.watch("flaky", flaky).unwrap();
        let monitor = running(&rt, &registry, STALE, 100).await;
        assert_eq!((registry.stats().panicked, monitor.stats().episodes), (1, 0));
        monitor.shutdown().await;
    });
}

#[test]
fn a_new_key_fires_unless_keys_were_omitted() {
    for (max_series, expected) in [(100, &[1_000.0][..]), (3, &[])] {
        sim(|rt| async move {
            let registry = Registry::with_max_series(max_series).unwrap();
            let hosts = PerKey::<String, _>::builder(&rt)
                .build_with(|_| false, |_, _| Ok(Counter::new()))
                .unwrap();
            let _held = ["a", "b", "c", "d"].map(|host| hosts.get(host));
            registry.watch_per_key("hosts", &hosts, |it| with_stale(it.get())).unwrap();
            let monitor = running(&rt, &registry, STALE, 1_000).await;

            hosts.get(if expected.is_empty() { "a" } else { "new" }).add(1_000);
            assert_eq!(firing(&rt, &monitor).await, expected);
            monitor.shutdown().await;
        });
    }
}

#[test]
fn an_old_series_that_finds_room_in_the_history_fires_nothing() {
    sim(|rt| async move {
        let registry = Registry::new();
        let errors = registry.counters("errors_total", "Errors.", ["status"]).unwrap();
        errors.with(["404"]);
        errors.with(["500"]).add(5_000);
        let monitor = running(&rt, &registry, "errors_total", 1).await;

        errors.remove(["404"]);
        rt.sleep(SECOND * 20).await;
        assert_eq!(monitor.history("errors_total", ..)[0].points[0].value, 5_000.0);
        assert_eq!(monitor.stats().episodes, 0);
        monitor.shutdown().await;
    });
}
