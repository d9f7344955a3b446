//! Checks the reference pages against the source, and names anything that they lack.

#![allow(clippy::expect_used, reason = "a test may fail")]

mod benchmarks;

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};

use mtaio::settings::ServiceSettings;
use serde_json::{Value, json};

/// The packages whose types the pages describe.
const PACKAGES: [&str; 13] = [
    "",
    "runtime",
    "runtime-tokio",
    "runtime-smol",
    "runtime-sim",
    "extras/http",
    "extras/hyper",
    "extras/jobs",
    "extras/postgres",
    "extras/redis",
    "extras/redis-rs",
    "extras/telemetry",
    "extras/web",
];

#[test]
fn every_example_is_listed() {
    let list = read(&root().join("examples/README.md"));
    let built = read(&root().join("examples/Cargo.toml"));
    for entry in fs::read_dir(root().join("examples")).unwrap() {
        let path = entry.unwrap().path();
        let name = path.file_stem().unwrap().to_string_lossy().into_owned();
        let is_example = !["Cargo", "README", "common", "data", "recipes"].contains(&name.as_str());
        assert!(!is_example || list.contains(&format!("[{name}](")), "not listed: {name}");
        let is_built =
            !is_example || path.is_dir() || built.contains(&format!("path = \"{name}.rs\""));
        assert!(is_built, "examples/Cargo.toml doesn't name {name}.rs");
    }
}

#[test]
fn every_metric_is_in_metrics_and_the_reverse() {
    let is_name = |name: &&str| {
        name.starts_with("mtaio_")
            && name.chars().all(|char| char.is_ascii_lowercase() || char == '_')
    };
    let page = page("metrics");
    let documented: BTreeSet<&str> = page.split('`').filter(is_name).collect();
    let sources = sources();
    let code = sources.iter().flat_map(|source| source.lines()).filter(|line| !is_comment(line));
    let exported: BTreeSet<&str> =
        code.flat_map(|line| line.split('"').skip(1).step_by(2)).filter(is_name).collect();
    assert!(exported.len() > 80, "found only {exported:?}");
    let missing: Vec<_> = exported.difference(&documented).collect();
    let outdated: Vec<_> = documented.difference(&exported).collect();
    assert!(
        missing.is_empty() && outdated.is_empty(),
        "docs/reference/metrics.md: missing: {missing:?}, outdated: {outdated:?}"
    );
}

#[test]
fn every_log_event_is_in_logs() {
    let page = page("logs");
    let sources = sources();
    let logs = sources.iter().filter(|source| source.contains("target: \"mtaio"));
    let texts: Vec<String> = logs.flat_map(|source| texts(source)).collect();
    let targets =
        texts.iter().filter(|text| text.starts_with("mtaio")).map(|text| format!("`{text}`"));
    // The page leaves out the remedy, which follows a colon.
    let messages = texts.iter().filter_map(|text| text.split('{').next()?.split(": ").next());
    let messages = messages.map(str::trim_end);
    let messages = messages.filter(|text| text.contains(' ')).map(str::to_owned);
    let expected: BTreeSet<String> = targets.chain(messages).collect();
    assert!(expected.len() > 40, "found only {expected:?}");
    let missing: Vec<_> = expected.iter().filter(|text| !page.contains(*text)).collect();
    assert!(missing.is_empty(), "docs/reference/logs.md: missing: {missing:#?}");
}

