//! Checks that the author of each metric has chosen its budget in the monitor's history.

use std::collections::BTreeSet;

use super::{page, read, root};

const HISTORY: &str = "src/monitor/alerts/history.rs";
const MAIN_BUDGET: &str = "tests/docs/main_budget.txt";

fn is_metric(name: &&str) -> bool {
    name.starts_with("mtaio_") && name.chars().all(|char| char.is_ascii_lowercase() || char == '_')
}

/// Another test checks that the reference page lists exactly the metrics of the source.
#[test]
fn every_metric_is_in_one_budget() {
    let page = page("metrics");
    let metrics: BTreeSet<&str> = page.split('`').filter(is_metric).collect();

    let history = read(&root().join(HISTORY));
    let (_, list) = history.split_once("const EXTRA_METRICS").unwrap();
    let (list, _) = list.split_once("\n];").unwrap();
    let extra: BTreeSet<&str> = list.split('"').filter(is_metric).collect();

    let main = read(&root().join(MAIN_BUDGET));
    let main: BTreeSet<&str> = main.lines().filter(is_metric).collect();

    let listed = &extra | &main;
    let new = &metrics - &listed;
    assert!(
        new.is_empty(),
        "{new:?} must get a budget. If a component exports a metric without a new option, add it \
         to `EXTRA_METRICS` in {HISTORY}, or it can displace a program's own series after an \
         upgrade. Otherwise, add it to {MAIN_BUDGET}"
    );

    let moved = &extra & &main;
    assert!(moved.is_empty(), "{moved:?} must stay in the budget that they were released with");
    let gone = &listed - &metrics;
    assert!(gone.is_empty(), "{gone:?} must keep their names");
}
