//! The history of a monitor.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use mtaio::keyed::PerKey;
use mtaio::monitor::{Collection, Monitor, Page, Registry, Rule, Series, Signal};
use mtaio::policy::CircuitBreaker;
use mtaio::{Runtime, RuntimeExt};
use mtaio_test::grows_with_the_work;

use crate::monitor::{SECOND, monitor, sim};

#[test]
fn the_history_is_bounded() {
    sim(|rt| async move {
        let registry = Registry::new();
        let levels = registry.gauges("level", "Levels.", ["of"]).unwrap();
        let monitor = monitor(&rt, &registry).keep(3, 2).build().unwrap();
        monitor.start();
        rt.sleep(SECOND / 2).await;
        let begun = rt.now() - SECOND / 2;
        // Three series for two places. When `b` ends, `c` takes its place.
        for (look, of) in
            [&["a", "b", "c"][..], &["a", "b", "c"], &["a", "c"], &["a", "c"]].iter().enumerate()
        {
            for known in ["a", "b", "c"] {
                levels.remove([known]);
            }
            for of in *of {
                levels.with([of]).set(look as f64);
            }
            rt.sleep(SECOND).await;
        }
        let values = |of: &str| -> Vec<f64> {
            let series = monitor.history("level", ..);
            let of = series.iter().find(|series| series.labels.get("of") == Some(of));
            of.map_or(Vec::new(), |of| of.points.iter().map(|point| point.value).collect())
        };
        assert_eq!(
            (values("a"), values("b"), values("c")),
            (vec![1.0, 2.0, 3.0], vec![], vec![2.0, 3.0])
        );
        assert_eq!((monitor.stats().series, monitor.stats().refused), (2, 2));
        rt.sleep(SECOND * 2).await;
        assert_eq!((values("b"), values("c")), (vec![], vec![3.0; 3]));
        assert_eq!(monitor.stats().series, 2);

        let between = |from: u32, to: u32| -> Vec<f64> {
            let (from, to) = (begun + SECOND * from, begun + SECOND * to);
            let series = monitor.history("level", from..to);
            series[0].points.iter().map(|point| point.value).collect()
        };
        assert_eq!(between(0, 100), [3.0, 3.0, 3.0]);
        assert_eq!(between(5, 6), [3.0]);
        assert_eq!(
            monitor.history("level", begun + SECOND * 5..=begun + SECOND * 6)[0].points.len(),
            2
        );
        assert_eq!(monitor.history("level", ..begun), []);
        assert_eq!(monitor.history("unknown", ..), []);
        monitor.shutdown().await;
    });
}

#[test]
#[ignore = "slow"]
fn keys_that_came_and_went_do_not_silence_a_new_label() {
    sim(|rt| async move {
        let registry = Registry::new();
        let errors = registry.counters("errors_total", "Errors.", ["status"]).unwrap();
        let breakers = PerKey::builder(&rt).build(|rt, _| CircuitBreaker::builder(rt).build());
        let breakers: PerKey<String, _> = breakers.unwrap();
        registry.watch_per_key("hosts", &breakers, CircuitBreaker::stats).unwrap();
        let rule = Rule::above("errors", Signal::increase("errors_total", SECOND * 60), 100.0);
        let builder = Monitor::builder(&rt).registry(&registry).without_system();
        let monitor = builder.interval(SECOND * 30).keep(360, 5_000).rule(rule).start().unwrap();
        let page = Page::new(&rt, "shop", &registry).monitor(&monitor);

        for host in 0..550 {
            breakers.get(&format!("host-{host}")).unwrap();
            rt.sleep(SECOND * 6).await;
        }
        assert_eq!(monitor.stats().series, 5_000, "the history should be full");

        errors.with(["500"]).add(3_000);
        rt.sleep(SECOND * 31).await;
        assert_eq!(monitor.firing().iter().map(|it| it.value).collect::<Vec<_>>(), [3_000.0]);
        assert_eq!((monitor.stats().episodes, monitor.stats().refused), (1, 0));
        assert!(page.problems().is_empty());
        monitor.shutdown().await;
    });
}

