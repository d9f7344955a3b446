//! Collectors: what they report, and how errors and panics are contained.

use std::panic::panic_any;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};

use mtaio::cache::TtlCache;
use mtaio::monitor::{Collection, Collector, CollectorId, Registry, RegistryStats, Stats};
use mtaio_sim::Sim;
use mtaio_test::{Bomb, grows_with_the_work};

use crate::parser::parse;

fn told(registry: &Registry, name: &str) -> Option<f64> {
    registry.gather().get(name, &[]).map(|value| value.as_f64())
}

#[test]
fn a_collector_is_called_for_each_reading() {
    let registry = Registry::new();
    let asked = Arc::new(AtomicU64::new(0));
    let collector = {
        let asked = Arc::clone(&asked);
        move |metrics: &mut Collection| {
            let times = asked.fetch_add(1, Ordering::Relaxed);
            metrics.counter("asked_total", "Asked.", &[], times);
            metrics.sum("asked_seconds_total", "Asked.", &[], 0.5);
        }
    };
    let id = registry.register(collector).unwrap();
    assert_eq!(told(&registry, "asked_total"), Some(1.0));
    assert_eq!(told(&registry, "asked_total"), Some(2.0));
    assert!(registry.render().contains("asked_seconds_total 0.5\n"));
    assert!(registry.unregister(id) && !registry.unregister(id));
    assert_eq!(registry.render(), "");
    assert_eq!(asked.load(Ordering::Relaxed), 4);
    // Its names are free again.
    registry.gauge("asked", "A.").unwrap();
    registry.counter("asked_total", "Another.").unwrap();
}

#[test]
fn invalid_metrics_at_registration_are_an_error() {
    let registry = Registry::new();
    registry.counter("mine_total", "Mine.").unwrap();
    registry
        .register(|metrics: &mut Collection| metrics.gauge("told", "Told.", &[("a", "1")], 1.0))
        .unwrap();
    let bad: [fn(&mut Collection); 11] = [
        |metrics| metrics.counter("no name_total", "", &[], 1),
        |metrics| metrics.counter("requests", "", &[], 1),
        |metrics| metrics.gauge("requests_total", "", &[], 1.0),
        |metrics| metrics.gauge("label", "", &[("le", "1")], 1.0),
        |metrics| metrics.gauge("label", "", &[("a", "1"), ("a", "2")], 1.0),
        |metrics| metrics.counter("mine_total", "Mine.", &[("a", "1")], 1),
        |metrics| metrics.gauge("told", "Another.", &[], 1.0),
        |metrics| metrics.gauge("told", "Told.", &[("a", "1")], 2.0),
        |metrics| {
            metrics.gauge("twice", "", &[("a", "1"), ("b", "2")], 1.0);
            metrics.gauge("twice", "", &[("b", "2"), ("a", "1")], 1.0);
        },
        |metrics| {
            metrics.gauge("both", "", &[], 1.0);
            metrics.gauge("both", "Another.", &[("a", "1")], 1.0);
        },
        |_| panic_any(Bomb("on purpose, at its end")),
    ];
    for (number, collector) in bad.into_iter().enumerate() {
        assert!(registry.register(collector).is_err(), "{number}");
    }
    assert_eq!(registry.stats().collectors, 1);
    assert_eq!(parse(&registry.render()).len(), 2);
    // The name of a collector's metric is taken.
    assert!(registry.gauge("told", "Told.").is_err());
    // But another collector may report other series of it.
    let more = |metrics: &mut Collection| metrics.gauge("told", "Told.", &[("a", "0")], 2.0);
    registry.register(more).unwrap();
    let text = registry.render();
    assert!(text.contains("told{a=\"0\"} 2\ntold{a=\"1\"} 1\n"), "{text}");
}

#[test]
fn later_invalid_metrics_are_left_out_and_counted() {
    let registry = Registry::with_max_series(3).unwrap();
    let is_bad = Arc::new(AtomicBool::new(false));
    let collector = {
        let is_bad = Arc::clone(&is_bad);
        move |metrics: &mut Collection| {
            metrics.gauge("good", "Good.", &[], 1.0);
            if is_bad.load(Ordering::Relaxed) {
                metrics.gauge("mine", "Mine.", &[], 7.0);
                metrics.gauge("good", "Good.", &[], 2.0);
                metrics.gauge("bad name", "", &[], 1.0);
                for n in 0..5 {
                    metrics.gauge("many", "Many.", &[("n", &n.to_string())], 1.0);
                }
            }
        }
    };
    registry.register(collector).unwrap();
    registry.gauge("mine", "Mine.").unwrap().set(3.0);
    assert_eq!(registry.stats().refused, 0);
    is_bad.store(true, Ordering::Relaxed);
    let text = registry.render();
    assert_eq!(parse(&text).len(), 3);
    assert!(text.contains("mine 3\n") && text.contains("good 1\n"), "{text}");
    assert_eq!(registry.gather().family("many").unwrap().samples.len(), 3);
    // Twice: `mine`, the second `good`, the bad name, and two series beyond the limit.
    assert_eq!(registry.stats().refused, 10);
}

