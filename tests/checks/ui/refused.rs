//! Code that must not compile, each case in `cases` beside the compiler's message for it.
//!
//! Messages change with the compiler: they are compared only with the version in [`WRITTEN_WITH`]. With
//! another version a case only has to be refused.
//!
//! `TRYBUILD=overwrite cargo test -p mtaio-ui` writes the messages anew, after a change of them or with a new
//! compiler, whose version is then set here. Read the diff: it shows what users will read.

#![allow(clippy::expect_used, reason = "a test may fail")]

use std::path::{Path, PathBuf};
use std::process::Command;
use std::{env, fs};

use trybuild::TestCases;

const WRITTEN_WITH: &str = "1.100.";

/// Its message quotes the standard library if that source is installed, so it is then left out.
const QUOTES_STD: &str = "context_before_flatten_err.rs";

#[test]
fn invalid_code_gets_a_clear_compiler_error() {
    let cases = cases();
    assert!(cases.len() >= 5, "found only {cases:?}");
    if compiler().starts_with(WRITTEN_WITH) {
        let is_comparable = |case: &PathBuf| !(case.ends_with(QUOTES_STD) && has_std_source());
        return check(&Vec::from_iter(cases.into_iter().filter(is_comparable)));
    }
    // Writes the messages of this version beside copies of the cases, which are then ignored.
    if env::var_os("TRYBUILD").is_some_and(|mode| mode == "overwrite") {
        return check(&copied(&cases));
    }
    let own = env::current_exe().unwrap();
    let refused = Command::new(own).arg("--nocapture").env("TRYBUILD", "overwrite").status();
    assert!(
        refused.is_ok_and(|status| status.success()),
        "unexpected compiler output with {}",
        compiler()
    );
}

/// A search for the compiler's words must find their row in the guide.
#[test]
fn the_guide_quotes_only_what_the_compiler_says() {
    let read = |file: &Path| fs::read_to_string(file).expect("the file should be readable");
    let snapshots = Vec::from_iter(cases().iter().map(|case| read(&case.with_extension("stderr"))));
    let page = read(Path::new("../../../docs/reference/errors.md"));

    let (_, section) = page.split_once("## Compiler errors").unwrap_or_default();
    let table = section.trim_start().lines().take_while(|line| line.starts_with('|'));
    let cells = Vec::from_iter(table.skip(2).filter_map(|row| row.split(" | ").next()));
    assert!(cells.len() > 10, "found only {cells:?}");

    let occurs = |quote: &&str| snapshots.iter().any(|snapshot| snapshot.contains(quote));
    let is_stale = |cell: &&str| {
        let quotes = code_spans(cell);
        quotes.is_empty() || !quotes.iter().all(occurs)
    };
    let stale = Vec::from_iter(cells.into_iter().filter(is_stale));
    assert!(stale.is_empty(), "docs/reference/errors.md: in no snapshot: {stale:#?}");
}

fn check(cases: &[PathBuf]) {
    let tests = TestCases::new();
    for case in cases {
        tests.compile_fail(case);
    }
}

fn cases() -> Vec<PathBuf> {
    let entries = fs::read_dir("cases").expect("the folder should be readable");
    let files = entries.map(|entry| entry.expect("the folder should be readable").path());
    let mut cases: Vec<_> =
        files.filter(|file| file.extension().is_some_and(|extension| extension == "rs")).collect();
    cases.sort();
    cases
}

fn copied(cases: &[PathBuf]) -> Vec<PathBuf> {
    let folder = Path::new(env!("CARGO_TARGET_TMPDIR")).join("ui");
    fs::create_dir_all(&folder).expect("the folder should be writable");
    let copy = |case: &PathBuf| {
        let copy = folder.join(case.file_name().expect("expected a file name"));
        fs::copy(case, &copy).expect("`copy` should succeed");
        copy
    };
    cases.iter().map(copy).collect()
}

/// The version of the compiler that the cases are given to, as `1.100.0`.
fn compiler() -> String {
    ask_rustc("--version").split_whitespace().nth(1).expect("expected a version").to_owned()
}

fn has_std_source() -> bool {
    Path::new(ask_rustc("--print=sysroot").trim()).join("lib/rustlib/src/rust/library").exists()
}

fn ask_rustc(argument: &str) -> String {
    let rustc = env::var_os("RUSTC").unwrap_or_else(|| "rustc".into());
    let output = Command::new(rustc).arg(argument).output().expect("rustc should run");
    String::from_utf8(output.stdout).expect("valid UTF-8")
}

/// The contents of the code spans in a line of Markdown, between single or double backticks.
fn code_spans(mut line: &str) -> Vec<&str> {
    let mut spans = Vec::new();
    while let Some(start) = line.find('`') {
        let fence = if line[start..].starts_with("``") { "``" } else { "`" };
        let span = line[start + fence.len()..].split_once(fence);
        let (span, rest) = span.expect("the code span should be closed");
        spans.push(span.trim());
        line = rest;
    }
    spans
}
