//! `Signal::matching`: which series it selects, and how its rules are shown.

use std::assert_matches;
use std::time::Duration;

use mtaio::monitor::{
    Alert, HistogramOptions, Labels, Monitor, MonitorBuilder, Page, Registry, Rule, Signal,
};
use mtaio::{Runtime, RuntimeExt};
use mtaio_sim::{Explore, Sim};
use mtaio_test::{eventually, first_seeds, in_virtual_time, ms, on_every_runtime, scaled};
use serde_json::Value;

const SECOND: Duration = Duration::from_secs(1);
const FAILED: &str = "5..|error|dropped";

on_every_runtime!(seeds = 5; a_rule_counts_every_kind_of_failure_and_the_page_shows_it);

in_virtual_time!(seeds = 5;
    patterns_select_whole_values,
    a_pattern_selects_overflow_series_that_have_kept_its_label,
    an_empty_pattern_selects_the_same_requests_after_an_overflow,
    a_full_history_prefers_matching_series_and_reports_those_that_do_not_fit,
);

fn monitor(rt: &impl Runtime, registry: &Registry) -> MonitorBuilder {
    Monitor::builder(rt).registry(registry).without_system().interval(SECOND)
}

/// A rule that fires for each series that has a value.
fn probe(name: &str, signal: Signal) -> Rule {
    Rule::above(name, signal, f64::NEG_INFINITY)
}

fn values(firing: &[Alert], rule: &str) -> Vec<(Labels, f64)> {
    let of_rule = firing.iter().filter(|alert| *alert.name == *rule);
    of_rule.map(|alert| (alert.labels.clone(), alert.value)).collect()
}

async fn a_rule_counts_every_kind_of_failure_and_the_page_shows_it<R: Runtime>(rt: R) {
    let registry = Registry::new();
    let requests = registry.counters("requests_total", "Requests.", ["status"]).unwrap();
    let all = Signal::increase("requests_total", 3_600 * SECOND);
    let share = all.clone().matching("status", FAILED).sum().over(all.sum());
    let monitor = monitor(&rt, &registry).interval(ms(10)).keep(1 << 20, 10);
    let monitor = monitor.rule(Rule::above("errors", share, 0.25)).start().unwrap();
    let page = Page::new(&rt, "shop", &registry).monitor(&monitor);
    eventually(&rt, "the monitor has a baseline", || monitor.current().is_some()).await;

    for status in ["200", "404", "429", "5000", "500", "503", "error", "dropped"] {
        requests.with([status]).inc();
    }
    let has_half = || values(&monitor.firing(), "errors") == [(Labels::NONE, 0.5)];
    eventually(&rt, "half of the requests have failed", has_half).await;

    let condition = "sum(increase(requests_total{status=~\"5..|error|dropped\"}[3600s])) / \
        sum(increase(requests_total[3600s])) > 0.25";
    let text = format!("[warning] errors firing: {condition} (0.5)");
    assert_eq!(monitor.firing()[0].to_string(), text);
    let shown: Value = serde_json::from_str(&page.json()).unwrap();
    assert_eq!(shown["alerts"][0]["message"], condition);
    assert!(page.problems().is_empty());

    requests.with(["200"]).add(8);
    eventually(&rt, "the alert has resolved", || monitor.firing().is_empty()).await;
    monitor.shutdown().await;
}

