//! The checks of the rules file that need no promtool.

use std::collections::BTreeSet;

use super::cases::{DISTURBED, HEALTHY, INCIDENTS, Page, incidents};
use super::recording::record;
use crate::pages;

const RULES: &str = include_str!("../../../docs/mtaio.rules.yml");

/// The collectors of metrics that no case exports in its first minute.
const OTHER_COLLECTORS: [(&str, &str); 7] = [
    ("http_server_broken_", include_str!("../../../extras/http/src/server/metrics/mod.rs")),
    ("mtaio_batch_listener_", include_str!("../../../src/monitor/collecting/stats.rs")),
    ("mtaio_broadcast_", include_str!("../../../src/monitor/collecting/stats.rs")),
    ("mtaio_window_limit_", include_str!("../../../src/monitor/collecting/stats.rs")),
    ("mtaio_jobs_evictable", include_str!("../../../extras/jobs/src/queue/stats.rs")),
    ("mtaio_shared_limit_", include_str!("../../../extras/redis/src/limit/server.rs")),
    ("mtaio_stream_", include_str!("../../../extras/redis/src/stream/stats.rs")),
];

/// The metrics that the rules name.
pub(super) fn metrics() -> BTreeSet<&'static str> {
    let code = RULES.lines().filter(|line| !line.trim_start().starts_with('#'));
    let words = code.flat_map(|line| {
        line.split(|letter: char| !letter.is_ascii_alphanumeric() && letter != '_')
    });
    words.filter(|word| word.starts_with("mtaio_") || word.starts_with("http_server_")).collect()
}

/// The name and the text of each rule.
fn rules() -> impl Iterator<Item = (&'static str, &'static str)> {
    RULES.split("- alert: ").skip(1).map(|rule| rule.split_once('\n').unwrap())
}

#[test]
fn every_metric_that_the_rules_name_exists() {
    let mut missing = metrics();
    assert!(missing.len() > 50, "found only {missing:?}");

    for (_, start, ..) in incidents() {
        for series in record(*start, 1, |_| false).series.keys() {
            missing.remove(&*series.metric);
        }
    }
    for (prefix, source) in OTHER_COLLECTORS {
        missing.retain(|name| !(name.starts_with(prefix) && source.contains(&format!("{name:?}"))));
    }
    assert!(missing.is_empty(), "nothing exports {missing:?}");
}

#[test]
fn every_rule_has_a_severity_and_an_incident() {
    for (name, text) in rules() {
        let has = |severity| text.contains(&format!("labels: {{ severity: {severity} }}"));
        assert!(has("warning") || has("critical"), "{name} should have a severity");

        assert!(incidents().any(|(_, _, rule, _)| *rule == Some(name)), "nothing fires {name}");
    }
}

#[test]
fn every_rule_has_a_summary_and_a_remedy_that_names_a_section_of_the_guide() {
    let mut broken = Vec::new();
    for (name, text) in rules() {
        assert!(text.contains("summary: "), "{name} should have a summary");

        let remedy = text.lines().find(|line| line.contains("remedy: ")).unwrap_or_default();
        let place = remedy.trim_end_matches('"').split_once(". See mtaio's ");
        let place = place.and_then(|(_, place)| place.split_once(": "));
        if !place.is_some_and(|(path, title)| has_section(path, title)) {
            broken.push(format!("{name}: {place:?}"));
        }
    }
    assert!(broken.is_empty(), "these remedies name no page and section of the guide: {broken:#?}");
}

fn has_section(path: &str, title: &str) -> bool {
    let is_heading =
        |line: &str| line.starts_with("##") && line.trim_start_matches('#').trim() == title;
    pages::Page::read(path).is_ok_and(|page| page.text.lines().any(is_heading))
}

#[test]
fn the_reference_lists_every_rule_with_its_severity() {
    let page = pages::Page::read("docs/reference/metrics.md").unwrap().text;
    for (name, text) in rules() {
        let severity = if text.contains("severity: critical") { "critical" } else { "warning" };
        let mut rows = page.lines().filter_map(|row| row.strip_prefix(&format!("| {severity} | ")));
        let names_it = |row: &str| row.split('|').next().unwrap().contains(&format!("`{name}`"));
        assert!(rows.any(names_it), "{name} should be listed as {severity}");
    }
}

/// `staged` holds the rules and the page to the tables, and this holds the tables to the targets.
#[test]
fn the_tables_expect_most_incidents_to_show_and_few_false_alarms() {
    assert!(INCIDENTS.iter().filter(|(_, _, rule, _)| rule.is_some()).count() >= 48);
    assert!(INCIDENTS.iter().filter(|(.., page)| *page == Page::Shows).count() >= 45);
    assert!(HEALTHY.iter().filter(|(.., warnings)| !warnings.is_empty()).count() <= 3);

    let healthy = HEALTHY.iter().chain(&DISTURBED).map(|(name, ..)| name);
    let names = Vec::from_iter(incidents().map(|(name, ..)| name).chain(healthy));
    assert_eq!(BTreeSet::from_iter(&names).len(), names.len(), "each case needs its own file");
}
