//! A series that appears counts from zero, but only if it is known to be new.

use std::sync::atomic::{AtomicU64, Ordering};

use mtaio::cache::CacheStats;
use mtaio::keyed::PerKey;
use mtaio::monitor::{Counter, Monitor, Registry, Rule, Signal};
use mtaio::{Runtime, RuntimeExt};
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
        assert_eq!(
            monitor.stats().episodes,
            0,
            "totals from before the monitor should fire no alert"
        );

        errors.with(["500"]).add(1_000);
        assert_eq!(firing(&rt, &monitor).await, [1_000.0]);
        assert_eq!(monitor.history("errors_total", ..)[0].points.len(), 1);
        rt.sleep(SECOND * 10).await;
        errors.remove(["500"]);
        assert!(firing(&rt, &monitor).await.is_empty());

        errors.with(["500"]).add(1_001);
        assert_eq!(firing(&rt, &monitor).await, [1_001.0], "a recreated series should start over");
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

fn hosts(rt: &Sim) -> PerKey<String, Counter> {
    PerKey::builder(rt).build_with(|_| false, |_, _| Ok(Counter::new())).unwrap()
}

#[test]
fn the_first_events_of_a_key_fire() {
    // In the second case, some keys are over the series limit.
    for (max_series, key) in [(100, "new"), (3, "a")] {
        sim(|rt| async move {
            let registry = Registry::with_max_series(max_series).unwrap();
            let hosts = hosts(&rt);
            let _held = ["a", "b", "c", "d"].map(|host| hosts.get(host).unwrap());
            registry.watch_per_key("hosts", &hosts, |it| with_stale(it.get())).unwrap();
            let monitor = running(&rt, &registry, STALE, 1_000).await;

            hosts.get(key).unwrap().add(1_000);
            assert_eq!(firing(&rt, &monitor).await, [1_000.0], "{key}");
            monitor.shutdown().await;
        });
    }
}

#[test]
fn an_old_key_that_finds_room_in_the_registry_fires_nothing() {
    sim(|rt| async move {
        let registry = Registry::with_max_series(3).unwrap();
        let hosts = hosts(&rt);
        for host in ["a", "b", "c"] {
            hosts.get(host).unwrap().inc();
        }
        hosts.get("d").unwrap().add(5_000);
        registry.watch_per_key("hosts", &hosts, |it| with_stale(it.get())).unwrap();
        let monitor = running(&rt, &registry, STALE, 1_000).await;
        assert!(!registry.render().contains(" 5000"));

        // The other keys are idle, so they get evicted.
        for _ in 0..600 {
            hosts.get("d").unwrap().inc();
            rt.sleep(SECOND).await;
        }
        assert!(registry.render().contains(" 5600"));
        assert_eq!(monitor.stats().episodes, 0);
        monitor.shutdown().await;
    });
}

/// This happens when the statistics are behind a `try_lock`.
#[test]
fn a_key_that_was_unreadable_fires_nothing() {
    sim(|rt| async move {
        let registry = Registry::new();
        let hosts = hosts(&rt);
        let host = hosts.get("a").unwrap();
        host.add(5_000);
        let clock = rt.clone();
        let locked = rt.now() + SECOND * 5..rt.now() + SECOND * 7;
        let stats =
            move |it: &Counter| (!locked.contains(&clock.now())).then(|| with_stale(it.get()));
        registry.watch_per_key("hosts", &hosts, stats).unwrap();

        let monitor = running(&rt, &registry, STALE, 1_000).await;
        assert_eq!(monitor.stats().episodes, 0);
        monitor.shutdown().await;
    });
}

#[test]
fn a_new_series_is_not_too_slow_for_having_started_late() {
    sim(|rt| async move {
        let registry = Registry::new();
        let items = registry.counters("items_total", "Items.", ["partition"]).unwrap();
        let rule = Rule::below("slow", Signal::rate("items_total", SECOND * 10), 50.0);
        let builder = Monitor::builder(&rt).registry(&registry).without_system();
        let monitor = builder.interval(SECOND).rule(rule).start().unwrap();
        rt.sleep(SECOND * 39 / 2).await;

        for _ in 0..12 {
            items.with(["7"]).add(100);
            assert_eq!(firing(&rt, &monitor).await, [0.0; 0]);
        }
        rt.sleep(SECOND * 10).await;
        assert_eq!(firing(&rt, &monitor).await, [0.0]);
        monitor.shutdown().await;
    });
}

#[test]
fn a_burst_on_a_new_label_lowers_a_success_ratio() {
    sim(|rt| async move {
        let registry = Registry::new();
        let replies = registry.counters("replies_total", "Replies.", ["status"]).unwrap();
        let ok = replies.with(["200"]);
        let all = Signal::rate("replies_total", SECOND * 10).sum();
        let rule = Rule::below("failing", all.clone().having("status", "200").over(all), 0.99);
        let builder = Monitor::builder(&rt).registry(&registry).without_system();
        let monitor = builder.interval(SECOND).rule(rule).start().unwrap();
        rt.sleep(SECOND * 39 / 2).await;

        ok.add(100);
        replies.with(["500"]).add(300);
        assert_eq!(firing(&rt, &monitor).await, [0.25]);
        monitor.shutdown().await;
    });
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
