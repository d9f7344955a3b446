//! The text format and JSON: any names and values are read back unchanged.

use std::collections::BTreeMap;

use mtaio::Runtime;
use mtaio::monitor::{Collection, HistogramOptions, Profiler, Registry, Snapshot, Value};
use mtaio_sim::Sim;
use mtaio_test::ms;
use serde_json::Value as Json;

use crate::parser::{Parsed, parse};

/// Strings that have broken other exporters.
const NASTY: [&str; 16] = [
    "",
    " ",
    "\"",
    "\\",
    "\n",
    "\r\n",
    "\\n",
    "a\"} 1\nevil_total{x=\"",
    "},{",
    "# HELP x y",
    "名前\u{1F600}",
    "\u{0}\u{1}\u{7f}\u{85}\u{2028}",
    "le=\"+Inf\"",
    "{{}}%s%n",
    "tab\there",
    "\\\"\\\\",
];

#[test]
fn the_text_has_the_exact_format() {
    let registry = Registry::new();
    let replies = registry.counters("replies_total", "Replies.", ["status", "route"]).unwrap();
    replies.with(["500", "/b"]).add(2);
    replies.with(["200", "/b"]).inc();
    replies.with(["200", "/a"]).add(u64::MAX);
    registry.gauge("heat_celsius", "How hot\nit \\ is.").unwrap().set(-0.5);
    let sizes = HistogramOptions::new().bounds([0.5, 1.0, 1.01, 256.0]);
    let sizes = registry.histograms("size_bytes", "Sizes.", ["kind"], &sizes).unwrap();
    let sizes = sizes.with(["x"]);
    [0.25, 1.0, 1.0, 300.0].into_iter().for_each(|size| sizes.record(size));
    registry.histogram("idle_seconds", "Never.").unwrap();

    let idle = (0..15).map(|step| {
        let bound = 2_f64.powi(step - 10);
        format!("idle_seconds_bucket{{le=\"{bound}\"}} 0\n")
    });
    let idle: String = idle.collect();
    let expected = format!(
        r#"# HELP heat_celsius How hot\nit \\ is.
# TYPE heat_celsius gauge
heat_celsius -0.5
# HELP idle_seconds Never.
# TYPE idle_seconds histogram
{idle}idle_seconds_bucket{{le="+Inf"}} 0
idle_seconds_sum 0
idle_seconds_count 0
# HELP replies_total Replies.
# TYPE replies_total counter
replies_total{{route="/a",status="200"}} 18446744073709551615
replies_total{{route="/b",status="200"}} 1
replies_total{{route="/b",status="500"}} 2
# HELP size_bytes Sizes.
# TYPE size_bytes histogram
size_bytes_bucket{{kind="x",le="0.5"}} 1
size_bytes_bucket{{kind="x",le="1"}} 3
size_bytes_bucket{{kind="x",le="1.01"}} 3
size_bytes_bucket{{kind="x",le="256"}} 3
size_bytes_bucket{{kind="x",le="+Inf"}} 4
size_bytes_sum{{kind="x"}} 302.25
size_bytes_count{{kind="x"}} 4
"#
    );
    assert_eq!(registry.render(), expected);
    assert_eq!(registry.gather().to_prometheus(), expected);
    parse(&expected);
    assert_eq!(Registry::new().render(), "");
}

#[test]
fn a_window_makes_a_summary() {
    Sim::run(0, |rt| async move {
        let registry = Registry::new();
        let window = HistogramOptions::new().window(&rt, ms(60_000));
        let latency = registry.histogram_with("reply_seconds", "How long.", &window).unwrap();
        let empty = parse(&registry.render());
        assert_eq!(empty[0].kind, "summary");
        assert_eq!(empty[0].lines.len(), 7);
        assert!(empty[0].lines[..5].iter().all(|line| line.text == "NaN"));

        (1..=1_000).for_each(|millis| latency.record(f64::from(millis) / 1_000.0));
        let told = parse(&registry.render());
        let quantile =
            |at: usize| (told[0].lines[at].labels[0].1.as_str(), told[0].lines[at].value);
        for (at, expected) in [0.5, 0.9, 0.95, 0.99, 0.999].into_iter().enumerate() {
            let (label, value) = quantile(at);
            assert_eq!(label.parse(), Ok(expected));
            assert!((value / expected - 1.0).abs() < 0.01, "{label}: {value}");
        }
        assert_eq!((told[0].lines[5].value, told[0].lines[6].value), (500.5, 1_000.0));

        // With bounds, it is a histogram in spite of the window.
        let both = HistogramOptions::new().window(&rt, ms(60_000)).bounds([1.0]);
        registry.histogram_with("both_seconds", "Both.", &both).unwrap().record(2.0);
        assert_eq!(parse(&registry.render())[0].kind, "histogram");
    });
}

