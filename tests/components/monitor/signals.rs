//! Values of signals, seen in the alerts of rules that always fire.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use mtaio::monitor::{
    Alert, AlertState, Collection, HistogramOptions, Monitor, Registry, Rule, Signal,
};
use mtaio::{Instant, Runtime, RuntimeExt};
use mtaio_sim::{Explore, Faults, Sim};
use mtaio_test::ms;

const SECOND: Duration = Duration::from_secs(1);

/// The values of `signal` by labels at the last of four readings, a second apart. `change` is called
/// between two readings, with the number of the first, from 0.
fn values(signal: Signal, change: impl Fn(&Registry, u32) + Send + 'static) -> Vec<(String, f64)> {
    Sim::run(0, |rt| async move {
        let registry = Registry::new();
        let rule = Rule::above("any", signal, f64::NEG_INFINITY);
        let monitor = Monitor::builder(&rt)
            .registry(&registry)
            .interval(SECOND)
            .keep(60, 100)
            .without_system()
            .rule(rule)
            .build()
            .unwrap();
        monitor.start();
        for look in 0..3 {
            rt.sleep(SECOND / 2).await;
            change(&registry, look);
            rt.sleep(SECOND / 2).await;
        }
        rt.sleep(SECOND / 2).await;
        monitor.shutdown().await;
        let firing = monitor.firing();
        firing.into_iter().map(|alert| (alert.labels.to_string(), alert.value)).collect()
    })
}

fn only(values: &[(String, f64)]) -> f64 {
    let [(labels, value)] = values else { panic!("{values:?}") };
    assert_eq!(labels, "");
    *value
}

fn count(registry: &Registry, name: &str, more: u64) {
    registry.counter(name, "Something.").unwrap().add(more);
}

#[test]
fn an_average_response_time() {
    let window = SECOND * 10;
    let change = |registry: &Registry, look| {
        let times = registry.histogram("response_seconds", "Times.").unwrap();
        (0..=look).for_each(|_| times.record(0.25 * f64::from(look + 1)));
    };
    // One of 0.25 s, two of 0.5 s, three of 0.75 s.
    let average = only(&values(Signal::mean("response_seconds", window), change));
    assert!((average - 3.5 / 6.0).abs() < 1e-9, "{average}");
    let count = only(&values(Signal::value("response_seconds_count"), change));
    let sum = only(&values(Signal::value("response_seconds_sum"), change));
    assert_eq!((count, sum), (6.0, 3.5));
    assert_eq!(
        values(Signal::value("response_seconds"), change),
        [],
        "a histogram has no single value"
    );
    let p99 =
        only(&values(Signal::recent_percentile("response_seconds", 99.0, SECOND * 10), change));
    assert!((p99 - 0.75).abs() < 0.0075, "{p99}");
}