async fn patterns_select_whole_values<R: Runtime>(rt: R) {
    // Sorted, as alerts are.
    let all = ["", "\n", "/users/{id}", "50", "500", "5000", "e\u{301}", "error", "é", "🦀"];
    let cases: [(&str, &[&str]); 13] = [
        (FAILED, &["500", "error"]),
        ("5xx", &["500"]),
        ("5.. | error", &[]),
        ("ERROR|rror|erro", &[]),
        ("500|5..|500", &["500"]),
        (".", &["\n", "é", "🦀"]),
        ("..", &["50", "e\u{301}"]),
        ("é", &["é"]),
        ("", &[""]),
        ("|", &[""]),
        ("500|", &["", "500"]),
        ("50||500", &["", "50", "500"]),
        ("/users/{id}", &["/users/{id}"]),
    ];

    let registry = Registry::new();
    let levels = registry.gauges("level", "Levels.", ["of"]).unwrap();
    all.iter().for_each(|value| levels.with([value]).set(1.0));
    let mut builder = monitor(&rt, &registry);
    for (pattern, _) in cases {
        let level = || Signal::value("level");
        builder = builder.rule(probe(&format!("of {pattern}"), level().matching("of", pattern)));
        builder = builder.rule(probe(&format!("no {pattern}"), level().matching("no", pattern)));
    }
    let monitor = builder.start().unwrap();
    rt.sleep(SECOND / 2).await;

    let firing = monitor.firing();
    for (pattern, expected) in cases {
        let selected = values(&firing, &format!("of {pattern}"));
        let selected = selected.iter().map(|(labels, _)| labels.get("of").unwrap());
        assert_eq!(selected.collect::<Vec<_>>(), expected, "{pattern:?}");

        let unlabelled = values(&firing, &format!("no {pattern}")).len();
        let expected = if expected.contains(&"") { all.len() } else { 0 };
        assert_eq!(unlabelled, expected, "{pattern:?} without its label");
    }
    monitor.shutdown().await;
}

async fn a_pattern_selects_overflow_series_that_have_kept_its_label<R: Runtime>(rt: R) {
    let registry = Registry::with_max_series(10).unwrap();
    let requests = registry.counters("requests_total", "Requests.", ["path", "status"]).unwrap();
    let growth = || Signal::increase("requests_total", 5 * SECOND);
    let monitor = monitor(&rt, &registry)
        .rule(probe("failed", growth().matching("status", FAILED).sum()))
        .rule(probe("by path", growth().matching("path", "/orders|/cart").sum()))
        .rule(probe("overflowed", growth().matching("overflow", "true").sum()))
        .start()
        .unwrap();
    rt.sleep(SECOND / 2).await;

    (0..50).for_each(|number| requests.with([&format!("/scan/{number}"), "404"]).inc());
    requests.with(["/orders", "503"]).add(3);
    requests.with(["/orders", "dropped"]).add(4);
    rt.sleep(SECOND).await;

    let firing = monitor.firing();
    assert_eq!(values(&firing, "failed"), [(Labels::NONE, 7.0)]);
    assert_eq!(values(&firing, "by path"), []);
    assert_eq!(values(&firing, "overflowed"), [(Labels::NONE, 47.0)]);
    monitor.shutdown().await;
}

/// Overflow series leave out empty values, such as the `error_type` of a successful request.
async fn an_empty_pattern_selects_the_same_requests_after_an_overflow<R: Runtime>(rt: R) {
    let registry = Registry::with_max_series(10).unwrap();
    let requests = registry.counters("requests_total", "Requests.", ["path", "error"]).unwrap();
    let all = Signal::increase("requests_total", 5 * SECOND);
    let availability = all.clone().matching("error", "").sum().over(all.sum());
    let monitor = monitor(&rt, &registry).rule(Rule::below("down", availability, 0.9));
    let monitor = monitor.start().unwrap();
    rt.sleep(SECOND / 2).await;

    (0..50).for_each(|number| requests.with([&format!("/items/{number}"), ""]).inc());
    rt.sleep(SECOND).await;
    assert_eq!(values(&monitor.firing(), "down"), []);

    requests.with(["/orders", "timeout"]).add(50);
    rt.sleep(SECOND).await;
    assert_eq!(values(&monitor.firing(), "down"), [(Labels::NONE, 0.5)]);
    monitor.shutdown().await;
}

