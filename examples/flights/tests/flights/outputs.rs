//! The table, the summary as JSON, and the flights as lines.

use std::fs;

use serde_json::Value;

use crate::harness::Files;
use crate::rows::{MIXED, mixed_summary};

#[test]
fn a_file_of_lines_that_cannot_be_written_is_refused_before_the_work() {
    let files = Files::new("unwritable-lines").with_flights(MIXED);
    let ran = files.run(["--jsonl", &files.path("nonesuch/flights.jsonl")]);
    ran.refused("nonesuch/flights.jsonl: cannot be written: ");
    assert_eq!((ran.stdout.as_str(), ran.stderr.as_str()), ("", ""));
}

#[test]
fn the_json_has_its_fields_in_order() {
    let rows = b"carrier,dep_time,dep_delay,tailnum\nAA,1,1,N1\nAA,1,1,N1\nAA,1,0,N1\n";
    let ran = Files::new("fields").with_flights(rows).run(["--json", "-"]);
    let text: String = ran.stdout.split_whitespace().collect();
    let fields = concat!(
        r#"{"rows":3,"carriers":{"AA":{"name":"American,Inc.","flights":3,"cancelled":0,"#,
        r#""mean_dep_delay":0.666667,"delayed_60":0,"seats":300,"unknown_plane":0}}}"#,
    );
    assert_eq!(text, fields);
}

#[test]
fn the_page_of_a_finished_run_is_written() {
    let files = Files::new("page").with_flights(MIXED);
    let file = files.path("page.html");
    files.run(["--runtime", "sim", "--page", &file, "--quiet"]).succeeded();
    let page = fs::read_to_string(&file).unwrap();
    let (_, data) = page.split_once("id=\"data\">\n").unwrap();
    let data: Value = serde_json::from_str(data.split_once("</script>").unwrap().0).unwrap();
    let families = data["metrics"]["families"].as_array().unwrap();
    let rows = families.iter().find(|family| family["name"] == "flights_rows_total").unwrap();
    assert_eq!(rows["samples"][0]["value"], mixed_summary()["rows"]);
    assert_eq!(data["spans"][0]["name"], "write a batch");
    files.run(["--page", &files.path("nonesuch/page.html")]).refused("cannot be written: ");
}

#[test]
fn the_table_is_printed_unless_quiet() {
    let files = Files::new("table").with_flights(MIXED);
    let table = "\
carrier  airline         flights  cancelled  mean delay  60 min +     seats  unknown plane
AA       American, Inc.        4          1       18.75         1       250              1
ZZ       (unknown)             2          0       -5.00         0         0              2
7 rows, 1 cancelled, 7 written, 7 malformed
";
    assert_eq!(files.run([]).stdout, table);
    assert_eq!(files.run(["--quiet"]).stdout, "");
}

#[test]
fn the_json_file_is_replaced_whole_and_only_by_a_summary() {
    let files = Files::new("json").with_flights(MIXED).with("summary.json", &[b'x'; 10_000]);
    let file = files.path("summary.json");
    let json = ["--json", &file, "--quiet"];

    files.run([json[0], json[1], "--runtime", "nonesuch"]).refused("nonesuch");
    files.run([json[0], json[1], "--planes", "nonesuch.csv"]).refused("nonesuch.csv");
    assert_eq!(fs::read(&file).unwrap(), [b'x'; 10_000]);

    let ran = files.run(json);
    ran.succeeded();
    assert_eq!(ran.stdout, "");
    let written: Value = serde_json::from_str(&fs::read_to_string(&file).unwrap()).unwrap();
    assert_eq!(written, mixed_summary());
}

#[test]
fn a_json_file_that_cannot_be_written_is_refused_before_the_work() {
    let files = Files::new("unwritable").with_flights(MIXED);
    let ran = files.run(["--json", &files.path("nonesuch/summary.json")]);
    ran.refused("nonesuch/summary.json: cannot be written: ");
    assert_eq!((ran.stdout.as_str(), ran.stderr.as_str()), ("", ""));
}

#[test]
fn the_run_ends_with_its_lookups_cache_hits_and_retries() {
    let rows: String = (0..1_000).map(|row| format!("AA,1,1,N{}\n", row % 50)).collect();
    let flights = format!("carrier,dep_time,dep_delay,tailnum\n{rows}");
    let files = Files::new("activity").with_flights(flights.as_bytes());
    let activity = |faults| {
        let line = files.run(["--runtime", "sim", "--faults", faults]).stderr;
        let numbers: Vec<u64> = line.split(' ').filter_map(|word| word.parse().ok()).collect();
        let [lookups, hits, retries] = numbers[..] else { panic!("expected 3 numbers: {line}") };
        assert_eq!(
            line,
            format!("mtaio: {lookups} lookups, {hits} cache hits, {retries} retries\n")
        );
        (lookups, hits, retries)
    };

    // Each flight looks up its airline and its aircraft, and each of the 51 keys misses at first.
    let (lookups, hits, retries) = activity("0");
    assert_eq!((lookups, retries), (2_000, 0));
    assert!((1_000..=1_949).contains(&hits), "expected mostly cache hits, got {hits}");

    let (_, _, retries) = activity("0.45");
    assert!((20..100).contains(&retries), "expected about 40 retries, got {retries}");
    assert_eq!(files.run(["--quiet"]).stderr, "");
}