#[test]
fn a_bucket_ends_exactly_at_the_bound_that_was_asked_for() {
    let registry = Registry::new();
    let bounds = HistogramOptions::new().bounds([1e-12, 0.1, 0.3, 1e300]);
    let seconds = registry.histogram_with("a_seconds", "A.", &bounds).unwrap();
    for value in [0.0, 1e-12, 1.1e-12, 0.3, 0.3005, 0.3_f64.next_up(), 1e300, f64::MAX] {
        seconds.record(value);
    }
    let buckets = [(1e-12, 2), (0.1, 3), (0.3, 4), (1e300, 7), (f64::INFINITY, 8)];
    assert_eq!(seconds.value().buckets(), buckets);
    let text = registry.render();
    assert!(text.contains("a_seconds_bucket{le=\"0.3\"} 4\n"), "{text}");

    // After a merge, the bounds are known within the width of an internal bucket, whose range is limited.
    let mut both = seconds.value();
    both.total.merge(&seconds.total());
    let merged: Vec<_> = both.buckets().into_iter().map(|(_, count)| count).collect();
    assert_eq!(merged, [6, 6, 12, 16, 16]);
}

#[test]
fn the_usual_bounds_of_client_libraries_are_one_call_away() {
    let registry = Registry::new();
    let of = |name: &str, options: HistogramOptions| {
        let histogram = registry.histogram_with(name, "", &options).unwrap();
        histogram.value().bounds().unwrap().to_vec()
    };
    let prometheus = [0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5, 5.0, 10.0];
    assert_eq!(of("a", HistogramOptions::new().prometheus_bounds()), prometheus);
    let both = of("b", HistogramOptions::new().opentelemetry_bounds());
    assert_eq!(both.len(), 14);
    assert!(prometheus.iter().all(|bound| both.contains(bound)));
}

#[test]
fn openmetrics_shows_exemplars() {
    let registry = Registry::new();
    registry.counter("jobs_total", "All \"jobs\".").unwrap().add(3);
    // With these names beside it, a counter can't have the short name that the format wants.
    registry.counter("open_total", "Opened.").unwrap().inc();
    registry.gauge("open", "Open.").unwrap().set(1.5);
    let bounds = HistogramOptions::new().bounds([0.3, 1.0]);
    let seconds = registry.histogram_with("job_seconds", "Time.", &bounds).unwrap();
    seconds.record_in_trace(0.1, "first");
    seconds.record_in_trace(0.2, "a\"b");
    seconds.record(0.25);
    seconds.record_in_trace(0.5, &"x".repeat(121));
    seconds.record_in_trace(f64::NAN, "refused");
    let expected = r##"# HELP job_seconds Time.
# TYPE job_seconds histogram
job_seconds_bucket{le="0.3"} 3 # {trace_id="a\"b"} 0.2
job_seconds_bucket{le="1.0"} 4
job_seconds_bucket{le="+Inf"} 4
job_seconds_sum 1.05
job_seconds_count 4
# HELP jobs All \"jobs\".
# TYPE jobs counter
jobs_total 3
# HELP open Open.
# TYPE open gauge
open 1.5
# HELP open_total Opened.
# TYPE open_total unknown
open_total 1
# EOF
"##;
    assert_eq!(registry.render_openmetrics(), expected);
    let (content_type, text) = registry.render_for("application/OpenMetrics-text;version=1.0.0");
    assert_eq!((content_type, &*text), (Registry::OPENMETRICS_CONTENT_TYPE, expected));
    assert_eq!(registry.render_for("*/*"), (Registry::CONTENT_TYPE, registry.render()));
    assert!(!registry.render().contains("trace_id"));
}

