//! Names, labels and limits of a registry, and handles to its metrics.

use mtaio::ConfigError;
use mtaio::monitor::{HistogramOptions, Kind, Labels, Registry, ValueSink};
use mtaio_test::{grows_with_the_work, ms};

use crate::parser::parse;

#[test]
fn the_same_name_gives_the_same_metric() {
    let registry = Registry::new();
    registry.counter("a_total", "A.").unwrap().inc();
    registry.clone().counter("a_total", "A.").unwrap().inc();
    assert_eq!(registry.counter("a_total", "A.").unwrap().get(), 2);

    registry.gauge("b", "B.").unwrap().set(1.5);
    assert_eq!(registry.gauge("b", "B.").unwrap().get(), 1.5);

    registry.histogram("c", "C.").unwrap().record(1.0);
    assert_eq!(registry.histogram("c", "C.").unwrap().total().count(), 1);

    // The order of the label names does not matter.
    let one = registry.counters("d_total", "D.", ["x", "y"]).unwrap();
    one.with(["1", "2"]).inc();
    let other = registry.counters("d_total", "D.", ["y", "x"]).unwrap();
    assert_eq!(other.with(["2", "1"]).get(), 1);
    assert_eq!((one.len(), other.is_empty()), (1, false));
}

#[test]
fn a_name_with_another_type_help_or_labels_is_refused() {
    let registry = Registry::new();
    registry.counter("a_total", "A.").unwrap();
    registry.gauge("b", "B.").unwrap();
    registry.histogram("c", "C.").unwrap();
    let options = HistogramOptions::new();
    let bounded = HistogramOptions::new().bounds([1.0, 2.0]);
    let windowed = mtaio_sim::Sim::run(0, |rt| async move {
        [1, 2].map(|length| HistogramOptions::new().window(&rt, ms(length)).bounds([1.0, 2.0]))
    });
    registry.histogram_with("d", "D.", &bounded).unwrap();
    registry.histogram_with("e", "E.", &windowed[0]).unwrap();
    registry.histogram_with("e", "E.", &windowed[0]).unwrap();
    let refused = [
        registry.counter("a_total", "Another.").err(),
        registry.counters("a_total", "A.", ["x"]).err(),
        registry.gauge("c", "C.").err(),
        registry.histogram("b", "B.").err(),
        registry.gauges("b", "B.", ["x"]).err(),
        registry.histogram_with("c", "C.", &bounded).err(),
        registry.histograms("c", "C.", ["x"], &options).err(),
        registry.histogram("d", "D.").err(),
        registry.histogram_with("d", "D.", &windowed[0]).err(),
        registry.histogram_with("e", "E.", &windowed[1]).err(),
    ];
    for (number, refused) in refused.into_iter().enumerate() {
        assert_eq!(refused.map(|error| error.field()), Some("name"), "{number}");
    }
    assert_eq!(registry.stats().families, 5, "rejected requests should create nothing");
}

#[test]
fn invalid_names_are_refused() {
    let registry = Registry::new();
    let no_names = [
        "", "1a", "a b", "a-b", "a\n", "a{", "a\"", "ä", "a.b", "\u{0}", "_sum", "a_count",
        "b_bucket",
    ];
    for name in no_names {
        let errors: [Option<ConfigError>; 3] = [
            registry.counter(&format!("{name}_total"), "").err(),
            registry.gauge(name, "").err(),
            registry.histogram(name, "").err(),
        ];
        let expected = if name.is_empty() || name.ends_with(['m', 't']) { 2 } else { 3 };
        assert_eq!(errors.iter().flatten().count(), expected, "{name:?}: {errors:?}");
    }
    assert!(registry.counter("requests", "").is_err(), "a counter's name must end in `_total`");
    assert!(
        registry.gauge("requests_total", "").is_err(),
        "a gauge's name must not end in `_total`"
    );
    assert!(
        registry.histogram("requests_total", "").is_err(),
        "a histogram's name must not end in `_total`"
    );
    for name in ["", "1", "a-b", "__a", "le", "quantile", "overflow", "ü", "a\"", "a=\"\",b"] {
        let error = registry.counters("labelled_total", "", [name]).err();
        assert_eq!(error.map(|error| error.field()), Some("labels"), "{name:?}");
        assert!(Labels::new(&[(name, "")]).is_err(), "{name:?}");
    }
    assert!(registry.counters("labelled_total", "", ["a", "b", "a"]).is_err());
    assert!(Labels::new(&[("a", "1"), ("a", "2")]).is_err());
    for name in ["a:b_total", "_total", "A9_total"] {
        registry.counter(name, "").unwrap();
    }
    assert!(Registry::with_max_series(0).is_err());
    for bounds in
        [vec![0.0], vec![-1.0], vec![f64::NAN], vec![f64::INFINITY], vec![2.0, 1.0], vec![1.0; 2]]
    {
        let options = HistogramOptions::new().bounds(bounds.clone());
        let error = registry.histogram_with("h", "", &options).err();
        assert_eq!(error.map(|error| error.field()), Some("bounds"), "{bounds:?}");
    }
    mtaio_sim::Sim::run(0, |rt| async move {
        for window in [std::time::Duration::ZERO, std::time::Duration::MAX] {
            let options = HistogramOptions::new().window(&rt, window);
            let error = Registry::new().histogram_with("h", "", &options).err();
            assert_eq!(error.map(|error| error.field()), Some("window"));
        }
    });
    let families = registry.stats().families;
    assert_eq!((families, parse(&registry.render()).len()), (6, 6));
}

