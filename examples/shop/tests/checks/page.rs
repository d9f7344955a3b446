//! The page quotes the example, so the two must not drift apart.

use std::fs;

const SOURCES: [&str; 5] =
    ["src/main.rs", "src/lib.rs", "src/vendor.rs", "tests/outage.rs", "tests/checks/simulated.rs"];

/// The lines without their indentation.
fn unindented(code: &str) -> String {
    code.lines().map(|line| format!("\n{}", line.trim_start())).collect::<String>() + "\n"
}

#[test]
fn every_excerpt_on_the_page_is_in_the_example() {
    let sources = SOURCES.map(|path| unindented(&fs::read_to_string(path).unwrap()));
    let page = fs::read_to_string("../../docs/start/service.md").unwrap();

    let blocks = page.split("```").skip(1).step_by(2);
    let excerpts = Vec::from_iter(blocks.filter_map(|block| block.strip_prefix("rs\n")));
    assert!(excerpts.len() > 5, "found only {excerpts:?}");
    for excerpt in excerpts {
        let is_found = sources.iter().any(|source| source.contains(&unindented(excerpt)));
        assert!(is_found, "the example should contain:\n{excerpt}");
    }
}
