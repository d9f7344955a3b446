//! Turns a recording into a test for `promtool test rules`.

use std::path::Path;
use std::{env, fs};

use serde_json::{Value, json};

use super::recording::{Recording, SCRAPE_INTERVAL, Series};
use super::rules;

/// The scrape in minute 50 fails, which must not resolve an alert.
const FAILED_SCRAPE: u32 = 100;

/// Expects that exactly `alerts` are the results of `query` in this minute.
pub(super) fn expect(query: &str, minute: u32, alerts: &[&str]) -> Value {
    let sample = |alert| json!({ "labels": format!("{{alertname=\"{alert}\"}}"), "value": 1 });
    json!({
        "expr": format!("group by (alertname) ({query})"),
        "eval_time": format!("{minute}m"),
        "exp_samples": Vec::from_iter(alerts.iter().map(sample)),
    })
}

/// Writes the test into the folder that `MTAIO_SCRAPES` names, if it is set.
pub(super) fn write(name: &str, recording: &Recording, expectations: &[Value]) {
    let Some(folder) = env::var_os("MTAIO_SCRAPES") else { return };
    let metrics = rules::metrics();
    let used = recording.series.iter().filter(|(series, _)| metrics.contains(&*series.metric));
    let inputs = used.map(|(Series { metric, labels, instance }, values)| {
        let last = *values.keys().last().unwrap();
        let values = (0..=last).map(|scrape| match scrape {
            // `JobQueueIsBehind` is the exception: a failed scrape starts its `for` again.
            FAILED_SCRAPE if metric != "mtaio_jobs_delay_seconds" => "stale",
            _ => values.get(&scrape).map_or("_", String::as_str),
        });
        json!({
            "series": format!("{metric}{{job=\"shop\",instance=\"{instance}\",{labels}}}"),
            "values": Vec::from_iter(values.chain(["stale"])).join(" "),
        })
    });

    // JSON is valid YAML.
    let test = json!({
        "rule_files": ["../mtaio.rules.yml"],
        "tests": [{
            "interval": format!("{}s", SCRAPE_INTERVAL.as_secs()),
            "input_series": Vec::from_iter(inputs),
            "promql_expr_test": expectations,
        }],
    });
    let file = Path::new(&folder).join(format!("{}.json", name.replace(' ', "_")));
    fs::create_dir_all(&folder).unwrap();
    fs::write(file, format!("{test:#}")).unwrap();
}
