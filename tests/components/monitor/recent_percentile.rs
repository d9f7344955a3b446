//! Percentiles of what a histogram recorded in a window.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use allocation_counter::measure;
use mtaio::monitor::{
    Collection, Histogram, HistogramOptions, Labelled, Monitor, MonitorBuilder, Page, Registry,
    Rule, Signal,
};
use mtaio::{Runtime, RuntimeExt};
use mtaio_sim::Sim;
use mtaio_test::{Rng, eventually, in_virtual_time, ms, on_every_runtime, scaled};

use crate::monitor::{SECOND, sim};

in_virtual_time!(seeds = 3; a_slowdown_after_a_healthy_week_fires_and_resolves);
on_every_runtime!(seeds = 3; a_new_slow_route_fires);

fn builder(rt: &impl Runtime, registry: &Registry) -> MonitorBuilder {
    Monitor::builder(rt).registry(registry).without_system().interval(SECOND)
}

fn latencies(registry: &Registry) -> Labelled<Histogram, 2> {
    registry.histograms("seconds", "Times.", ["route", "status"], &HistogramOptions::new()).unwrap()
}

/// Returns a rule that fires for every series that has a value.
fn probe(name: &str, signal: Signal) -> Rule {
    Rule::above(name, signal, f64::NEG_INFINITY)
}

fn firing(monitor: &Monitor, rule: &str) -> BTreeMap<String, f64> {
    let alerts = monitor.firing().into_iter().filter(|alert| *alert.name == *rule);
    alerts.map(|alert| (alert.labels.to_string(), alert.value)).collect()
}

fn rounded(monitor: &Monitor) -> Vec<f64> {
    monitor.firing().iter().map(|alert| alert.value.round()).collect()
}

async fn a_slowdown_after_a_healthy_week_fires_and_resolves<R: Runtime>(rt: R) {
    let registry = Registry::new();
    let latency = registry.histogram("seconds", "Times.").unwrap();
    latency.record_many(0.05, 7 * 86_400 * 100);

    // The minimum is the last percentile to rise, and the maximum the last to fall.
    let rule = |name: &str, percent| {
        Rule::above(name, Signal::recent_percentile("seconds", percent, 6 * SECOND), 1.0)
    };
    let monitor = builder(&rt, &registry).rule(rule("min", 0.0)).rule(rule("p99", 99.0));
    let monitor = monitor.rule(rule("max", 100.0)).start().unwrap();
    rt.sleep(SECOND / 2).await;

    let incident = [(5.0, [2, 2, 2, 2, 2, 3, 3]), (0.05, [2, 2, 2, 2, 2, 0, 0])];
    for (seconds, counts) in [(0.05, [0; 7])].into_iter().chain(incident).chain(incident) {
        for (reading, count) in counts.into_iter().enumerate() {
            latency.record_many(seconds, 100);
            rt.sleep(SECOND).await;
            assert_eq!(rounded(&monitor), vec![5.0; count], "reading {reading} of {seconds} s");
        }
    }
    monitor.shutdown().await;
}

