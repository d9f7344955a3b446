//! The file of dead letters: malformed rows, with the reason.

use std::fs;

use serde_json::{Value, json};

use crate::harness::Files;
use crate::rows::{MIXED, MIXED_REPORT, mixed_summary};

/// The file has each message of standard error, with the beginning of the row.
pub fn keeps_malformed_rows(runtime: &str) {
    let files = Files::new(&format!("dead-letters-{runtime}")).with_flights(MIXED);
    let letters = files.add("letters.jsonl", b"old contents");
    let options = ["--runtime", runtime, "--faults", "0.3", "--dead-letters", &letters];
    let ran = files.run(options.into_iter().chain(["--json", "-"]));
    ran.succeeded();
    assert_eq!(ran.json(), mixed_summary());
    assert_eq!(ran.stderr, MIXED_REPORT);
    let text = fs::read_to_string(&letters).unwrap();
    let read: Vec<Value> = text.lines().map(|line| serde_json::from_str(line).unwrap()).collect();
    let told = read.iter().map(|letter| {
        assert_eq!(letter["file"], files.path("flights.csv"));
        let (line, reason) = (&letter["line"], letter["reason"].as_str().unwrap());
        format!("flights.csv: line {line}: {reason}\n")
    });
    assert_eq!(told.collect::<String>() + "7 malformed rows\n", MIXED_REPORT);
    assert_eq!(read[1]["text"], "AA,517,1,N1");
    assert_eq!(read[3]["text"], "AA,700,NA,N1,\u{fffd}");
}

#[test]
fn only_the_beginning_of_a_long_row_is_kept() {
    let row = "\u{e9}".repeat(100_000);
    let rows = format!("carrier,dep_time,dep_delay,tailnum\n{row}\nAA,1,1,N1\n");
    let files = Files::new("long-letter").with_flights(rows.as_bytes());
    let letters = files.path("letters.jsonl");
    files.run(["--quiet", "--dead-letters", &letters]).succeeded();
    let letter: Value = serde_json::from_str(&fs::read_to_string(letters).unwrap()).unwrap();
    assert_eq!(letter["text"], "\u{e9}".repeat(1_000));
}

#[test]
fn a_row_of_several_lines_is_kept_whole() {
    let rows = b"carrier,dep_time,dep_delay,tailnum\nAA,1,\"1\nor\r\n2\",N1\nAA,1,1,N1\n";
    let files = Files::new("letter-lines").with_flights(rows);
    let letters = files.path("letters.jsonl");
    files.run(["--quiet", "--dead-letters", &letters]).succeeded();
    let letter: Value = serde_json::from_str(&fs::read_to_string(letters).unwrap()).unwrap();
    let expected = json!({
        "file": files.path("flights.csv"),
        "line": 2,
        "reason": "`dep_delay` is `1\nor\n2`, not a whole number such as 1234 or -5",
        "text": "AA,1,\"1\nor\n2\",N1",
    });
    assert_eq!(letter, expected);
}

/// Including malformed rows from the other tables, which are read before the flights.
#[test]
fn a_resumed_run_keeps_each_row_once() {
    let files = Files::new("letters-resumed")
        .with_flights(MIXED)
        .with("planes.csv", b"tailnum,seats\nN1,many\nN2,50\n");
    let (lines, letters) = (files.path("lines.jsonl"), files.path("letters.jsonl"));
    let options = ["--quiet", "--jsonl", &lines, "--dead-letters", &letters];
    files.run(options).succeeded();
    let whole = fs::read(&letters).unwrap();
    assert_eq!(whole.iter().filter(|byte| **byte == b'\n').count(), 8);
    assert!(whole.starts_with(br#"{"file":""#));

    let resumed = || files.run(options.into_iter().chain(["--resume"]));
    // Killed at any byte, the resumed run adds what is missing.
    for length in (0..whole.len()).step_by(23) {
        fs::write(&letters, &whole[..length]).unwrap();
        let ran = resumed();
        ran.succeeded();
        assert!(ran.stderr.ends_with("8 malformed rows\n"), "{}", ran.stderr);
        assert_eq!(fs::read(&letters).unwrap(), whole, "cut at {length}");
    }
    resumed().succeeded();
    assert_eq!(fs::read(&letters).unwrap(), whole);
    // Without `--resume`, the file is replaced.
    files.run(options).succeeded();
    assert_eq!(fs::read(&letters).unwrap(), whole);
}

#[test]
fn the_table_counts_malformed_rows() {
    let files = Files::new("letters-counted").with_flights(MIXED);
    let ran = files.run([]);
    ran.succeeded();
    assert!(ran.stdout.ends_with("7 written, 7 malformed\n"), "{}", ran.stdout);
}

#[test]
fn a_file_that_cannot_be_written_is_refused_before_the_work() {
    let files = Files::new("letters-unwritable").with_flights(MIXED);
    let ran = files.run(["--dead-letters", &files.path("nonesuch/letters.jsonl")]);
    ran.refused("nonesuch/letters.jsonl: cannot be written: ");
    assert_eq!((ran.stdout.as_str(), ran.stderr.as_str()), ("", ""));
}

/// The name of another file, given by mistake.
#[test]
fn a_file_without_dead_letters_is_refused_and_kept() {
    let files = Files::new("letters-refused").with_flights(MIXED);
    let lines = files.path("lines.jsonl");
    let letter = r#"{"file":"a","line":1,"reason":"b","text":"c"}"#;
    for (content, message) in [
        ("carrier,name\nAA,American", "cannot resume from line 1: expected value"),
        (&format!("{letter}\n{letter}\n"), "cannot resume from line 2: the row in line 1"),
        (&format!("{letter}\n{{}}\n{{"), "cannot resume from line 2: missing field `file`"),
    ] {
        let letters = files.add("letters.jsonl", content.as_bytes());
        let options = ["--quiet", "--jsonl", &lines, "--dead-letters", &letters, "--resume"];
        files.run(options).refused(message);
        assert_eq!(fs::read_to_string(&letters).unwrap(), content);
    }
}

/// A full disk ends the run with an error.
#[test]
#[cfg(target_os = "linux")]
fn a_write_error_ends_the_run() {
    let files = Files::new("letters-full").with_flights(MIXED);
    for runtime in ["tokio", "smol", "sim"] {
        let ran = files.run(["--quiet", "--runtime", runtime, "--dead-letters", "/dev/full"]);
        ran.refused("/dev/full: cannot be written: ");
    }
}