#[test]
fn the_sum_of_a_mean_is_the_mean_of_all_series() {
    let change = |registry: &Registry, _| {
        let options = HistogramOptions::new();
        let times = registry.histograms("times", "Times.", ["route", "status"], &options).unwrap();
        (0..3).for_each(|_| times.with(["/a", "200"]).record(1.0));
        times.with(["/a", "500"]).record(5.0);
        (0..4).for_each(|_| times.with(["/b", "200"]).record(4.0));
    };
    let mean = || Signal::mean("times", SECOND * 10);
    assert_eq!(only(&values(mean().sum(), change)), 3.0);
    assert_eq!(only(&values(mean().sum_by(&["route"]).sum(), change)), 3.0);
    assert_eq!(only(&values(mean().having("route", "/a").sum(), change)), 2.0);
    assert_eq!(
        values(mean().sum_by(&["route"]), change),
        [(r#"{route="/a"}"#.into(), 2.0), (r#"{route="/b"}"#.into(), 4.0)]
    );
}

#[test]
fn percentiles_of_a_histogram_without_a_window() {
    let change = |registry: &Registry, look| {
        let options = HistogramOptions::new();
        let times = registry.histogram_with("times", "Times.", &options).unwrap();
        times.record(f64::from(look));
    };
    let max = only(&values(Signal::recent_percentile("times", 100.0, SECOND * 10), change));
    assert!((max - 2.0).abs() < 0.02, "{max}");
    assert_eq!(only(&values(Signal::recent_percentile("times", 0.0, SECOND * 10), change)), 0.0);
}

#[test]
fn ratios_match_series_by_labels() {
    let change = |registry: &Registry, look: u32| {
        let failures = registry.counters("failures_total", "Failures.", ["route"]).unwrap();
        let requests = registry.counters("requests_total", "Requests.", ["route"]).unwrap();
        for (route, failed, of) in [("/a", 1, 10), ("/b", 3, 4)] {
            failures.with([route]).add(failed);
            requests.with([route]).add(of);
        }
        requests.with(["/c"]).add(u64::from(look));
    };
    let by_route = Signal::value("failures_total").over(Signal::value("requests_total"));
    assert_eq!(
        values(by_route.clone(), change),
        [(r#"{route="/a"}"#.into(), 0.1), (r#"{route="/b"}"#.into(), 0.75)]
    );
    let of_all = Signal::value("failures_total").over(Signal::value("requests_total").sum());
    assert_eq!(
        values(of_all, change),
        [(r#"{route="/a"}"#.into(), 3.0 / 45.0), (r#"{route="/b"}"#.into(), 9.0 / 45.0)]
    );
    let one = by_route.having("route", "/b");
    assert_eq!(values(one.clone(), change), [(r#"{route="/b"}"#.into(), 0.75)]);
    assert_eq!(only(&values(one.sum(), change)), 0.75);
    let rate = Signal::rate("failures_total", SECOND * 5).sum();
    assert_eq!(only(&values(rate, change)), 4.0);
    // 0 divided by 0 is NaN, which never fires. An unknown metric has no value.
    let nothing = Signal::value("idle_total").over(Signal::value("idle_total"));
    assert_eq!(values(nothing, |registry, _| count(registry, "idle_total", 0)), []);
    assert_eq!(values(Signal::value("unknown").sum(), |_, _| ()), []);
    let infinite = Signal::value("some_total").over(Signal::value("idle_total"));
    let change = |registry: &Registry, _| {
        count(registry, "some_total", 1);
        count(registry, "idle_total", 0);
    };
    assert_eq!(only(&values(infinite, change)), f64::INFINITY);
}

#[test]
fn a_late_counter_grows_from_zero() {
    let late = |registry: &Registry, look| {
        if look == 2 {
            count(registry, "late_total", 7);
        }
    };
    assert_eq!(only(&values(Signal::rate("late_total", SECOND * 5), late)), 7.0 / 3.0);
    let twice = |registry: &Registry, look| {
        if look >= 1 {
            count(registry, "late_total", 7);
        }
    };
    assert_eq!(only(&values(Signal::rate("late_total", SECOND * 5), twice)), 14.0 / 3.0);
    assert_eq!(only(&values(Signal::increase("late_total", SECOND * 5), twice)), 14.0);
}

#[test]
fn growth_begins_before_the_window_and_survives_resets() {
    let by = |grown: [u64; 3]| {
        move |registry: &Registry, look: u32| {
            count(registry, "grown_total", if look == 0 { 100 } else { grown[look as usize] });
        }
    };
    // The values are 0, 100, 102 and 106, a second apart.
    for (halves, grown) in [(2, 4.0), (3, 6.0), (4, 6.0), (20, 106.0)] {
        let window = SECOND * halves / 2;
        let increase = Signal::increase("grown_total", window);
        assert_eq!(only(&values(increase, by([0, 2, 4]))), grown, "{window:?}");
    }
    // It was 100, is reset, and becomes 30, then 31.
    let anew = |registry: &Registry, look: u32| {
        // A gauge stands for the counter of a process that restarts.
        registry.gauge("anew", "Something.").unwrap().set([100.0, 30.0, 31.0][look as usize]);
    };
    let seen = values(Signal::increase("anew", SECOND * 20), anew);
    assert_eq!(only(&seen), 31.0);
}

#[test]
fn an_increase_is_the_true_count_although_timers_are_late() {
    let explore = Explore::new().seeds(0..2).faults(Faults::new().late_timers(ms(2)));
    Sim::explore(explore.max_time(SECOND * 7_200), |rt| async move {
        // One error a second.
        let registry = Registry::new();
        let clock = rt.clone();
        let collector = move |metrics: &mut Collection| {
            let errors = (clock.now() - Instant::ZERO + SECOND / 2).as_secs();
            metrics.counter("errors_total", "Errors.", &[], errors);
        };
        registry.register(collector).unwrap();

        let errors = |seconds| Signal::increase("errors_total", SECOND * seconds);
        let monitor = Monitor::builder(&rt).registry(&registry).without_system();
        let monitor = monitor
            .rule(Rule::above("too many", errors(60), 65.0))
            .rule(Rule::above("one interval", errors(10), 0.0))
            .rule(Rule::above("a minute", errors(60), 0.0))
            .rule(Rule::above("rounded up", errors(61), 0.0))
            .start()
            .unwrap();

        rt.sleep(SECOND * 75).await;
        for _ in 0..360 {
            let values: Vec<_> = monitor.firing().iter().map(|alert| alert.value).collect();
            assert_eq!(values, [10.0, 60.0, 70.0]);
            rt.sleep(SECOND * 10).await;
        }
        assert_eq!(monitor.stats().episodes, 3);
        monitor.shutdown().await;
    });
}

#[test]
fn infinity_fires_and_nan_does_not() {
    let told = |value: f64| {
        let change = move |registry: &Registry, _| {
            registry.gauge("level", "A level.").unwrap().set(value);
        };
        values(Signal::value("level"), change)
    };
    assert_eq!(only(&told(f64::INFINITY)), f64::INFINITY);
    assert_eq!(told(f64::NAN), []);
    assert_eq!(told(f64::NEG_INFINITY), [], "a value equal to the threshold should not fire");
}

#[test]
fn an_alert_is_resolved_when_the_value_becomes_nan() {
    Sim::run(0, |rt| async move {
        let registry = Registry::new();
        let level = registry.gauge("level", "A level.").unwrap();
        let rule = Rule::above("high", Signal::value("level"), 1.0);
        let monitor = Monitor::builder(&rt).registry(&registry).without_system().rule(rule);
        let monitor = monitor.interval(SECOND).build().unwrap();
        let told = Arc::new(Mutex::new(Vec::new()));
        monitor.emitter().on({
            let told = Arc::clone(&told);
            async move |alert: &Alert| {
                told.lock().unwrap().push((alert.state, alert.value.is_nan()));
            }
        });
        monitor.start();
        rt.sleep(SECOND / 2).await;
        for value in [2.0, f64::NAN, 3.0] {
            level.set(value);
            rt.sleep(SECOND).await;
        }
        monitor.shutdown().await;
        monitor.delivered().await;
        let told = told.lock().unwrap().clone();
        let (firing, resolved) = ((AlertState::Firing, false), (AlertState::Resolved, true));
        assert_eq!(told, [firing, resolved, firing]);
    });
}

fn requests_by(signal: Signal) -> Vec<String> {
    let change = |registry: &Registry, reading| {
        let requests = registry.counters("requests_total", "", ["method", "route", "status"]);
        let requests = requests.unwrap();
        requests.with(["GET", "/home", "200"]).add(1_000);
        requests.with(["GET", "/pay", "200"]).add(1);
        if reading == 2 {
            requests.with(["GET", "/pay", "500"]).add(4);
            requests.with(["PUT", "/pay", "503"]).add(5);
        }
    };
    values(signal, change).iter().map(|(labels, value)| format!("{labels}{value}")).collect()
}

#[test]
fn sum_by_adds_the_series_that_agree_on_its_labels() {
    let by = |labels: &[&str]| Signal::value("requests_total").sum_by(labels);
    let routes = [r#"{route="/home"}3000"#, r#"{route="/pay"}12"#];
    assert_eq!(requests_by(by(&["route"])), routes);
    assert_eq!(requests_by(by(&["route", "unknown"])), routes);
    assert_eq!(requests_by(by(&["status", "route"]).sum_by(&["route"])), routes);
    assert_eq!(requests_by(by(&[])), ["3012"]);
    assert_eq!(requests_by(by(&["route"]).having("status", "404")), [""; 0]);

    let two = by(&["route", "method"]).having("route", "/pay");
    assert_eq!(two.to_string(), r#"sum by (route, method) (requests_total{route="/pay"})"#);
    assert_eq!(
        requests_by(two),
        [r#"{method="GET",route="/pay"}7"#, r#"{method="PUT",route="/pay"}5"#]
    );
}

#[test]
fn sum_by_gives_each_route_its_own_error_rate() {
    let requests = || Signal::increase("requests_total", 10 * SECOND).sum_by(&["route"]);
    let error_rate = requests().matching("status", "5..").over(requests());
    assert_eq!(requests_by(error_rate), [r#"{route="/pay"}0.75"#]);
}
