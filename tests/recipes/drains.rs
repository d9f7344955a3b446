//! Fails if `docker stop` can kill a program of the guide or a README while it is still draining.

use std::path::Path;
use std::time::Duration;

use crate::pages::{Page, ROOT};

/// Docker's grace period is 10 s, and the process needs a moment to release its work and exit.
const MAX_DRAIN: Duration = Duration::from_secs(9);

/// This program waits for replies of several minutes, so it must say how to get that much time.
const LONG_DRAIN: &str = "examples/recipes/streaming_drain.rs";

/// The methods whose last argument limits a drain.
const METHODS: [&str; 5] =
    [".drain(", ".drain_within(", ".run_until(", ".serve_until(", ".shutdown("];

#[test]
fn every_drain_ends_before_docker_kills_the_process() {
    let mut checked = 0;
    let mut problems = Vec::new();
    for path in pages() {
        let page = Page::read(&path).unwrap();
        for program in page.programs {
            if program.link == LONG_DRAIN && page.text.contains("terminationGracePeriodSeconds") {
                continue;
            }
            for limit in drain_limits(&program.code) {
                checked += 1;
                if limit > MAX_DRAIN {
                    problems.push(format!("{}: drains for {limit:?}", program.link));
                }
            }
        }
    }

    assert!(checked > 20, "checked only {checked}");
    assert!(problems.is_empty(), "expected at most {MAX_DRAIN:?}:\n{}\n", problems.join("\n"));
}

#[test]
fn a_limit_is_found_in_an_argument_a_constant_or_a_variable() {
    let code = "
        const LIMIT: Duration = Duration::from_secs(2);
        let end = rt.now() + Duration::from_secs(3);
        run.drain_within(Duration::from_millis(1_000));
        tasks.run_until(shutdown_signal()?, LIMIT);
        tasks.shutdown(end - rt.now());
        pipeline.shutdown();
        jobs.drain(app.clone());
    ";
    assert_eq!(drain_limits(code), [1, 2, 3].map(Duration::from_secs));
}

/// The pages and recipes of the guide, and the READMEs of the repository and its crates.
fn pages() -> Vec<String> {
    let names = |folder: &str| {
        let entries = Path::new(ROOT).join(folder).read_dir().into_iter().flatten();
        Vec::from_iter(entries.map(|entry| entry.unwrap().file_name().into_string().unwrap()))
    };

    let mut paths = vec!["README.md".to_owned()];
    paths.extend(names(".").iter().map(|folder| format!("{folder}/README.md")));
    paths.extend(names("extras").iter().map(|folder| format!("extras/{folder}/README.md")));
    for folder in names("docs").iter().map(|folder| format!("docs/{folder}")) {
        paths.extend(names(&folder).iter().map(|name| format!("{folder}/{name}")));
    }
    paths.retain(|path| path.ends_with(".md") && Path::new(ROOT).join(path).is_file());
    paths.extend(names("examples/recipes").iter().map(|name| format!("examples/recipes/{name}")));
    paths
}

fn drain_limits(code: &str) -> Vec<Duration> {
    let calls = METHODS.iter().flat_map(|method| code.split(method).skip(1));
    let limit = |argument| literal(argument).or_else(|| literal(definition(code, argument)?));
    calls.map(last_argument).filter_map(limit).collect()
}

/// `call` is the code that follows a method's opening parenthesis.
fn last_argument(call: &str) -> &str {
    let mut depth = 0;
    let mut start = 0;
    for (at, letter) in call.char_indices() {
        match letter {
            '(' => depth += 1,
            ')' if depth == 0 => return call[start..at].trim(),
            ')' => depth -= 1,
            ',' if depth == 0 && !call[at + 1..].trim_start().starts_with(')') => start = at + 1,
            _ => {}
        }
    }
    panic!("expected a closing parenthesis: {call}")
}

/// The line that defines the constant or variable with which `expression` starts.
fn definition<'a>(code: &'a str, expression: &str) -> Option<&'a str> {
    let name = expression.split([' ', '.', ',']).next()?;
    let starts = [format!("const {name}:"), format!("let {name} =")];
    code.lines().find(|line| starts.iter().any(|start| line.trim_start().starts_with(start)))
}

/// The value of the first `Duration::from_*` in `code`.
fn literal(code: &str) -> Option<Duration> {
    let (unit, rest) = code.split_once("Duration::from_")?.1.split_once('(')?;
    let number = rest.split_once(')')?.0.replace('_', "");
    match (unit, number.parse()) {
        ("mins", Ok(minutes)) => Some(Duration::from_mins(minutes)),
        ("secs", Ok(seconds)) => Some(Duration::from_secs(seconds)),
        ("millis", Ok(millis)) => Some(Duration::from_millis(millis)),
        _ => panic!("expected a number of minutes, seconds or milliseconds: {code}"),
    }
}