#[test]
fn series_are_limited_and_sums_stay_right() {
    let registry = Registry::with_max_series(100).unwrap();
    let hits = registry.counters("hits_total", "Hits.", ["user"]).unwrap();
    let times =
        registry.histograms("hit_seconds", "Times.", ["user"], &HistogramOptions::new()).unwrap();
    for user in 0..1_000 {
        hits.with([&user.to_string()]).add(2);
        times.with([&user.to_string()]).record(1.0);
    }
    assert_eq!((hits.len(), hits.overflowed(), times.overflowed()), (101, 900, 900));
    let stats = registry.stats();
    assert_eq!((stats.series, stats.overflowed), (202, 1_800));

    let snapshot = registry.gather();
    let family = snapshot.family("hits_total").unwrap();
    let sum: f64 = family.samples.iter().map(|sample| sample.value.as_f64()).sum();
    assert_eq!(sum, 2_000.0);
    assert_eq!(family.get(&[("overflow", "true")]).unwrap().as_f64(), 1_800.0);
    parse(&registry.render());

    // Existing series stay, and a removed one makes room.
    hits.with(["7"]).inc();
    assert_eq!(hits.with(["7"]).get(), 3);
    assert!(hits.remove(["7"]) && !hits.remove(["7"]));
    assert_eq!(hits.with(["new"]).get(), 0);
    assert_eq!((hits.len(), hits.overflowed()), (101, 900));
}