#[test]
fn an_exemplar_leads_to_the_span_of_the_profiler() {
    Sim::run(0, |rt| async move {
        let registry = Registry::new();
        let with_exemplars = HistogramOptions::new().exemplars();
        let seconds = registry.histogram_with("a_seconds", "A.", &with_exemplars).unwrap();
        let profiler = Profiler::new(&rt);
        seconds.record(1.0);
        assert!(!registry.render_openmetrics().contains("trace_id"));
        profiler.span("request").run(|| seconds.record(1.0));
        let id = format!("trace_id=\"{:016x}\"", profiler.spans()[0].mark);
        assert!(registry.render_openmetrics().contains(&id));
        assert!(profiler.chrome_trace().contains(&id.replace("trace_id=", "\"trace_id\":")));
    });
}

#[test]
fn label_values_and_help_texts_are_escaped() {
    let registry = Registry::new();
    for (number, help) in NASTY.into_iter().enumerate() {
        let counters = registry.counters(&format!("c{number}_total"), help, ["one", "two"]);
        let counters = counters.unwrap();
        for value in NASTY {
            counters.with([value, help]).add(number as u64 + 1);
        }
    }
    let told = parse(&registry.render());
    assert_eq!(told.len(), NASTY.len());
    for (number, help) in NASTY.into_iter().enumerate() {
        let family = family(&told, &format!("c{number}_total"));
        assert_eq!(family.help, help);
        assert_eq!(family.lines.len(), NASTY.len());
        for value in NASTY {
            let labels = [("one".into(), value.into()), ("two".into(), help.into())];
            let line = family.lines.iter().find(|line| line.labels == labels);
            assert_eq!(line.map(|line| line.value), Some(number as f64 + 1.0), "{value:?}");
        }
    }
}

#[test]
fn texts_of_collectors_are_escaped_too() {
    let registry = Registry::new();
    let collector = |metrics: &mut Collection| {
        for text in NASTY {
            metrics.labelled("outer", text, |metrics| {
                metrics.gauge("told", NASTY[7], &[("inner", text)], 1.0);
            });
        }
    };
    registry.register(collector).unwrap();
    let told = parse(&registry.render());
    let mut values: Vec<_> = told[0].lines.iter().map(|line| line.labels[0].1.as_str()).collect();
    let mut nasty = NASTY;
    values.sort_unstable();
    nasty.sort_unstable();
    assert_eq!(values, nasty);
    assert_eq!(told[0].help, NASTY[7]);
}

#[test]
fn nan_and_infinity_are_exported() {
    let registry = Registry::new();
    let gauges = registry.gauges("gauge", "All of them.", ["of"]).unwrap();
    let some = [f64::NAN, f64::INFINITY, f64::NEG_INFINITY, -0.0, 5e-324, f64::MAX, 0.1, -1e15];
    for (number, value) in some.into_iter().enumerate() {
        gauges.with([&number.to_string()]).set(value);
    }
    let text = registry.render();
    for line in
        ["gauge{of=\"3\"} 0\n", "gauge{of=\"6\"} 0.1\n", "gauge{of=\"5\"} 1.7976931348623157e308\n"]
    {
        assert!(text.contains(line), "{text}");
    }
    for line in ["gauge{of=\"0\"} NaN\n", "gauge{of=\"1\"} +Inf\n", "gauge{of=\"2\"} -Inf\n"] {
        assert!(text.contains(line), "{text}");
    }
    let told = parse(&text);
    for (line, value) in told[0].lines.iter().zip(some) {
        assert!(line.value == value || (line.value.is_nan() && value.is_nan()), "{line:?}");
    }
    let json = registry.gather().to_json();
    let json: Json = serde_json::from_str(&json).unwrap();
    let told = json["families"][0]["samples"].as_array().unwrap();
    assert_eq!(["NaN", "+Inf", "-Inf"], [0, 1, 2].map(|at| told[at]["value"].as_str().unwrap()));
    assert_eq!(told[5]["value"].as_f64(), Some(f64::MAX));
}

/// Registries with random content, each read back from the text and from JSON.
#[test]
fn any_registry_is_read_back() {
    for seed in 0..50 {
        Sim::run(seed, |rt| async move {
            let registry = anything(&rt);
            let snapshot = registry.gather();
            let text = registry.render();
            assert_eq!(snapshot.to_prometheus(), text);
            same_as_text(&snapshot, &parse(&text));
            let json = snapshot.to_json();
            same_as_json(&snapshot, &serde_json::from_str(&json).unwrap());
        });
    }
}