#[test]
fn only_as_many_ended_series_are_dropped_as_needed_and_the_longest_gone_first() {
    sim(|rt| async move {
        let registry = Registry::new();
        let levels = registry.gauges("level", "Levels.", ["of"]).unwrap();
        let monitor = monitor(&rt, &registry).keep(10, 3).start().unwrap();
        rt.sleep(SECOND / 2).await;

        // The new series sorts first, so it is read before it is known that `d` is still there.
        for reading in [&["b", "c", "d"][..], &["b", "d"], &["a", "d"]] {
            for of in ["b", "c", "d"] {
                levels.remove([of]);
            }
            for of in reading {
                levels.with([of]).set(0.0);
            }
            rt.sleep(SECOND).await;
        }
        let series = monitor.history("level", ..);
        let kept = series.iter().map(|it| (it.labels.get("of").unwrap(), it.points.len()));
        assert_eq!(kept.collect::<Vec<_>>(), [("a", 1), ("b", 2), ("d", 3)]);
        monitor.shutdown().await;
    });
}

#[test]
fn a_collector_that_fails_once_does_not_lose_its_alert_to_a_refused_series() {
    sim(|rt| async move {
        let registry = Registry::new();
        let is_failing = Arc::new(AtomicBool::new(false));
        let (fails, clock, start) = (Arc::clone(&is_failing), rt.clone(), rt.now());
        let collector = move |metrics: &mut Collection| {
            assert!(!fails.load(Ordering::Relaxed), "the collector fails");
            metrics.counter("errors_total", "Errors.", &[], (clock.now() - start).as_secs());
        };
        registry.register(collector).unwrap();
        let levels = registry.gauges("level", "Levels.", ["of"]).unwrap();
        let rule = Rule::above("errors", Signal::rate("errors_total", SECOND * 5), 0.5);
        let monitor = monitor(&rt, &registry).keep(20, 1).rule(rule).start().unwrap();
        rt.sleep(SECOND / 2).await;
        levels.with(["a"]).set(0.0);

        for fails in [false, false, true, false, false, false] {
            is_failing.store(fails, Ordering::Relaxed);
            rt.sleep(SECOND).await;
            assert_eq!((monitor.firing().len(), monitor.stats().episodes), (1, 1));
        }

        // A series that stays away gives up its place once the rule no longer reads it. Its alert
        // is held.
        is_failing.store(true, Ordering::Relaxed);
        rt.sleep(SECOND * 8).await;
        assert_eq!((monitor.firing().len(), monitor.history("level", ..).len()), (1, 1));
        monitor.shutdown().await;
    });
}

#[test]
fn an_ended_series_with_a_pending_alert_is_dropped_last() {
    sim(|rt| async move {
        let registry = Registry::new();
        let errors = registry.counters("errors_total", "Errors.", ["of"]).unwrap();
        let levels = registry.gauges("level", "Levels.", ["of"]).unwrap();
        let rule = Rule::above("errors", Signal::increase("errors_total", SECOND * 10).sum(), 1.0);
        let rule = rule.for_at_least(SECOND * 5);
        let monitor = monitor(&rt, &registry).keep(20, 3).rule(rule).start().unwrap();
        rt.sleep(SECOND / 2).await;
        errors.with(["a"]).add(100);
        rt.sleep(SECOND).await;
        errors.remove(["a"]);

        for key in ["a", "b", "c", "d", "e", "f"] {
            levels.with([key]).set(0.0);
            rt.sleep(SECOND).await;
            levels.remove([key]);
        }
        assert_eq!(monitor.firing().iter().map(|it| it.value).collect::<Vec<_>>(), [100.0]);

        // It still makes way for series that have just appeared.
        ["x", "y", "z"].into_iter().for_each(|of| levels.with([of]).set(0.0));
        rt.sleep(SECOND).await;
        assert_eq!((monitor.history("level", ..).len(), monitor.stats().refused), (3, 0));
        assert_eq!(monitor.firing().len(), 0);
        monitor.shutdown().await;
    });
}

#[test]
fn the_last_place_goes_to_a_series_that_a_rule_reads() {
    sim(|rt| async move {
        let registry = Registry::new();
        let replies = registry.counters("replies_total", "Replies.", ["status"]).unwrap();
        let errors = Signal::increase("replies_total", SECOND * 5).having("status", "500");
        let rule = Rule::above("errors", errors, 1.0);
        let monitor = monitor(&rt, &registry).keep(20, 1).rule(rule).start().unwrap();
        rt.sleep(SECOND / 2).await;

        ["200", "500"].into_iter().for_each(|status| replies.with([status]).add(100));
        rt.sleep(SECOND).await;
        assert_eq!(monitor.firing().iter().map(|it| it.value).collect::<Vec<_>>(), [100.0]);
        monitor.shutdown().await;
    });
}