#[test]
fn a_panic_affects_only_its_own_collector() {
    let registry = Registry::new();
    let is_bad = Arc::new(AtomicBool::new(false));
    let collector = {
        let is_bad = Arc::clone(&is_bad);
        move |metrics: &mut Collection| {
            metrics.gauge("before", "Before.", &[], 1.0);
            if is_bad.load(Ordering::Relaxed) {
                // The payload panics as well when it is dropped.
                panic_any(Bomb("on purpose, at its end"));
            }
        }
    };
    registry.register(collector).unwrap();
    registry
        .register(|metrics: &mut Collection| metrics.gauge("other", "Other.", &[], 1.0))
        .unwrap();
    registry.gauge("mine", "Mine.").unwrap();
    assert_eq!(parse(&registry.render()).len(), 3);
    is_bad.store(true, Ordering::Relaxed);
    assert_eq!(
        parse(&registry.render()).len(),
        2,
        "the panicking collector's samples should be omitted"
    );
    assert_eq!(registry.stats().panicked, 1);
    is_bad.store(false, Ordering::Relaxed);
    assert_eq!(parse(&registry.render()).len(), 3);
}

#[test]
fn a_collector_may_use_the_registry() {
    let registry = Registry::new();
    let id = Arc::new(OnceLock::<CollectorId>::new());
    let calls = Arc::new(AtomicUsize::new(0));
    let collector = {
        let (registry, id, calls) = (registry.clone(), Arc::clone(&id), Arc::clone(&calls));
        move |metrics: &mut Collection| {
            let call = calls.fetch_add(1, Ordering::Relaxed);
            registry.counter("calls_total", "Calls.").unwrap().inc();
            metrics.gauge("series", "Series.", &[], registry.stats().series as f64);
            if call == 2 {
                assert!(registry.unregister(*id.get().unwrap()));
                let other = |metrics: &mut Collection| metrics.gauge("late", "", &[], 1.0);
                registry.register(other).unwrap();
            }
        }
    };
    id.set(registry.register(collector).unwrap()).unwrap();
    assert_eq!(
        told(&registry, "calls_total"),
        Some(2.0),
        "a metric created by a collector should be exported"
    );
    assert_eq!(told(&registry, "series"), Some(1.0), "the running collection should complete");
    assert_eq!((told(&registry, "series"), told(&registry, "late")), (None, Some(1.0)));
}

/// The destructor of a collector may panic, and may use the registry.
#[test]
fn a_panic_in_a_destructor_is_contained() {
    struct AtItsEnd(Registry);

    impl Collector for AtItsEnd {
        fn collect(&self, metrics: &mut Collection) {
            metrics.gauge("a", "A.", &[], 1.0);
        }
    }

    impl Drop for AtItsEnd {
        fn drop(&mut self) {
            assert_eq!(self.0.render(), "");
            panic!("on purpose");
        }
    }

    let registry = Registry::new();
    // Even if the collector is rejected.
    registry
        .register(|metrics: &mut Collection| metrics.gauge("a", "A.", &[], 1.0))
        .map(|id| {
            assert!(registry.register(AtItsEnd(Registry::new())).is_err());
            assert!(registry.unregister(id));
        })
        .unwrap();
    let id = registry.register(AtItsEnd(registry.clone())).unwrap();
    assert_eq!(told(&registry, "a"), Some(1.0));
    assert!(registry.unregister(id));
    assert_eq!(registry.stats().collectors, 0);
}

#[test]
fn the_name_label_distinguishes_components_of_one_type() {
    Sim::run(0, |rt| async move {
        let registry = Registry::new();
        let cache = || Arc::new(TtlCache::<u32, u32>::new(&rt, 10).unwrap());
        let (one, two) = (cache(), cache());
        let of = |cache: &Arc<TtlCache<u32, u32>>| {
            let cache = Arc::downgrade(cache);
            move || cache.upgrade().map(|cache| cache.stats())
        };
        registry.watch("one", of(&one)).unwrap();
        registry.watch("two\"\n", of(&two)).unwrap();
        assert!(registry.watch("one", of(&two)).is_err(), "a duplicate name should be rejected");
        two.insert(1, 1);
        let snapshot = registry.gather();
        let entries = |name| snapshot.get("mtaio_cache_entries", &[("name", name)]);
        assert_eq!(entries("one").map(|value| value.as_f64()), Some(0.0));
        assert_eq!(entries("two\"\n").map(|value| value.as_f64()), Some(1.0));
        parse(&registry.render());
        // A dropped component is no longer reported, but the other one still is.
        drop(one);
        assert!(!registry.render().contains("\"one\""));
        assert_eq!(registry.gather().families.len(), snapshot.families.len());
    });
}