fn anything<R: Runtime>(rt: &R) -> Registry {
    let below = |n: u64| (rt.entropy() >> 33) % n;
    let text = || NASTY[below(16) as usize];
    let registry = Registry::with_max_series(1 + below(20) as usize).unwrap();
    for family in 0..below(8) {
        let help = text();
        match below(4) {
            0 => {
                let name = format!("f{family}_total");
                let counters = registry.counters(&name, help, ["b", "a"]).unwrap();
                (0..below(30)).for_each(|_| counters.with([text(), text()]).add(rt.entropy() >> 8));
            }
            1 => {
                let gauges = registry.gauges(&format!("f{family}"), help, ["x"]).unwrap();
                (0..below(30))
                    .for_each(|_| gauges.with([text()]).set(f64::from_bits(rt.entropy())));
            }
            kind => {
                let mut options = HistogramOptions::new();
                if kind == 2 {
                    options = options.window(rt, ms(1 + below(1_000)));
                }
                let name = format!("f{family}");
                let histograms = registry.histograms(&name, help, ["y"], &options).unwrap();
                for _ in 0..below(100) {
                    histograms.with([text()]).record(f64::from_bits(rt.entropy() >> 2));
                }
            }
        }
    }
    registry
}

fn same_as_text(snapshot: &Snapshot, told: &[Parsed]) {
    assert_eq!(snapshot.families.len(), told.len());
    for (family, told) in snapshot.families.iter().zip(told) {
        assert_eq!(told.kind, family.kind.name());
        assert_eq!((&*family.name, &*family.help), (told.name.as_str(), told.help.as_str()));
        for sample in &family.samples {
            let labels: BTreeMap<_, _> = sample.labels.iter().collect();
            let find = |suffix: &str| {
                let is_it = |line: &&crate::parser::Line| {
                    let own =
                        line.labels.iter().map(|(name, value)| (name.as_str(), value.as_str()));
                    line.suffix == suffix && own.collect::<BTreeMap<_, _>>() == labels
                };
                told.lines.iter().find(is_it).unwrap()
            };
            match &sample.value {
                Value::Counter(count) => assert_eq!(find("").text, count.to_string()),
                Value::Gauge(value) => {
                    let told = find("").value;
                    assert!(told == *value || (told.is_nan() && value.is_nan()));
                }
                Value::Histogram(histogram) => {
                    assert_eq!(find("_count").value, histogram.total.count() as f64);
                    assert_eq!(find("_sum").value, histogram.total.sum());
                }
                other => panic!("unexpected {other:?}"),
            }
        }
    }
}

fn same_as_json(snapshot: &Snapshot, json: &Json) {
    let told = json["families"].as_array().unwrap();
    assert_eq!(snapshot.families.len(), told.len());
    for (family, told) in snapshot.families.iter().zip(told) {
        assert_eq!(told["name"], *family.name);
        assert_eq!(told["help"], *family.help);
        assert_eq!(told["type"], family.kind.name());
        let samples = told["samples"].as_array().unwrap();
        assert_eq!(samples.len(), family.samples.len());
        for (sample, told) in family.samples.iter().zip(samples) {
            let labels = sample.labels.iter().map(|(name, value)| (name.to_owned(), value.into()));
            assert_eq!(told["labels"], Json::Object(labels.collect()));
            match &sample.value {
                Value::Counter(count) => assert_eq!(told["value"], *count),
                Value::Gauge(value) if value.is_finite() => {
                    same(&told["value"], Some(*value));
                }
                Value::Gauge(_) => assert!(told["value"].is_string()),
                Value::Histogram(histogram) => {
                    let told = &told["value"];
                    assert_eq!(told["count"], histogram.total.count());
                    assert_eq!(told["recent"].is_object(), histogram.recent.is_some());
                    same(&told["percentiles"]["99.9"], histogram.total.percentile(99.9));
                    same(&told["min"], histogram.total.min());
                    same(&told["max"], histogram.total.max());
                }
                other => panic!("unexpected {other:?}"),
            }
        }
    }
}

/// `serde_json` may be off by one unit in the last place.
fn same(told: &Json, value: Option<f64>) {
    let (told, value) = (told.as_f64(), value.filter(|value| value.is_finite()));
    let is_near = |(told, value): (f64, f64)| told == value || (told / value - 1.0).abs() < 1e-15;
    assert!(
        told.is_some() == value.is_some() && told.zip(value).is_none_or(is_near),
        "{told:?} {value:?}"
    );
}

fn family<'a>(families: &'a [Parsed], name: &str) -> &'a Parsed {
    families.iter().find(|family| family.name == name).unwrap()
}