#[test]
fn overflow_drops_only_the_labels_with_many_values() {
    let registry = Registry::with_max_series(100).unwrap();
    let hits = registry.counters("hits_total", "Hits.", ["path", "status", "user"]).unwrap();
    for n in 0..1_000 {
        hits.with([&n.to_string(), "404", "ada"]).inc();
    }
    // This label had one value when the limit was reached.
    for n in 0..1_000 {
        hits.with(["/", "200", &n.to_string()]).inc();
    }
    hits.with(["/", "500", "bob"]).inc();
    assert_eq!((hits.len(), hits.overflowed()), (202, 1_901));

    let snapshot = registry.gather();
    let get = |labels: &[_]| snapshot.get("hits_total", labels).unwrap().as_f64();
    assert_eq!(get(&[("overflow", "true"), ("status", "404"), ("user", "ada")]), 900.0);
    assert_eq!(get(&[("overflow", "true"), ("status", "500")]), 1.0);

    for n in 0..1_000 {
        hits.with([&n.to_string(); 3].map(String::as_str)).inc();
    }
    assert_eq!(hits.len(), 301);
    let snapshot = registry.gather();
    let samples = &snapshot.family("hits_total").unwrap().samples;
    assert_eq!(samples.iter().map(|sample| sample.value.as_f64()).sum::<f64>(), 3_001.0);
    assert_eq!(samples.last().unwrap().labels.to_string(), r#"{overflow="true"}"#);
    parse(&registry.render());
}

#[test]
fn an_overflowing_gauge_leaves_no_value_under_its_labels() {
    let registry = Registry::with_max_series(10).unwrap();
    let lag = registry.gauges("lag", "Lag.", ["connection", "topic"]).unwrap();
    for n in 0..20 {
        lag.with([&n.to_string(), "orders"]).set(500.0);
    }
    for n in 0..20 {
        lag.remove([&n.to_string(), "orders"]);
    }

    let snapshot = registry.gather();
    let samples = &snapshot.family("lag").unwrap().samples;
    let labels = Vec::from_iter(samples.iter().map(|sample| sample.labels.to_string()));
    assert_eq!(labels, [r#"{overflow="true"}"#]);
}

#[test]
fn a_removed_series_is_not_exported() {
    let registry = Registry::new();
    let open = registry.gauges("open", "Open.", ["shard", "zone"]).unwrap();
    let kept = open.with(["1", "b"]);
    open.with(["2", "a"]).set(1.0);
    assert!(open.remove(["1", "b"]));
    kept.set(9.0);
    assert_eq!(registry.gather().family("open").unwrap().samples.len(), 1);
    assert_eq!(open.with(["1", "b"]).get(), 0.0, "a recreated series should start at zero");
}

#[test]
fn a_counter_never_wraps_around() {
    let counter = Registry::new().counter("a_total", "A.").unwrap();
    counter.add(u64::MAX - 1);
    counter.inc();
    assert_eq!(counter.get(), u64::MAX);
    counter.inc();
    counter.add(u64::MAX);
    assert_eq!(counter.get(), u64::MAX);
    let busy = mtaio::monitor::Counter::new();
    (0..5_000).for_each(|_| busy.inc());
    busy.add(u64::MAX - 10_000);
    busy.add(20_000);
    assert_eq!(busy.get(), u64::MAX);
    // From another thread too.
    std::thread::scope(|scope| _ = scope.spawn(|| counter.add(5)));
    assert_eq!(counter.get(), u64::MAX);
}

#[test]
fn a_snapshot_is_searched_by_name_and_labels() {
    let registry = Registry::new();
    registry.counters("a_total", "A.", ["x", "y"]).unwrap().with(["1", "2"]).add(3);
    registry.gauge("b", "B.").unwrap().set(f64::NAN);
    let snapshot = registry.gather();
    let of = |labels| snapshot.get("a_total", labels).map(|value| value.as_f64());
    assert_eq!(of(&[("y", "2"), ("x", "1")]), Some(3.0));
    assert_eq!(of(&[("x", "1")]), None, "all labels should be required");
    assert_eq!(of(&[("x", "1"), ("y", "2"), ("z", "")]), None);
    assert!(snapshot.get("b", &[]).unwrap().as_f64().is_nan());
    assert!(snapshot.family("c").is_none());
    assert_eq!(snapshot.family("b").map(|family| family.kind), Some(Kind::Gauge));
}

#[test]
fn a_removed_histogram_is_dropped_without_a_lock() {
    struct UsesTheRegistry(Registry);

    impl Drop for UsesTheRegistry {
        fn drop(&mut self) {
            assert_eq!(self.0.stats().series, 0);
        }
    }

    let registry = Registry::new();
    let of_sink = registry.clone();
    let connect = move |_: &str, _: &Labels| -> Option<ValueSink> {
        let end = UsesTheRegistry(of_sink.clone());
        Some(Box::new(move |_, _| _ = &end))
    };
    registry.forward_histograms(connect).unwrap();
    let options = HistogramOptions::new();
    let sizes = registry.histograms("sizes", "Sizes.", ["of"], &options).unwrap();
    sizes.with(["a"]).record(1.0);
    assert!(sizes.remove(["a"]));
}

#[test]
fn a_series_costs_the_same_however_many_there_are() {
    grows_with_the_work("labelled series", |count| {
        let registry = Registry::with_max_series(count).unwrap();
        let family = registry.counters("series_total", "Series.", ["number"]).unwrap();
        (0..count).rev().for_each(|number| family.with([&number.to_string()]).inc());
        (0..count).for_each(|number| assert!(family.remove([&number.to_string()])));
    });
}

#[test]
fn a_lookup_in_a_snapshot_costs_the_same_however_many_series_there_are() {
    grows_with_the_work("lookups in a snapshot", |count| {
        let registry = Registry::with_max_series(count).unwrap();
        let family = registry.gauges("level", "Levels.", ["number"]).unwrap();
        let numbers: Vec<_> = (0..count).map(|number| number.to_string()).collect();
        numbers.iter().for_each(|number| family.with([number]).set(1.0));
        let snapshot = registry.gather();
        for number in &numbers {
            let value = snapshot.get("level", &[("number", number)]).unwrap();
            assert_eq!(value.as_f64(), 1.0);
        }
    });
}
