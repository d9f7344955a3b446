//! The real data: its summary is the same on every runtime, whatever fails. `errors.rs` reads all
//! of it.

use std::collections::BTreeMap;
use std::fs;

use serde_json::Value;

use crate::flights;
use crate::harness::run;
use crate::sample::{January, data, summary};

/// One run with all outputs, in which nearly half of the lookups fail. Flights whose lookup is
/// retried are written and reported once.
pub fn sums_up_a_week_although_lookups_fail(runtime: &str) {
    let january = January::part(0..6_000, &format!("week-{runtime}"));
    let [json, lines] =
        ["summary.json", "lines.jsonl"].map(|name| january.files.add(name, b"old contents"));
    let rest = ["--runtime", runtime, "--seed", "18446744073709551615", "--faults", "0.45"];
    let rest = rest.into_iter().chain(["--json", &json]).map(str::to_owned);
    let ran = run(january.options().into_iter().chain(rest));
    ran.succeeded();
    assert_eq!(ran.stderr.lines().last(), Some("3 malformed rows"));
    let last = format!("6000 rows, {} cancelled, 6000 written, 3 malformed", january.cancelled);
    assert_eq!(ran.stdout.lines().last(), Some(&*last));
    assert_eq!(serde_json::from_slice::<Value>(&fs::read(json).unwrap()).unwrap(), january.summary);

    january.is_written();
    let carriers = &january.summary["carriers"];
    let mut seats = BTreeMap::new();
    for line in fs::read_to_string(lines).unwrap().lines() {
        let line: Value = serde_json::from_str(line).unwrap();
        let carrier = line["carrier"].as_str().unwrap();
        assert_eq!(line["airline"], carriers[carrier]["name"]);
        *seats.entry(carrier.to_owned()).or_insert(0) += line["seats"].as_u64().unwrap_or(0);
    }
    assert!(seats.iter().all(|(carrier, seats)| carriers[carrier]["seats"] == *seats));
}

#[test]
fn sums_up_two_days_although_nearly_all_lookups_fail() {
    let january = January::part(0..1_699, "two-days");
    let service = ["--runtime", "sim", "--seed", "44", "--faults", "0.8"].map(str::to_owned);
    let ran = run(january.options().into_iter().chain(service).chain(["--json=-".to_owned()]));
    ran.succeeded();
    assert_eq!(ran.json(), january.summary);
}

/// Other tests compare parts of January with this summary.
#[test]
fn the_summary_of_the_tests_is_right() {
    let january = data("flights-2013-01.csv");
    let rows: Vec<_> = january.lines().skip(1).collect();
    assert_eq!(summary(&rows), (expected(), 521));
}

/// Without failures, the tests above would check nothing.
#[test]
fn lookups_fail_as_often_as_configured() {
    use flights::faults::Faults;
    use mtaio_sim::{Explore, Sim};

    for (probability, seed) in [(0.0, 1), (0.3, 2), (0.45, 3), (0.9, 4)] {
        let failed = async move |rt: Sim| {
            let faults = Faults::new(probability, seed);
            let mut failed = 0_u32;
            for _ in 0..10_000 {
                let call = faults.call(&rt);
                let late = mtaio::time::timeout(&rt, std::time::Duration::from_millis(20), call);
                failed += u32::from(!matches!(late.await, Ok(Ok(()))));
            }
            f64::from(failed) / 10_000.0
        };
        let failed = Explore::new().run_seed(0, failed).unwrap();
        assert!(
            (failed - probability).abs() < 0.02,
            "failure rate {failed}, expected {probability}"
        );
    }
}

/// The summary, computed independently.
pub fn expected() -> Value {
    serde_json::from_str(&data("flights-2013-01.expected.json")).unwrap()
}
