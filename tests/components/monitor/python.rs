//! The Prometheus Python client parses both text formats.

use std::env;
use std::io::Write;
use std::process::{Command, Stdio};

use mtaio::monitor::{HistogramOptions, Registry};
use mtaio_sim::Sim;
use mtaio_test::ms;
use serde_json::Value as Json;

/// Parses a text by the parser that the argument names, and prints the families as JSON: name, type,
/// help, samples. A sample has its name, labels, value and exemplar.
const READ: &str = r#"
import importlib, json, sys
parser = importlib.import_module(sys.argv[1])
families = [
    [f.name, f.type, f.documentation, [
        [s.name, s.labels, repr(float(s.value)), s.exemplar and [s.exemplar.labels, s.exemplar.value]]
        for s in f.samples
    ]]
    for f in parser.text_string_to_metric_families(sys.stdin.buffer.read().decode())
]
json.dump(families, sys.stdout)
"#;

#[test]
#[ignore = "needs prometheus-client for Python"]
fn the_client_for_python_parses_the_text() {
    let python = python();
    let [text, openmetrics] = Sim::run(0, |rt| async move {
        let registry = Registry::new();
        let counters = registry.counters("a_total", "A \\ B\nC", ["text", "n"]).unwrap();
        for (number, text) in TEXTS.into_iter().enumerate() {
            counters.with([text, &number.to_string()]).add(number as u64);
        }
        let gauges = registry.gauges("b", "B.", ["n"]).unwrap();
        for (number, value) in VALUES.into_iter().enumerate() {
            gauges.with([&number.to_string()]).set(value);
        }
        let bounds = HistogramOptions::new().bounds([0.3, 1.0, 2.5]);
        let histogram = registry.histogram_with("c_bytes", "C.", &bounds).unwrap();
        let window = HistogramOptions::new().window(&rt, ms(1_000));
        let summary = registry.histogram_with("d_seconds", "D.", &window).unwrap();
        for value in [0.25, 0.5, 2.0, 9.0] {
            histogram.record_in_trace(value, "4bf92f\"");
            summary.record(value);
        }
        [registry.render(), registry.render_openmetrics()]
    });
    let exemplar = check(&read(&python, "prometheus_client.parser", &text));
    assert_eq!(exemplar, Json::Null);
    let exemplar = check(&read(&python, "prometheus_client.openmetrics.parser", &openmetrics));
    assert_eq!(exemplar, serde_json::json!([{"trace_id": "4bf92f\""}, 0.25]));
}

/// Checks what a parser has read, and returns the exemplar of the first bucket.
fn check(told: &Json) -> Json {
    let family = |name: &str| {
        let families = told.as_array().unwrap();
        families.iter().find(|family| family[0] == name).unwrap()
    };
    // It removes `_total` from the names of counters.
    let counters = family("a");
    assert_eq!((&counters[1], &counters[2]), (&Json::from("counter"), &Json::from("A \\ B\nC")));
    for (number, text) in TEXTS.into_iter().enumerate() {
        let samples = counters[3].as_array().unwrap();
        let label = number.to_string();
        let is_it = |sample: &&Json| sample[1]["n"] == label;
        let sample = samples.iter().find(is_it).unwrap();
        assert_eq!(sample[0], "a_total");
        assert_eq!(sample[1]["text"], text);
        assert_eq!(sample[2], format!("{number}.0"));
    }
    let gauges: Vec<f64> = family("b")[3]
        .as_array()
        .unwrap()
        .iter()
        .map(|sample| sample[2].as_str().unwrap().parse().unwrap())
        .collect();
    assert_eq!(format!("{gauges:?}"), format!("{VALUES:?}"));
    let buckets = family("c_bytes")[3].as_array().unwrap();
    let told: Vec<_> = buckets
        .iter()
        .map(|s| (s[1]["le"].as_str().map(|bound| bound.trim_end_matches(".0")), s[2].as_str()))
        .collect();
    let expected = [
        (Some("0.3"), Some("1.0")),
        (Some("1"), Some("2.0")),
        (Some("2.5"), Some("3.0")),
        (Some("+Inf"), Some("4.0")),
        (None, Some("11.75")),
        (None, Some("4.0")),
    ];
    assert_eq!(told, expected);
    assert_eq!(family("d_seconds")[1], "summary");
    assert_eq!(family("d_seconds")[3].as_array().map(Vec::len), Some(7));
    buckets[0][3].clone()
}

const TEXTS: [&str; 9] =
    ["", "\"", "\\", "\n", "\\n", "a\"} 1\nb_total 2", "},{", "名前\u{1F600}", "a\r\tb"];

const VALUES: [f64; 6] = [0.0, -1.5, f64::NAN, f64::INFINITY, f64::NEG_INFINITY, 1e-300];

fn read(python: &str, parser: &str, text: &str) -> Json {
    let mut child = Command::new(python)
        .args(["-c", READ, parser])
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .spawn()
        .unwrap();
    child.stdin.take().unwrap().write_all(text.as_bytes()).unwrap();
    let output = child.wait_with_output().unwrap();
    assert!(output.status.success(), "the Python client rejected:\n{text}");
    serde_json::from_slice(&output.stdout).unwrap()
}

/// Returns the Python that `MTAIO_PYTHON` names, or the system's, and checks that it has the client.
fn python() -> String {
    let python = env::var("MTAIO_PYTHON").unwrap_or_else(|_| "python3".into());
    let import = ["-c", "import prometheus_client.parser"];
    let has_it = Command::new(&python).args(import).output().is_ok_and(|out| out.status.success());
    assert!(has_it, "{python} lacks the package prometheus-client: `.ci/run` installs it");
    python
}