#[test]
fn settings_has_every_key_of_the_file_with_its_default() {
    // Only the required keys, and the one stage that is off unless it is present.
    let file = json!({
        "policies": { "a": { "hedge": {} } },
        "rate_limits": { "a": { "rate": "1/s" } },
        "window_limits": { "a": { "limit": 1, "window": "1s" } },
        "concurrency_limits": { "a": { "limit": 1 } },
        "resource_limits": { "a": { "concurrency": { "limit": 1 }, "rate": { "rate": "1/s" } } },
        "adaptive_rate_limits": { "a": {} },
        "adaptive_concurrency_limits": { "a": {} },
        "caches": { "a": { "capacity": 1 } },
        "layered_caches": { "a": {} },
        "distributed_caches": { "a": {} },
    });
    let parse = serde_json::from_value::<ServiceSettings>;
    let with_defaults = serde_json::to_value(parse(file.clone()).unwrap()).unwrap();

    let page = page("settings");
    for (name, components) in with_defaults.as_object().unwrap() {
        let keys = components["a"].as_object().expect("the file above should have every section");
        let mut expected = BTreeMap::new();
        for (key, value) in keys {
            let mut without_key = file.clone();
            without_key[name]["a"].as_object_mut().unwrap().remove(key);
            if parse(without_key).is_err() {
                expected.insert(key.clone(), "required".to_owned());
            } else if let Value::Object(table) = value {
                for (inner, value) in table {
                    expected.insert(format!("{key}.{inner}"), value.to_string());
                }
            } else {
                expected.insert(key.clone(), value.to_string());
            }
        }

        let documented = defaults(section(&page, &format!("`{name}`")));
        assert_eq!(documented, expected, "docs/reference/settings.md: `{name}`");
    }
}

#[test]
fn every_type_with_a_shutdown_can_be_added_to_a_scope() {
    let page = page("supervision");
    let table = section(&page, "Closing resources");

    let mut checked = 0;
    for source in sources() {
        let blocks = source.split("\nimpl").skip(1);
        let methods = ["\n    pub fn shutdown(", "\n    pub async fn shutdown("];
        for block in blocks.filter(|block| methods.iter().any(|method| block.contains(method))) {
            let name = implemented_type(block);
            let is_listed = table.contains(&format!("`{name}`"));
            assert!(is_listed, "docs/components/supervision.md: missing: {name}");
            checked += 1;
        }
    }
    assert!(checked >= 8, "checked only {checked}");
}

/// The crates that `mtaio` depends on can't link to its guide, so rustdoc doesn't check these.
#[test]
fn doc_comments_name_existing_sections() {
    let mut checked = 0;
    for source in sources() {
        let paths = source.split('`').filter_map(|code| code.strip_prefix("mtaio::guide::"));
        let paths = paths.filter_map(|path| path.split_once('#'));
        let links = source.lines().filter_map(|line| line.split_once("/mtaio/guide/"));
        let links = links.filter_map(|(_, link)| link.split_once("/index.html#"));

        for (name, heading) in paths.chain(links) {
            let is_heading = |line: &str| line.starts_with('#') && anchor(line) == heading;
            assert!(page(name).lines().any(is_heading), "{name}.md has no section #{heading}");
            checked += 1;
        }
    }
    assert!(checked > 20, "checked only {checked}");
}

#[test]
fn runtimes_shows_the_runtime_trait() {
    let declaration = |text: &str| -> Vec<String> {
        let lines = text.lines().skip_while(|line| !line.starts_with("pub trait Runtime:"));
        let code = lines.take_while(|line| *line != "}").filter(|line| !is_comment(line));
        // A hidden method has a default, so it ends at the next closing brace.
        let mut is_hidden = false;
        let visible = code.filter(|line| {
            let hides_line = is_hidden || line.trim() == "#[doc(hidden)]";
            is_hidden = hides_line && *line != "    }";
            !hides_line
        });
        visible.flat_map(str::split_whitespace).map(str::to_owned).collect()
    };
    let expected = declaration(&read(&root().join("runtime/src/runtime.rs")));
    assert!(!expected.is_empty(), "runtime/src/runtime.rs should declare the trait");
    assert_eq!(declaration(&page("runtimes")), expected, "docs/start/runtimes.md");
}

#[test]
fn every_feature_is_in_features() {
    let page = page("features");
    for package in PACKAGES {
        let manifest = read(&root().join(package).join("Cargo.toml"));
        let (_, features) = manifest.split_once("\n[features]\n").unwrap_or_default();
        let lines = features.lines().take_while(|line| !line.starts_with('['));
        let names = lines.filter_map(|line| line.split_once(" = ")).map(|(name, _)| name);
        for name in names.filter(|name| !name.starts_with('#')) {
            assert!(
                page.contains(&format!("| `{name}` |")),
                "docs/reference/features.md: missing: {name}"
            );
        }
    }
}