async fn a_new_slow_route_fires<R: Runtime>(rt: R) {
    let registry = Registry::new();
    let latencies = latencies(&registry);
    latencies.with(["/old", "200"]).record(9.0);

    let p99 = Signal::recent_percentile("seconds", 99.0, 3_600 * SECOND).sum_by(&["route"]);
    let monitor = builder(&rt, &registry).interval(ms(5)).keep(1 << 20, 10);
    let monitor = monitor.rule(Rule::above("slow", p99, 1.0)).start().unwrap();
    eventually(&rt, "there is a reading", || monitor.current().is_some()).await;

    latencies.with(["/new", "200"]).record(5.0);
    eventually(&rt, "the rule fires", || !monitor.firing().is_empty()).await;
    assert_eq!(firing(&monitor, "slow"), [(r#"{route="/new"}"#.to_owned(), 5.0)].into());
    monitor.shutdown().await;
}

/// A recorded value.
struct Request {
    /// The first reading that includes it.
    reading: u64,
    route: &'static str,
    status: &'static str,
    seconds: f64,
}

/// Returns the labels of the series in which a signal counts a request, if it selects that.
type Grouping = fn(&Request) -> Option<String>;

/// Sorts each group's values, and picks the one with the nearest rank.
fn reference(requests: &[Request], grouping: Grouping, percent: usize) -> BTreeMap<String, f64> {
    let mut groups = BTreeMap::<String, Vec<f64>>::new();
    for request in requests {
        if let Some(labels) = grouping(request) {
            groups.entry(labels).or_default().push(request.seconds);
        }
    }

    let percentiles = groups.into_iter().map(|(labels, mut values)| {
        values.sort_by(f64::total_cmp);
        (labels, values[(percent * values.len()).div_ceil(100).max(1) - 1])
    });
    percentiles.collect()
}

fn selections(all: &Signal) -> [(&'static str, Signal, Grouping); 6] {
    fn each(it: &Request) -> Option<String> {
        Some(format!("{{route={:?},status={:?}}}", it.route, it.status))
    }
    fn by_route(it: &Request) -> Option<String> {
        Some(format!("{{route={:?}}}", it.route))
    }

    let routes = || all.clone().sum_by(&["route"]);
    [
        ("each", all.clone(), each),
        ("having", all.clone().having("route", "/a"), |it| each(it).filter(|_| it.route == "/a")),
        ("sum", all.clone().sum(), |_| Some(String::new())),
        ("sum by", routes(), by_route),
        ("sum of sums", routes().sum(), |_| Some(String::new())),
        ("matching", routes().matching("status", "5.."), |it| {
            by_route(it).filter(|_| it.status != "200")
        }),
    ]
}

/// Records values in some series, and removes or resets others.
fn change(rng: &mut Rng, latencies: &Labelled<Histogram, 2>, reading: u64) -> Vec<Request> {
    let mut requests = Vec::new();
    for labels @ [route, status] in [["/a", "200"], ["/a", "500"], ["/a", "503"], ["/b", "200"]] {
        match rng.below(8) {
            0 => _ = latencies.remove(labels),
            1 => {
                latencies.remove(labels);
                latencies.with(labels);
            }
            2..5 => {
                for _ in 0..rng.below(12) {
                    let seconds = rng.below(20) as f64 * rng.pick(&[0.013, 0.1]);
                    latencies.with(labels).record(seconds);
                    requests.push(Request { reading, route, status, seconds });
                }
            }
            _ => {}
        }
    }
    requests
}

#[test]
#[ignore = "slow"]
fn random_histories_give_the_percentiles_of_the_sorted_values() {
    for seed in 0..scaled(200) {
        Sim::run(seed, |rt| compare_with_the_reference(rt, seed));
    }
}

async fn compare_with_the_reference(rt: Sim, seed: u64) {
    let mut rng = Rng::new(seed);
    let percent = rng.pick(&[0, 10, 50, 90, 99, 100]);
    let millis: u64 = rng.pick(&[1_000, 2_300, 3_000, 5_000]);
    let options = [HistogramOptions::new(), HistogramOptions::new().window(&rt, 2 * SECOND)];

    let registry = Registry::new();
    let latencies = registry.histograms("seconds", "", ["route", "status"], &rng.pick(&options));
    let latencies = latencies.unwrap();
    let _baseline = change(&mut rng, &latencies, 0);

    // A rule with a shorter window shares the buckets, and must not shorten their history.
    let mut monitor = builder(&rt, &registry)
        .keep(rng.pick(&[6, 360]), 100)
        .rule(probe("short", Signal::recent_percentile("seconds", 50.0, SECOND)))
        .rule(probe("mean", Signal::mean("seconds", ms(millis))));
    let selections = selections(&Signal::recent_percentile("seconds", percent as f64, ms(millis)));
    for (name, signal, _) in &selections {
        monitor = monitor.rule(probe(name, signal.clone()));
    }
    let monitor = monitor.start().unwrap();
    rt.sleep(SECOND / 2).await;

    let mut requests = Vec::new();
    for reading in 1..=16 {
        requests.extend(change(&mut rng, &latencies, reading));
        requests.retain(|it| reading - it.reading < millis.div_ceil(1_000));
        rt.sleep(SECOND).await;

        for (name, _, grouping) in &selections {
            let seen = firing(&monitor, name);
            let exact = reference(&requests, *grouping, percent);
            let is_close =
                |(labels, value): (&String, &f64)| (seen[labels] - value).abs() <= value / 100.0;
            assert!(
                seen.keys().eq(exact.keys()) && exact.iter().all(is_close),
                "seed {seed}, reading {reading}, {name}: expected {exact:?}, got {seen:?}"
            );
        }
        assert!(firing(&monitor, "each").keys().eq(firing(&monitor, "mean").keys()), "seed {seed}");
    }
    monitor.shutdown().await;
}

#[test]
fn a_recreated_series_counts_all_of_its_values() {
    // The count doesn't go down, so only a bucket or a missed reading reveals the reset.
    for (old, gap) in [(&[5.0, 9.0][..], 0), (&[5.0], 1)] {
        sim(|rt| async move {
            let registry = Registry::new();
            let latencies = latencies(&registry);
            let record = |seconds: &f64| latencies.with(["/", "200"]).record(*seconds);
            old.iter().for_each(record);
            let max = probe("max", Signal::recent_percentile("seconds", 100.0, 5 * SECOND));
            let monitor = builder(&rt, &registry).rule(max).start().unwrap();
            rt.sleep(SECOND / 2).await;

            latencies.remove(["/", "200"]);
            rt.sleep(gap * SECOND).await;
            [1.0, 1.0, 5.0].iter().for_each(record);
            rt.sleep(SECOND).await;
            assert_eq!(rounded(&monitor), [5.0], "after a gap of {gap} readings");
            monitor.shutdown().await;
        });
    }
}

#[test]
fn a_collector_that_comes_and_goes_has_a_value_whenever_its_mean_has_one() {
    sim(|rt| async move {
        let latency = Histogram::new(&HistogramOptions::new()).unwrap();
        latency.record_many(9.0, 1_000);

        let registry = Registry::new();
        let shown = Arc::new(Mutex::new(None));
        let watched = Arc::clone(&shown);
        let report = move |metrics: &mut Collection| {
            if let Some(value) = watched.lock().unwrap().take() {
                metrics.histogram("seconds", "Times.", &[], value);
            }
        };
        registry.register(report).unwrap();

        let max = probe("max", Signal::recent_percentile("seconds", 100.0, 2 * SECOND));
        let mean = probe("mean", Signal::mean("seconds", 2 * SECOND));
        let monitor = builder(&rt, &registry).rule(max).rule(mean).start().unwrap();
        rt.sleep(SECOND / 2).await;

        let mut rng = Rng::new(0);
        for reading in 0..200 {
            latency.record(1.0);
            *shown.lock().unwrap() = (rng.below(3) == 0).then(|| latency.value());
            rt.sleep(SECOND).await;

            let values = rounded(&monitor);
            assert!(values.is_empty() || values == [1.0; 2], "reading {reading}: {values:?}");
        }
        assert!(monitor.stats().episodes > 20);
        monitor.shutdown().await;
    });
}

#[test]
fn a_series_without_room_is_a_problem_until_another_one_ends() {
    sim(|rt| async move {
        let registry = Registry::new();
        let latencies = latencies(&registry);
        latencies.with(["/a", "200"]);
        latencies.with(["/b", "200"]).record(9.0);

        let max = probe("max", Signal::recent_percentile("seconds", 100.0, 2 * SECOND));
        let monitor = builder(&rt, &registry).keep(10, 1).rule(max).start().unwrap();
        let page = Page::new(&rt, "shop", &registry).monitor(&monitor);
        rt.sleep(SECOND / 2).await;
        assert_eq!(page.problems().len(), 1);

        latencies.remove(["/a", "200"]);
        rt.sleep(10 * SECOND).await;
        assert!(page.problems().is_empty());
        assert_eq!(monitor.stats().episodes, 0, "its old value should be only a baseline");

        latencies.with(["/b", "200"]).record(5.0);
        rt.sleep(SECOND).await;
        assert_eq!(rounded(&monitor), [5.0]);
        monitor.shutdown().await;
    });
}

/// Returns a monitor's bytes after 30 busy readings, and `then` more without the series.
fn memory(signal: Signal, then: u32) -> i64 {
    Sim::run(0, |rt| async move {
        let registry = Registry::new();
        let latencies = latencies(&registry);
        let monitor = builder(&rt, &registry).rule(Rule::above("slow", signal, 1.0));
        let monitor = monitor.start().unwrap();
        rt.sleep(SECOND / 2).await;

        let latency = latencies.with(["/", "200"]);
        for _reading in 0..30 {
            // This hits every bucket from 100 µs to 50 ms.
            (0..890).for_each(|step| latency.record(1e-4 * 1.007_f64.powi(step)));
            rt.sleep(SECOND).await;
        }

        latencies.remove(["/", "200"]);
        rt.sleep(then * SECOND).await;
        monitor.shutdown().await;
        -measure(|| drop(monitor)).bytes_current
    })
}

#[test]
fn a_series_takes_no_more_memory_than_documented_and_frees_it() {
    let p99 = || Signal::recent_percentile("seconds", 99.0, 6 * SECOND);
    let extra = |signal, then| memory(signal, then) - memory(Signal::value("seconds_count"), then);

    let busy = extra(p99(), 0);
    assert!((50_000..100_000).contains(&busy), "{busy}");
    let removed = extra(p99(), 10);
    assert!(removed < 3_000, "{removed}");
    let unselected = extra(p99().having("route", "/other"), 0);
    assert!(unselected < 3_000, "{unselected}");
}

#[test]
fn it_displays_its_window() {
    let p99 = Signal::recent_percentile("seconds", 99.0, 60 * SECOND).having("route", "/");
    assert_eq!(p99.to_string(), r#"percentile(99, seconds{route="/"}[60s])"#);
}