async fn a_full_history_prefers_matching_series_and_reports_those_that_do_not_fit<R: Runtime>(
    rt: R,
) {
    let registry = Registry::new();
    let requests = registry.counters("requests_total", "Requests.", ["status"]).unwrap();
    let failures = Signal::increase("requests_total", 5 * SECOND).matching("status", FAILED);
    let monitor = monitor(&rt, &registry).keep(10, 2).rule(probe("failed", failures.sum()));
    let monitor = monitor.start().unwrap();
    let page = Page::new(&rt, "shop", &registry).monitor(&monitor);
    rt.sleep(SECOND / 2).await;

    for status in ["200", "404", "503", "error"] {
        requests.with([status]).inc();
    }
    rt.sleep(SECOND).await;
    assert_eq!(values(&monitor.firing(), "failed"), [(Labels::NONE, 2.0)]);
    assert!(page.problems().is_empty(), "no rule reads the series that don't fit");

    requests.with(["504"]).inc();
    rt.sleep(SECOND).await;
    let problems: Vec<_> = page.problems().iter().map(ToString::to_string).collect();
    assert_matches!(&problems[..], [only] if only.contains("ignore 1 of them"), "{problems:?}");

    // Once a series has ended, the other takes its place.
    requests.remove(["503"]);
    rt.sleep(10 * SECOND).await;
    requests.with(["504"]).add(5);
    rt.sleep(SECOND).await;
    assert_eq!(values(&monitor.firing(), "failed"), [(Labels::NONE, 5.0)]);
    assert!(page.problems().is_empty());
    monitor.shutdown().await;
}