#[test]
fn a_series_that_has_just_appeared_goes_before_one_that_was_refused() {
    sim(|rt| async move {
        let registry = Registry::new();
        let levels = registry.gauges("level", "Levels.", ["of"]).unwrap();
        let monitor = monitor(&rt, &registry).keep(20, 1).start().unwrap();
        ["a", "b"].into_iter().for_each(|of| levels.with([of]).set(0.0));
        rt.sleep(SECOND * 3 / 2).await;

        levels.remove(["a"]);
        levels.with(["c"]).set(0.0);
        rt.sleep(SECOND).await;
        assert_eq!(monitor.history("level", ..)[0].labels.get("of"), Some("c"));
        monitor.shutdown().await;
    });
}

#[test]
fn a_full_history_is_healthy_if_no_rule_misses_a_series() {
    sim(|rt| async move {
        let registry = Registry::with_max_series(20_000).unwrap();
        let levels = registry.gauges("level", "Levels.", ["of"]).unwrap();
        (0..10_400).for_each(|of| levels.with([of.to_string().as_str()]).set(0.0));

        let fitting = Signal::increase("level", SECOND * 5).having("of", "999");
        for signal in [None, Some(Signal::value("level")), Some(fitting)] {
            let mut monitor =
                Monitor::builder(&rt).registry(&registry).without_system().interval(SECOND);
            if let Some(signal) = signal {
                monitor = monitor.rule(Rule::above("rising", signal, 1.0));
            }
            let monitor = monitor.start().unwrap();
            let page = Page::new(&rt, "shop", &registry).monitor(&monitor);
            rt.sleep(SECOND * 2).await;

            assert!(monitor.stats().refused >= 400, "the history should be full");
            assert_eq!(page.problems().len(), 0);
            monitor.shutdown().await;
        }
    });
}

#[test]
fn series_that_a_rule_misses_are_one_problem() {
    sim(|rt| async move {
        let registry = Registry::new();
        let levels = registry.gauges("level", "Levels.", ["of"]).unwrap();
        let rule = Rule::above("rising", Signal::increase("level", SECOND), 1.0);
        let monitor = Arc::new(monitor(&rt, &registry).keep(10, 2).rule(rule).start().unwrap());
        let page = Page::new(&rt, "shop", &registry).monitor(&monitor);
        let problems = async || {
            rt.sleep(SECOND * 2).await;
            page.problems().iter().map(ToString::to_string).collect::<Vec<_>>()
        };

        ["a", "b", "c"].into_iter().for_each(|of| levels.with([of]).set(0.0));
        let full = "monitor has no room for the history of all series: \
            rules on rates ignore 1 of them, so raise `keep`";
        assert_eq!(problems().await, [full]);
        levels.remove(["a"]);
        rt.sleep(SECOND * 4).await; // The rule still reads its last values.
        assert_eq!(problems().await, [""; 0]);

        levels.with(["a"]).set(0.0);
        let weak = Arc::downgrade(&monitor);
        let id = registry.watch("main", move || weak.upgrade().map(|it| it.stats())).unwrap();
        assert_eq!(problems().await.len(), 1, "a watched monitor should not be listed twice");
        registry.unregister(id);

        assert_eq!(problems().await, [full]);
        drop(monitor);
        assert_eq!(problems().await, [""; 0]);
    });
}

#[test]
fn values_keep_their_times_across_a_gap() {
    sim(|rt| async move {
        let registry = Registry::new();
        let levels = registry.gauges("level", "Levels.", ["of"]).unwrap();
        let monitor = monitor(&rt, &registry).keep(10, 10).build().unwrap();
        let begun = rt.now();
        monitor.start();
        rt.sleep(SECOND / 2).await;
        for look in 1..6_u32 {
            if look == 3 || look == 4 {
                levels.remove(["a"]);
            } else {
                levels.with(["a"]).set(f64::from(look));
            }
            rt.sleep(SECOND).await;
        }
        monitor.shutdown().await;
        let series = monitor.history("level", ..);
        let points: Vec<_> = series[0].points.iter().map(|point| (point.at, point.value)).collect();
        assert_eq!(points, [1, 2, 5].map(|look| (begun + SECOND * look, f64::from(look))));
    });
}