#[test]
fn every_link_resolves_in_a_checkout() {
    let mut checked = 0;
    for page in markdown_files() {
        let text = read(&page);
        for link in inline_links(&text).chain(defined_links(&text)) {
            let (path, heading) = link.split_once('#').unwrap_or((link, ""));
            let folder = page.parent().unwrap();
            let target = if path.is_empty() { page.clone() } else { folder.join(path) };
            let is_found = if heading.is_empty() {
                target.exists()
            } else {
                read(&target).lines().any(|line| line.starts_with('#') && anchor(line) == heading)
            };
            assert!(is_found, "{}: {link}", page.display());
            checked += 1;
        }
    }
    assert!(checked > 50, "found only {checked} links");
}

/// rustdoc renders the guide too, and there a relative path leads nowhere. `src/guide.rs` explains what works in both.
#[test]
fn the_guide_links_to_other_pages_by_title() {
    for page in guide_pages() {
        let text = read(&page);
        let paths: Vec<_> = inline_links(&text).filter(|link| !link.starts_with('#')).collect();
        assert!(paths.is_empty(), "{}: expected `[text][Title]`, found {paths:?}", page.display());
    }
}

/// Until the first release, a version alone would not resolve. `.ci/release prepare` then replaces all paths.
#[test]
fn every_install_line_resolves() {
    let is_released = read(&root().join("CHANGELOG.md")).contains("\n## [0.1.0]");
    let mut checked = 0;
    for page in markdown_files() {
        for line in read(&page).lines() {
            let is_command = line.starts_with("cargo add ") && line.contains("mtaio");
            let name = line.split_once(" = ").map(|(name, _)| name);
            let name = name.filter(|name| name.starts_with("mtaio") && !name.contains(' '));
            if !is_command && name.is_none() {
                continue;
            }
            let folder = line.split(['"', ' ']).find_map(|word| word.strip_prefix("../mtaio"));
            assert_eq!(folder.is_none(), is_released, "{}: {line}", page.display());
            if let Some(folder) = folder {
                let manifest =
                    read(&root().join(folder.trim_start_matches('/')).join("Cargo.toml"));
                let is_that_crate = |name| manifest.contains(&format!("\nname = \"{name}\"\n"));
                assert!(name.is_none_or(is_that_crate), "{}: {line}", page.display());
            }
            checked += 1;
        }
    }
    assert!(checked > 10, "found only {checked} lines");
}

/// An item that has been replaced is removed, and the changelog says what to write instead.
#[test]
fn nothing_is_deprecated() {
    let mut deprecated = Vec::new();
    for source in sources() {
        let mut lines = source.lines().map(str::trim);
        while lines
            .any(|line| line.starts_with("#[deprecated") || line.starts_with("#![deprecated"))
        {
            let item = lines.find(|line| line.starts_with("pub "));
            deprecated.push(item.unwrap_or("a private item").to_owned());
        }
    }

    assert!(deprecated.is_empty(), "remove these items instead: {deprecated:#?}");
}

/// A type counts as built by users if its folder gives it one of the usual constructors.
#[test]
fn types_that_users_build_have_an_example() {
    const BUILT_OTHERWISE: [&str; 10] = [
        "Backoff",
        "Deadline",
        "Endpoints",
        "Hedge",
        "LimitLayer",
        "PriorityQueue",
        "Queue",
        "Rule",
        "Sim",
        "Web",
    ];
    // A builder is shown in the example of what it builds.
    const EXEMPT_SUFFIXES: [&str; 4] = ["Builder", "Error", "Failure", "Unsupported"];
    const HIDDEN_BY_THEIR_EXPORT: [&str; 5] =
        ["Delivery", "Facts", "KeyedState", "LogLimit", "SignalWaits"];
    const BUILT_BY_JOB_STORES: [&str; 11] = [
        "Condition",
        "DeadJob",
        "Ended",
        "JobRecord",
        "NewJob",
        "Pushed",
        "Start",
        "Started",
        "StoredStep",
        "Taken",
        "Update",
    ];
    let is_exempt = |name: &str| {
        EXEMPT_SUFFIXES.iter().any(|suffix| name.ends_with(suffix))
            || HIDDEN_BY_THEIR_EXPORT.contains(&name)
            || BUILT_BY_JOB_STORES.contains(&name)
    };

    let mut checked = BTreeSet::new();
    let mut missing = Vec::new();
    let mut folders = PACKAGES.map(|package| root().join(package).join("src")).to_vec();
    while let Some(folder) = folders.pop() {
        folders.extend(entries(&folder).filter(|path| path.is_dir()));
        let files = entries(&folder).filter(|path| path.extension() == Some("rs".as_ref()));
        let source = files.map(|file| read(&file)).collect::<Vec<_>>().join("\n");

        let built: BTreeSet<_> = built_types(&source).collect();
        let types =
            ["pub struct ", "pub enum ", "pub type "].map(|start| documented(&source, start));
        for (name, docs) in types.concat() {
            if (built.contains(name) && !is_exempt(name)) || BUILT_OTHERWISE.contains(&name) {
                checked.insert(name.to_owned());
                if !docs.contains("/// # Examples") || !docs.contains("/// ```") {
                    missing.push(format!("{}: {name}", folder.display()));
                }
            }
        }
    }

    let has_listed = BUILT_OTHERWISE.iter().all(|name| checked.contains(*name));
    assert!(has_listed && checked.len() > 100, "checked only {checked:?}");
    assert!(missing.is_empty(), "expected an `# Examples` section on: {missing:#?}");
}

