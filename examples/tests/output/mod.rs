//! Compares what an example prints on each runtime with `tests/output/NAME.txt` in its package.
//!
//! A line of that file that starts with `~ ` depends on timing. The simulator must print it
//! exactly. In real time, consecutive `~ ` lines match any one or more lines.
//!
//! These tests are compiled into each example, so they never run a stale binary, and `cargo test`
//! still builds the example only once.

#![allow(clippy::unwrap_used, reason = "a test may fail")]

use std::ffi::OsString;
use std::process::{self, Command};
use std::time::Duration;
use std::{env, fs, thread};

const EXAMPLE: &str = env!("CARGO_CRATE_NAME");

/// Set in the child process that runs the example.
const RUNTIME: &str = "MTAIO_EXAMPLE_RUNTIME";

/// Separates the test harness's output from the example's.
const START: &str = "-- the example starts --\n";

const TIMED: &str = "~ ";
const TIMEOUT: Duration = Duration::from_mins(2);

#[test]
fn is_correct_on_tokio() {
    check("tokio");
}

#[test]
fn is_correct_on_smol() {
    check("smol");
}

#[test]
fn is_correct_on_sim() {
    check("sim");
}

/// The example's command line. The real one belongs to the test harness.
pub(super) fn args_os() -> [OsString; 3] {
    [EXAMPLE.into(), "--runtime".into(), env::var_os(RUNTIME).unwrap()]
}

fn check(runtime: &str) {
    if env::var_os(RUNTIME).is_some() {
        run_example();
    }

    let printed = output_on(runtime);
    let path = format!("{}/tests/output/{EXAMPLE}.txt", env!("CARGO_MANIFEST_DIR"));
    let expected = fs::read_to_string(&path).unwrap_or_else(|error| panic!("{path}: {error}"));

    let is_correct = if runtime == "sim" {
        printed.lines().eq(expected.lines().map(|line| line.trim_start_matches(TIMED)))
    } else {
        let mut pattern: Vec<_> = expected.lines().collect();
        pattern.dedup_by(|a, b| a.starts_with(TIMED) && b.starts_with(TIMED));
        matches(&pattern, &printed.lines().collect::<Vec<_>>())
    };
    assert!(is_correct, "{EXAMPLE} printed on {runtime}:\n{printed}\n{path} expects:\n{expected}");
}

/// Runs the current test in a child process, since a test can't read its own output.
fn output_on(runtime: &str) -> String {
    let output = Command::new(env::current_exe().unwrap())
        .args([&format!("output::is_correct_on_{runtime}"), "--nocapture"])
        .env(RUNTIME, runtime)
        .output()
        .unwrap();

    let stdout = String::from_utf8_lossy(&output.stdout);
    let stderr = String::from_utf8_lossy(&output.stderr);
    let succeeded = output.status.success() && stderr.is_empty();
    assert!(succeeded, "{EXAMPLE} failed on {runtime} ({}):\n{stdout}\n{stderr}", output.status);
    stdout.split_once(START).unwrap().1.to_owned()
}

#[allow(clippy::disallowed_methods, reason = "the watchdog has its own thread")]
fn run_example() -> ! {
    thread::spawn(|| {
        thread::sleep(TIMEOUT);
        eprintln!("the example did not finish within {TIMEOUT:?}");
        process::exit(1);
    });

    print!("{START}");
    crate::main().unwrap();
    process::exit(0)
}

fn matches(pattern: &[&str], lines: &[&str]) -> bool {
    match pattern {
        [] => lines.is_empty(),
        [first, rest @ ..] if first.starts_with(TIMED) => {
            (1..=lines.len()).any(|skipped| matches(rest, &lines[skipped..]))
        }
        [first, rest @ ..] => lines.first() == Some(first) && matches(rest, &lines[1..]),
    }
}
