//! Turns a recording into tests for `promtool test rules`.

use std::path::Path;
use std::{env, fs};

use serde_json::{Value, json};

use super::recording::{Recording, SCRAPE_INTERVAL};
use super::rules;
use super::set_up::{Input, SetUp};

pub(super) struct Expectation<'a> {
    query: String,
    minute: u32,
    alerts: Vec<&'a str>,
}

/// Expects that exactly `alerts` are the results of `query` in this minute.
pub(super) fn expect<'a>(query: &str, minute: u32, alerts: &[&'a str]) -> Expectation<'a> {
    Expectation { query: query.to_owned(), minute, alerts: alerts.to_vec() }
}

impl Expectation<'_> {
    /// Alertmanager routes by `namespace`, so an alert without it doesn't count.
    fn to_json(&self, set_up: SetUp) -> Value {
        let namespace = set_up.namespace().map(|name| format!(",namespace=\"{name}\""));
        let namespace = namespace.unwrap_or_default();
        let labels = self.alerts.iter().map(|name| format!("{{alertname=\"{name}\"{namespace}}}"));
        json!({
            "expr": format!("group by (alertname, namespace) ({})", self.query),
            "eval_time": format!("{}m", self.minute),
            "exp_samples": Vec::from_iter(labels.map(|it| json!({ "labels": it, "value": 1 }))),
        })
    }
}

/// Writes a test for each set-up into the folder that `MTAIO_SCRAPES` names, if it is set.
pub(super) fn write(
    name: &str,
    recording: &Recording,
    set_ups: &[SetUp],
    expectations: &[Expectation<'_>],
) {
    let Some(folder) = env::var_os("MTAIO_SCRAPES") else { return };
    fs::create_dir_all(&folder).unwrap();
    let metrics = rules::metrics();

    for &set_up in set_ups {
        let inputs = set_up.scrape(recording, |metric| metrics.contains(metric)).into_iter();
        let inputs =
            inputs.map(|Input { series, values }| json!({ "series": series, "values": values }));
        let expectations = expectations.iter().map(|expectation| expectation.to_json(set_up));

        // JSON is valid YAML.
        let test = json!({
            "rule_files": ["../mtaio.rules.yml"],
            "tests": [{
                "interval": format!("{}s", SCRAPE_INTERVAL.as_secs()),
                "input_series": Vec::from_iter(inputs),
                "promql_expr_test": Vec::from_iter(expectations),
            }],
        });
        let file = format!("{}.{set_up:?}.json", name.replace(' ', "_"));
        fs::write(Path::new(&folder).join(file), format!("{test:#}")).unwrap();
    }
}