#[test]
fn the_index_lists_every_page() {
    let index = read(&root().join("docs/README.md"));
    let listed: Vec<_> = defined_links(&index).map(|link| root().join("docs").join(link)).collect();
    for page in guide_pages() {
        assert!(listed.contains(&page), "docs/README.md has no link to {}", page.display());
    }
}

/// Most people read the pages on the web, where hidden lines are shown, and copied with the code.
#[test]
fn no_example_has_hidden_lines() {
    for page in guide_pages() {
        let text = read(&page);
        let blocks = text.split("\n```").skip(1).step_by(2);
        for block in blocks.filter(|block| block.starts_with("rust")) {
            let hidden = block.lines().find(|line| *line == "#" || line.starts_with("# "));
            assert_eq!(hidden, None, "{}", page.display());
        }
    }
}

/// Under a target runner, merged doctests share a process, which has one subscriber and one recorder.
#[test]
fn an_example_that_installs_a_global_runs_in_its_own_process() {
    let sources = [root().join("extras/telemetry/src/facade.rs")];
    for file in markdown_files().into_iter().chain(sources) {
        let text = read(&file);
        for block in text.split("```").skip(1).step_by(2) {
            let (fence, code) = block.split_once('\n').unwrap_or_default();
            let installs =
                ["::init()", ".init()", "set_global_"].iter().any(|call| code.contains(call));
            let is_apart = ["no_run", "standalone_crate", "test_harness"]
                .iter()
                .any(|tag| fence.contains(tag));
            assert!(
                is_apart || !installs,
                "{}: expected `standalone_crate` on {code}",
                file.display()
            );
        }
    }
}

fn entries(folder: &Path) -> impl Iterator<Item = PathBuf> + use<> {
    let entries = fs::read_dir(folder).expect("the folder should exist");
    entries.map(|entry| entry.expect("the folder should be readable").path())
}

fn pages_in(folder: PathBuf) -> impl Iterator<Item = PathBuf> {
    entries(&folder).filter(|file| file.extension().is_some_and(|extension| extension == "md"))
}

fn guide_pages() -> impl Iterator<Item = PathBuf> {
    entries(&root().join("docs")).filter(|path| path.is_dir()).flat_map(pages_in)
}

fn markdown_files() -> Vec<PathBuf> {
    let readmes = PACKAGES.map(|package| root().join(package).join("README.md"));
    let folders = ["docs", "runtime-sim/docs", "examples", ""].map(|folder| root().join(folder));
    folders.into_iter().flat_map(pages_in).chain(guide_pages()).chain(readmes).collect()
}

/// The targets of definitions of the form `[label]: page.md`.
fn defined_links(text: &str) -> impl Iterator<Item = &str> {
    let definitions = text.lines().filter_map(|line| line.strip_prefix('[')?.split_once("]: "));
    let links = definitions.map(|(_, link)| link);
    links.filter(|link| link.contains(".md") && !link.starts_with("https://"))
}

/// The targets of links of the form `[text](target)`, except those to other sites.
fn inline_links(text: &str) -> impl Iterator<Item = &str> {
    let links = text.split("](").skip(1).filter_map(|rest| rest.split(')').next());
    links.filter(|link| !link.starts_with("https://"))
}