/// Each reading has new series, which sort before all earlier ones.
#[test]
fn a_new_series_costs_the_same_however_many_there_are() {
    const READINGS: usize = 10;
    grows_with_the_work("series of a history", |count| {
        let count = count / 2;
        sim(|rt| async move {
            let registry = Registry::with_max_series(count).unwrap();
            let levels = registry.gauges("level", "Levels.", ["number"]).unwrap();
            let monitor = monitor(&rt, &registry).keep(READINGS, count).build().unwrap();
            for reading in (0..READINGS).rev() {
                for number in 0..count / READINGS {
                    levels.with([&format!("{reading} {number}")]).set(0.0);
                }
                monitor.start();
                rt.sleep(SECOND / 2).await;
                monitor.shutdown().await;
            }
            assert_eq!(monitor.stats().series, count);
        });
    });
}

#[test]
fn junk_labels_do_not_silence_a_counter_that_appears_later() {
    // Each metric has 10 regular series and 9 overflow series.
    for (metrics, max_series) in [(3, 35), (9, 95)] {
        sim(|rt| async move {
            let registry = Registry::with_max_series(10).unwrap();
            let rule = Rule::above("errors", Signal::increase("errors_total", SECOND * 5), 1.0);
            let monitor = monitor(&rt, &registry).keep(20, max_series).rule(rule).start().unwrap();
            for metric in 0..metrics {
                let name = format!("requests_{metric}_total");
                let requests = registry.counters(&name, "Requests.", ["path", "code"]).unwrap();
                for path in 0..100 {
                    requests.with([&format!("/{path}"), &(path % 9).to_string()]).inc();
                }
            }
            rt.sleep(SECOND * 2).await;
            assert!(monitor.stats().series > max_series, "{:?}", monitor.stats());

            registry.counter("errors_total", "Errors.").unwrap().add(100);
            rt.sleep(SECOND * 2).await;
            assert_eq!(monitor.firing().iter().map(|it| it.value).collect::<Vec<_>>(), [100.0]);
            monitor.shutdown().await;
        });
    }
}

#[test]
fn overflow_series_beyond_their_own_room_get_a_place_only_if_a_rule_reads_them() {
    sim(|rt| async move {
        let registry = Registry::with_max_series(10).unwrap();
        let read = Signal::increase("c_total", SECOND * 5).sum();
        let monitor = monitor(&rt, &registry).keep(20, 40).rule(Rule::above("c", read, 1.0));
        let monitor = monitor.start().unwrap();
        rt.sleep(SECOND / 2).await;

        // With three labels, each of these has 20 overflow series that keep one or two.
        for name in ["a_total", "b_total", "c_total"] {
            let counters = registry.counters(name, "Requests.", ["path", "user", "code"]).unwrap();
            let paths = if name == "c_total" { 15 } else { 200 };
            for path in 0..paths {
                let [user, code] = [path % 50, path % 10].map(|number| number.to_string());
                counters.with([&format!("/{path}"), &user, &code]).inc();
            }
            rt.sleep(SECOND).await;
        }
        assert_eq!(monitor.firing().iter().map(|it| it.value).collect::<Vec<_>>(), [15.0]);

        let before = monitor.stats();
        let unread = registry.counters("d_total", "Requests.", ["path", "code"]).unwrap();
        (0..20).for_each(|path| unread.with([&format!("/{path}"), &(path % 5).to_string()]).inc());
        rt.sleep(SECOND).await;
        let is_regular = |it: &Series| it.labels.get("overflow").is_none();
        assert!(monitor.history("d_total", ..).iter().all(is_regular));
        assert!(monitor.stats().refused > before.refused);
        let read: usize = registry.gather().families.iter().map(|it| it.samples.len()).sum();
        let unplaced = (read - monitor.stats().series) as u64;
        assert_eq!(monitor.stats().refused - before.refused, unplaced);
        assert!(monitor.stats().series <= 80, "{:?}", monitor.stats());
        monitor.shutdown().await;
    });
}

#[test]
fn the_page_gets_a_routes_history_only_with_all_of_its_statuses() {
    for (max_series, is_sent) in [(2, true), (1, false)] {
        sim(move |rt| async move {
            let registry = Registry::new();
            let requests = registry.counters("http_server_requests_total", "Requests.", ["status"]);
            let requests = requests.unwrap();
            requests.with(["200"]).inc();
            requests.with(["500"]).inc();

            let monitor = Monitor::builder(&rt).registry(&registry).without_system();
            let monitor = monitor.keep(10, max_series).start().unwrap();
            rt.sleep(SECOND).await;
            let html = Page::new(&rt, "shop", &registry).monitor(&monitor).html();
            assert_eq!(html.contains(r#"{"name":"http_server_requests_total","labels""#), is_sent);
        });
    }
}