#[test]
fn an_application_can_implement_stats() {
    struct Own(u64);

    impl Stats for Own {
        fn tell(&self, metrics: &mut Collection) {
            metrics.counter("app_orders_total", "Orders.", &[("kind", "new")], self.0);
        }
    }

    let registry = Registry::new();
    registry.watch("shop", || Own(5)).unwrap();
    let labels = [("kind", "new"), ("name", "shop")];
    let orders = registry.gather().get("app_orders_total", &labels).map(|value| value.as_f64());
    assert_eq!(orders, Some(5.0));
}

#[test]
fn a_registry_can_watch_itself_without_a_leak() {
    let registry = Registry::with_max_series(1).unwrap();
    registry.watch_itself("main").unwrap();
    let counters = registry.counters("a_total", "A.", ["x"]).unwrap();
    (0..3_u32).for_each(|x| counters.with([&x.to_string()]).inc());
    let text = registry.render();
    for line in ["overflowed_total{name=\"main\"} 2\n", "series{name=\"main\"} 2\n"] {
        assert!(text.contains(&format!("mtaio_registry_{line}")), "{text}");
    }
    let kept = Arc::new(());
    let seen = Arc::downgrade(&kept);
    registry.register(move |_: &mut Collection| _ = &kept).unwrap();
    drop((registry, counters));
    assert_eq!(seen.strong_count(), 0, "the registry should be dropped with its last handle");
}

#[test]
fn registering_calls_no_other_collector() {
    let registry = Registry::new();
    let calls = Arc::new(AtomicUsize::new(0));
    for number in 0..100 {
        let calls = Arc::clone(&calls);
        let collector = move |metrics: &mut Collection| {
            calls.fetch_add(1, Ordering::Relaxed);
            metrics.gauge("part", "A part.", &[("number", &number.to_string())], 1.0);
        };
        registry.register(collector).unwrap();
    }
    assert_eq!(calls.load(Ordering::Relaxed), 100);
}

#[test]
fn a_name_is_free_again_when_its_component_is_dropped() {
    let registry = Registry::new();
    for _ in 0..3 {
        let part = Arc::new(Registry::new());
        let seen = Arc::downgrade(&part);
        registry.watch("part", move || seen.upgrade().map(|part| part.stats())).unwrap();
        let same = Arc::clone(&part);
        assert!(
            registry.watch("part", move || same.stats()).is_err(),
            "the name should still be taken"
        );
    }
}

#[test]
#[ignore = "slow"]
fn registering_costs_the_same_however_many_there_are() {
    grows_with_the_work("registered parts", |count| {
        let count = count / 4;
        let registry = Registry::with_max_series(count).unwrap();
        for number in 0..count {
            registry.watch(&number.to_string(), RegistryStats::default).unwrap();
        }
    });
}

/// A program that watches one component per peer: they share a name's series limit, even with components
/// that are gone, and a flood of them takes linear time.
#[test]
#[ignore = "slow"]
fn collectors_share_the_series_limit_of_a_name() {
    const ROOM: usize = 100;
    let registry = Registry::with_max_series(ROOM).unwrap();
    let calls = Arc::new(AtomicUsize::new(0));
    let watch = |peer: usize| {
        let (part, calls) = (Arc::new(RegistryStats::default()), Arc::clone(&calls));
        let seen = Arc::downgrade(&part);
        let stats = move || {
            calls.fetch_add(1, Ordering::Relaxed);
            seen.upgrade().map(|part| *part)
        };
        registry.watch(&peer.to_string(), stats).map(|_| part)
    };
    let mut parts: Vec<_> = (0..ROOM).map(|peer| watch(peer).unwrap()).collect();
    let refused = watch(ROOM).unwrap_err();
    assert!(refused.value().ends_with("with more than 100 series"), "{refused}");
    let series = || registry.gather().family("mtaio_registry_series").map(|it| it.samples.len());
    assert_eq!((series(), registry.stats().collectors), (Some(ROOM), ROOM));

    parts.truncate(ROOM / 2);
    parts.extend((0..ROOM / 2).map(|peer| watch(ROOM + peer).unwrap()));
    assert_eq!(series(), Some(ROOM));

    calls.store(0, Ordering::Relaxed);
    assert!((0..1_000).all(|peer| watch(1_000 + peer).is_err()));
    let calls = calls.load(Ordering::Relaxed);
    assert!(calls < 12_000, "{calls} calls for 1,000 rejected components");
}

#[test]
fn dropped_collectors_free_their_share_of_the_series_limit() {
    let registry = Registry::with_max_series(100).unwrap();
    for part in 0..9 {
        let alive = Arc::new(());
        let seen = Arc::downgrade(&alive);
        let collector = move |metrics: &mut Collection| {
            let count = if seen.strong_count() > 0 { 50 } else { 0 };
            for number in 0..count {
                let (part, number) = (part.to_string(), number.to_string());
                metrics.gauge("level", "Levels.", &[("part", &part), ("number", &number)], 1.0);
            }
        };
        registry.register(collector).unwrap();
        drop(alive);
    }
}