/// The anchor that links to a heading.
fn anchor(heading: &str) -> String {
    let words = heading.trim_start_matches('#').trim().to_lowercase();
    let kept = words.chars().filter(|char| char.is_alphanumeric() || " -_".contains(*char));
    kept.map(|char| if char == ' ' { '-' } else { char }).collect()
}

/// The string literals in `source`, except in comments, attributes and panics.
fn texts(source: &str) -> Vec<String> {
    let is_code = |line: &&str| !is_comment(line) && !line.trim_start().starts_with('#');
    let code: Vec<&str> =
        source.lines().filter(is_code).filter(|line| !line.contains("panic!(")).collect();
    code.join("\n").split('"').skip(1).step_by(2).map(str::to_owned).collect()
}

/// The part of a page below the heading `title`.
fn section<'a>(page: &'a str, title: &str) -> &'a str {
    let (_, rest) = page.split_once(&format!("\n### {title}\n")).unwrap_or_default();
    rest.split("\n##").next().unwrap_or_default()
}

/// The keys in the table of a section, with their defaults.
fn defaults(section: &str) -> BTreeMap<String, String> {
    let rows = section.lines().filter(|line| line.starts_with("| `"));
    rows.filter_map(|row| {
        let mut cells = row.split('|').skip(1).map(|cell| cell.trim().replace('`', ""));
        cells.next().zip(cells.next())
    })
    .collect()
}

/// The first name outside angle brackets, in the text that follows `impl`.
fn implemented_type(block: &str) -> String {
    let mut depth = 0;
    let name = block.chars().skip_while(|char| {
        depth += i32::from(*char == '<') - i32::from(*char == '>');
        depth > 0 || !char.is_alphabetic()
    });
    name.take_while(char::is_ascii_alphanumeric).collect()
}

/// The types that `source` gives a documented constructor.
fn built_types(source: &str) -> impl Iterator<Item = String> {
    const CONSTRUCTORS: [&str; 4] = ["new", "builder", "connect", "open"];

    let blocks = source.split("\nimpl").skip(1).filter_map(|rest| rest.split("\n}").next());
    let has_constructor = |block: &&str| {
        let starts = ["pub fn ", "pub const fn ", "pub async fn "];
        let mut functions = starts.iter().flat_map(|start| documented(block, start));
        functions.any(|(name, _)| CONSTRUCTORS.contains(&name))
    };
    blocks.filter(has_constructor).map(implemented_type)
}

/// The name and the doc comment of each item that begins with `start`, unless it is hidden.
fn documented<'a>(source: &'a str, start: &str) -> Vec<(&'a str, &'a str)> {
    let items = source.match_indices(start).filter_map(|(at, _)| {
        let docs = source[..at].rsplit("\n\n").next()?;
        let name = source[at + start.len()..].split(['<', '(', ' ', ';']).next()?;
        let begins_line = docs.trim_end_matches(' ').ends_with('\n');
        (begins_line && !docs.contains("#[doc(hidden)]")).then_some((name, docs))
    });
    items.collect()
}

fn is_comment(line: &str) -> bool {
    line.trim_start().starts_with("//")
}

fn root() -> PathBuf {
    PathBuf::from(env!("CARGO_MANIFEST_DIR"))
}

fn page(name: &str) -> String {
    let page = guide_pages().find(|page| page.ends_with(format!("{name}.md")));
    read(&page.unwrap_or_else(|| panic!("the guide has no page {name}.md")))
}

fn sources() -> Vec<String> {
    let mut found = Vec::new();
    for package in PACKAGES {
        collect(&root().join(package).join("src"), &mut found);
    }
    found
}

fn collect(folder: &Path, found: &mut Vec<String>) {
    for entry in fs::read_dir(folder).expect("the folder should be readable") {
        let path = entry.expect("the folder should be readable").path();
        if path.is_dir() {
            collect(&path, found);
        } else if path.extension().is_some_and(|extension| extension == "rs") {
            found.push(read(&path));
        }
    }
}

fn read(file: &Path) -> String {
    fs::read_to_string(file).unwrap_or_else(|error| panic!("{}: {error}", file.display()))
}