#[test]
fn conditions_are_shown_sorted_and_escaped() {
    let text = |signal| Rule::above("a", signal, 1.0).to_string();
    let exact =
        Signal::value("up").having("zone", "5..|\\").having("host", "b").having("host", "a");
    assert_eq!(text(exact.clone()), r#"a: up{host="a",host="b",zone="5..|\\"} > 1"#);
    assert_eq!(
        format!("{exact:?}"),
        r#"Signal(Metric("up", {"host": "a", "host": "b", "zone": "5..|\\"}, Value))"#
    );

    let mixed = Signal::value("up").having("zone", "eu").matching("host", "\"a\"|\n");
    assert_eq!(text(mixed), r#"a: up{host=~"\"a\"|\n",zone="eu"} > 1"#);
}

#[test]
fn having_takes_its_label_and_value_literally() {
    Sim::run(0, async |rt| {
        let registry = Registry::new();
        let levels = registry.gauges("level", "Levels.", ["of"]).unwrap();
        for (of, level) in [("500", 1.0), ("5.*", 2.0), ("5..", 4.0)] {
            levels.with([of]).set(level);
        }
        let having = |label, value| probe(value, Signal::value("level").having(label, value).sum());
        let monitor = monitor(&rt, &registry).rule(having("of", "5.*")).rule(having("of", "5.."));
        let monitor = monitor.rule(having("not a label", "500")).start().unwrap();

        rt.sleep(SECOND / 2).await;
        assert_eq!(monitor.firing().iter().map(|it| it.value).collect::<Vec<_>>(), [2.0, 4.0]);
        monitor.shutdown().await;
    });
}

/// The reference: an automaton whose states are the positions in the pattern.
fn is_match(pattern: &str, value: &str) -> bool {
    let pattern: Vec<char> = format!("|{pattern}|").chars().collect();
    let mut states: Vec<_> = (1..pattern.len()).filter(|at| pattern[at - 1] == '|').collect();
    for next in value.chars() {
        states.retain(|&at| pattern[at] != '|' && ['.', next].contains(&pattern[at]));
        states.iter_mut().for_each(|at| *at += 1);
    }
    states.iter().any(|&at| pattern[at] == '|')
}

/// A random condition on a label.
struct Condition {
    label: &'static str,
    text: String,
    is_pattern: bool,
}

impl Condition {
    fn random(rt: &Sim, is_pattern: bool) -> Self {
        let label = ["path", "status", "status", "path", "status", "absent"][below(rt, 6)];
        let count = if is_pattern { 1 + below(rt, 4) } else { 1 };
        let alternatives: Vec<_> = (0..count).map(|_| word(rt, &['5', '🦀', '.', '.'])).collect();
        Self { label, text: alternatives.join("|"), is_pattern }
    }

    fn apply(&self, signal: Signal) -> Signal {
        let select = if self.is_pattern { Signal::matching } else { Signal::having };
        select(signal, self.label, &self.text)
    }

    fn is_met_by(&self, labels: &Labels) -> bool {
        let value = labels.get(self.label);
        if self.is_pattern {
            is_match(&self.text, value.unwrap_or_default())
        } else {
            value == Some(self.text.as_str())
        }
    }
}

fn below(rt: &Sim, limit: usize) -> usize {
    (rt.entropy() % limit as u64) as usize
}

fn word(rt: &Sim, letters: &[char]) -> String {
    (0..below(rt, 3)).map(|_| letters[below(rt, letters.len())]).collect()
}

#[test]
fn random_selections_equal_the_series_that_the_reference_selects() {
    Sim::explore(Explore::new().seeds(first_seeds(scaled(200))), compare_with_the_reference);
}

/// Each selection must equal the unselected signal, filtered by the reference. Series appear late,
/// end, and overflow.
async fn compare_with_the_reference(rt: Sim) {
    let registry = Registry::with_max_series([8, 1_000][below(&rt, 2)]).unwrap();
    let labels = ["path", "status"];
    let requests = registry.counters("requests_total", "Requests.", labels).unwrap();
    let times = registry.histograms("seconds", "Times.", labels, &HistogramOptions::new()).unwrap();
    let signals = [
        Signal::value("requests_total"),
        Signal::rate("requests_total", 3 * SECOND),
        Signal::increase("requests_total", 3 * SECOND),
        Signal::value("seconds_count"),
        Signal::value("seconds_sum").over(Signal::value("seconds_count")),
    ];

    let mut builder = monitor(&rt, &registry);
    let mut selections = Vec::new();
    for (number, all) in signals.into_iter().enumerate() {
        let more = (0..below(&rt, 2)).map(|_| below(&rt, 2) == 0);
        let conditions: Vec<_> = more.chain([true]).map(|it| Condition::random(&rt, it)).collect();
        let select = |signal| conditions.iter().fold(signal, |signal, it| it.apply(signal));
        builder = builder
            .rule(probe(&format!("all {number}"), all.clone()))
            .rule(probe(&format!("selected {number}"), select(all.clone())))
            .rule(probe(&format!("sum {number}"), select(all.clone().sum())))
            .rule(probe(&format!("share {number}"), select(all.clone()).sum().over(all.sum())));
        selections.push(conditions);
    }
    let monitor = builder.start().unwrap();
    rt.sleep(SECOND / 2).await;

    for _reading in 0..8 {
        for _request in 0..below(&rt, 8) {
            let [path, status] = [(); 2].map(|()| word(&rt, &['5', '🦀', '.', '|']));
            requests.with([&path, &status]).add(1 + below(&rt, 9) as u64);
            times.with([&path, &status]).record(1.0 + below(&rt, 9) as f64);
            if below(&rt, 8) == 0 {
                requests.remove([&path, &status]);
            }
        }
        rt.sleep(SECOND).await;

        let firing = monitor.firing();
        for (number, conditions) in selections.iter().enumerate() {
            let values = |kind: &str| values(&firing, &format!("{kind} {number}"));
            let mut expected = values("all");
            let total = sum(&expected);
            expected.retain(|(labels, _)| conditions.iter().all(|it| it.is_met_by(labels)));
            assert_eq!(values("selected"), expected);

            let share = sum(&expected).zip(total).map(|(part, total)| part / total);
            assert_close(sum(&values("sum")), sum(&expected));
            assert_close(sum(&values("share")), share.filter(|share| !share.is_nan()));
        }
    }
    monitor.shutdown().await;
}

fn sum(values: &[(Labels, f64)]) -> Option<f64> {
    values.iter().map(|(_, value)| *value).reduce(|sum, value| sum + value)
}

fn assert_close(actual: Option<f64>, expected: Option<f64>) {
    let is_close = actual.zip(expected).is_some_and(|(one, other)| (one - other).abs() < 1e-9);
    assert!(is_close || actual == expected, "{actual:?}, expected {expected:?}");
}
