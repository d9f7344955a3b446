//! Checks the reference pages against the source, and names anything that they lack.

#![allow(clippy::expect_used, reason = "a test may fail")]

use std::collections::BTreeSet;
use std::fmt::Debug;
use std::fs;
use std::path::{Path, PathBuf};

use mtaio::cache::{DistributedSettings, LayeredSettings};
use mtaio::limit::{AdaptiveConcurrencySettings, AdaptiveRateSettings};
use mtaio::policy::{BreakerConfig, PolicySettings};
use mtaio::settings::CacheSettings;

/// The packages whose types the pages describe.
const PACKAGES: [&str; 14] = [
    "",
    "core",
    "runtime",
    "runtime-tokio",
    "runtime-smol",
    "runtime-sim",
    "runtime-web",
    "store-postgres",
    "store-redis",
    "store-redis-rs",
    "http",
    "hyper",
    "jobs",
    "telemetry",
];

/// Types with settings whose names don't end in `Builder` or `Layer`.
const SETTINGS: [&str; 18] = [
    "Adaptation",
    "AdaptiveRateLimiter",
    "Backoff",
    "Batched",
    "BreakerConfig",
    "ConcurrencyLimiter",
    "Drain",
    "Explore",
    "Faults",
    "HistogramOptions",
    "Link",
    "List",
    "NodeFaults",
    "Push",
    "RedisJobs",
    "RedisRsNode",
    "RetryStream",
    "Rule",
];

#[test]
fn every_example_is_listed() {
    let list = read(&root().join("examples/README.md"));
    let built = read(&root().join("examples/Cargo.toml"));
    for entry in fs::read_dir(root().join("examples")).expect("the folder is there") {
        let path = entry.expect("it can be read").path();
        let name = path.file_stem().expect("it has a name").to_string_lossy().into_owned();
        let is_example = !["Cargo", "README", "common", "data"].contains(&name.as_str());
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
fn every_error_is_in_errors() {
    let page = page("errors");
    let sources = sources();
    let errors: BTreeSet<String> = sources.iter().flat_map(|source| errors(source)).collect();
    assert!(errors.len() > 40, "found only {errors:?}");
    let missing: Vec<_> =
        errors.iter().filter(|error| !page.contains(&format!("`{error}`"))).collect();
    assert!(missing.is_empty(), "docs/reference/errors.md: missing: {missing:?}");
}

#[test]
fn every_error_variant_is_in_errors() {
    let page = page("errors");
    let (mut checked, mut missing) = (0, Vec::new());
    for source in sources() {
        for error in errors(&source) {
            for variant in variants(&source, &error) {
                checked += 1;
                if !page.contains(&format!("{variant}`")) {
                    missing.push(format!("{error}::{variant}"));
                }
            }
        }
    }
    assert!(checked > 100, "checked only {checked}");
    assert!(missing.is_empty(), "docs/reference/errors.md: missing: {missing:?}");
}

#[test]
fn every_log_event_is_in_monitoring() {
    let page = page("monitoring");
    let sources = sources();
    let logs = sources.iter().filter(|source| source.contains("target: \"mtaio"));
    let texts: Vec<String> = logs.flat_map(|source| texts(source)).collect();
    let targets =
        texts.iter().filter(|text| text.starts_with("mtaio")).map(|text| format!("`{text}`"));
    let messages = texts.iter().filter_map(|text| text.split('{').next()).map(str::trim_end);
    let messages = messages.filter(|text| text.contains(' ')).map(str::to_owned);
    let expected: BTreeSet<String> = targets.chain(messages).collect();
    assert!(expected.len() > 40, "found only {expected:?}");
    let missing: Vec<_> = expected.iter().filter(|text| !page.contains(*text)).collect();
    assert!(missing.is_empty(), "docs/components/monitoring.md: missing: {missing:#?}");
}

#[test]
fn every_setting_is_in_settings() {
    let page = page("settings");
    let sources = sources();
    let settings: BTreeSet<(String, String)> =
        sources.iter().flat_map(|source| settings(source)).collect();
    assert!(settings.len() > 100, "found only {settings:?}");
    let missing: Vec<String> = settings
        .iter()
        .filter(|(of, name)| !section(&page, of).contains(&format!("`{name}`")))
        .map(|(of, name)| format!("{of}::{name}"))
        .collect();
    assert!(missing.is_empty(), "docs/reference/settings.md: missing: {missing:#?}");
}

#[test]
fn the_defaults_in_settings_are_those_of_the_code() {
    let parts: [(&str, &dyn Debug); 7] = [
        ("PolicySettings", &PolicySettings::default()),
        ("BreakerConfig", &BreakerConfig::default()),
        ("Adaptation", &AdaptiveConcurrencySettings::default()),
        ("AdaptiveRateLimiter", &AdaptiveRateSettings::default()),
        ("TtlCacheBuilder", &CacheSettings { ttl_jitter: 0.0, ..CacheSettings::default() }),
        ("LayeredCacheBuilder", &LayeredSettings::default()),
        ("DistributedCacheBuilder", &DistributedSettings::default()),
    ];
    let (page, mut checked, mut wrong) = (page("settings"), 0, Vec::new());
    for (part, settings) in parts {
        let settings = format!("{settings:?}");
        for (name, documented) in defaults(section(&page, part)) {
            let default = field(&settings, name).map(as_written);
            if let Some(default) = default.filter(|_| documented != "-") {
                if !documented.eq_ignore_ascii_case(&default) {
                    wrong.push(format!("{part}, `{name}`: {documented}, not {default}"));
                }
                checked += 1;
            }
        }
    }
    assert!(wrong.is_empty(), "docs/reference/settings.md: {wrong:#?}");
    assert!(checked > 30, "checked only {checked}");
}

#[test]
fn the_readme_has_the_ratios_of_benchmarks() {
    let column = |table: &str, at: usize| -> Vec<String> {
        let rows = table.lines().filter(|line| line.starts_with("| "));
        let cells = rows.filter_map(|row| row.trim_end_matches(" |").split(" | ").nth(at));
        cells.map(str::to_owned).collect()
    };
    let cpu_ratios = |text: &str, heading: &str| -> Vec<String> {
        let table = text.split("\n\n").find(|block| block.contains(heading)).expect("a table");
        let header = table.lines().next().expect("a header");
        let at = header.split(" | ").position(|cell| cell.starts_with(heading)).expect("a column");
        column(table, at).split_off(2)
    };
    let measured = cpu_ratios(&page("benchmarks"), "CPU ratio");
    let ratios = cpu_ratios(&read(&root().join("README.md")), "CPU ratio");
    assert!(ratios.len() > 3, "found only {ratios:?}");
    for ratio in ratios.iter().flat_map(|ratio| ratio.split(" to ")) {
        assert!(measured.iter().any(|one| one == ratio), "README.md: {ratio} is not a CPU ratio");
    }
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
            let folder = page.parent().expect("it is in a folder");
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

/// Old names only exist so that existing programs compile. New users shouldn't find them.
#[test]
fn deprecated_items_are_hidden() {
    let (mut checked, mut visible) = (0, Vec::new());
    for source in sources() {
        let lines: Vec<&str> = source.lines().map(str::trim).collect();
        for at in (0..lines.len()).filter(|at| lines[*at].starts_with("#[deprecated")) {
            let before = lines[..at].iter().rev().take_while(|line| line.starts_with("#["));
            let length = lines[at..].iter().position(|line| line.starts_with("pub "));
            let item = at + length.expect("a public item follows");
            if !before.chain(&lines[at..item]).any(|line| *line == "#[doc(hidden)]") {
                visible.push(lines[item].to_owned());
            }
            checked += 1;
        }
    }
    assert!(checked > 20, "checked only {checked}");
    assert!(visible.is_empty(), "expected `#[doc(hidden)]` on: {visible:#?}");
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

/// The string literals in `source`, except in comments and attributes.
fn texts(source: &str) -> Vec<String> {
    let is_code = |line: &&str| !is_comment(line) && !line.trim_start().starts_with('#');
    let code: Vec<&str> = source.lines().filter(is_code).collect();
    code.join("\n").split('"').skip(1).step_by(2).map(str::to_owned).collect()
}

/// The public types of `source` that implement `Error`.
fn errors(source: &str) -> Vec<String> {
    let mut found = Vec::new();
    let mut is_error = false;
    for line in source.lines() {
        let by_hand = line.starts_with("impl") && line.contains(" Error for ");
        if by_hand {
            let (_, name) = line.split_once(" Error for ").expect("it has been found");
            let name = first_word(name);
            let is_private = ["enum", "struct"].iter().any(|kind| {
                let mut lines = source.lines().map(|line| line.trim_start_matches("pub(crate) "));
                lines.any(|line| line.starts_with(&format!("{kind} {name} ")))
            });
            found.extend((!is_private).then_some(name));
        }
        if line.starts_with("#[derive(") {
            is_error = words(line).any(|word| word == "Error");
        }
        let item = ["pub enum ", "pub struct "].iter().find_map(|kind| line.strip_prefix(kind));
        if let Some(name) = item.filter(|_| is_error) {
            found.push(first_word(name));
        }
        is_error &= line.starts_with('#') || line.starts_with(' ') || line.starts_with(')');
    }
    found
}

/// The variants of the public enum `name`, or none if it is a struct.
fn variants(source: &str, name: &str) -> Vec<String> {
    let is_header =
        |line: &str| line.strip_prefix("pub enum ").is_some_and(|rest| first_word(rest) == name);
    let body = source.lines().skip_while(|line| !is_header(line)).take_while(|line| *line != "}");
    let members = body.filter_map(|line| line.strip_prefix("    "));
    members.filter(|line| line.starts_with(char::is_uppercase)).map(first_word).collect()
}

/// The settings of `source`, with their types: public methods that take a builder by value.
fn settings(source: &str) -> Vec<(String, String)> {
    let lines: Vec<&str> = source.lines().collect();
    let mut found = Vec::new();
    let mut of = None;
    for (number, line) in lines.iter().enumerate() {
        if line.starts_with("impl") {
            let of_impl = words(without_parameters(line)).nth(1);
            of = of_impl.filter(|of| has_settings(of) && !line.contains(" for "));
        }
        let method = line.strip_prefix("    pub ").and_then(|line| line.split_once("fn "));
        let (Some(of), Some((_, method))) = (of, method) else { continue };
        let name = first_word(method);
        let on_this_line = method.split_once('(').map_or("", |(_, arguments)| arguments);
        let receiver = if on_this_line.is_empty() {
            lines.get(number + 1).copied().unwrap_or_default().trim_start()
        } else {
            on_this_line
        };
        let is_by_value = receiver.starts_with("self") || receiver.starts_with("mut self");
        let mut attributes =
            lines[..number].iter().rev().take_while(|line| line.starts_with("    #["));
        let is_deprecated = attributes.any(|line| line.contains("deprecated("));
        let is_end = name == "on" || ["build", "into_"].iter().any(|end| name.starts_with(end));
        if is_by_value && !is_deprecated && !is_end {
            found.push((of.to_owned(), name));
        }
    }
    found
}

/// `impl<T: Bound> Type` without its parameters: ` Type`, with a word before it.
fn without_parameters(line: &str) -> &str {
    let mut depth = 0;
    let end = line.find(|char| {
        depth += i32::from(char == '<') - i32::from(char == '>');
        depth == 0 && char == ' '
    });
    end.map_or(line, |end| &line[end..])
}

fn has_settings(name: &str) -> bool {
    let is_configurable = |suffix: &&str| name != *suffix && name.ends_with(suffix);
    ["Builder", "Layer"].iter().any(is_configurable) || SETTINGS.contains(&name)
}

/// The part of a page below the heading `title`.
fn section<'a>(page: &'a str, title: &str) -> &'a str {
    let (_, rest) = page.split_once(&format!("\n### {title}\n")).unwrap_or_default();
    rest.split("\n##").next().unwrap_or_default()
}

/// The settings in the tables of a section, with their defaults. A row may have several.
fn defaults(section: &str) -> Vec<(&str, &str)> {
    let rows = section.lines().map(|row| row.split(" | ").collect::<Vec<_>>());
    let mut found = Vec::new();
    for row in rows.filter(|row| row.len() > 3) {
        let of_part: Vec<&str> = row[1].split('`').skip(1).step_by(2).collect();
        let defaults: Vec<&str> = row[2].split(", ").collect();
        if of_part.len() > 1 && of_part.len() == defaults.len() {
            found.extend(of_part.into_iter().zip(defaults));
        } else if of_part.len() < 2 {
            let default = defaults[0].split([';', ':']).next().unwrap_or_default();
            let names = row[0].split('`').skip(1).step_by(2);
            found.extend(names.map(|name| (name, default.trim_matches('`'))));
        }
    }
    found
}

/// The value of the `name` field in the settings' `Debug` output, unless it is `None` or nested settings.
fn field<'a>(settings: &'a str, name: &str) -> Option<&'a str> {
    let (_, value) = settings.split_once(&format!(" {name}: "))?;
    let value = value.strip_prefix("Some(").unwrap_or(value);
    value
        .split([',', ' ', ')'])
        .next()
        .filter(|value| *value != "None" && !value.ends_with("Settings"))
}

/// A value as the page has it: `10,000`, `100 ms`, `on`.
fn as_written(value: &str) -> String {
    if let Some(rate) = value.strip_prefix("Rate(") {
        return rate.replace("/s", " per second");
    }
    let unit = value.find(|char: char| char.is_ascii_lowercase());
    match value {
        "true" => "on".to_owned(),
        "false" => "off".to_owned(),
        "1048576" => "1 MiB".to_owned(),
        _ if value.parse::<u32>().is_ok_and(|number| number >= 1_000) => {
            let (thousands, rest) = value.split_at(value.len() - 3);
            format!("{thousands},{rest}")
        }
        _ => match unit {
            Some(at) if value.starts_with(|char: char| char.is_ascii_digit()) => {
                format!("{} {}", &value[..at], &value[at..])
            }
            _ => value.trim_matches('"').trim_end_matches(".0").to_owned(),
        },
    }
}

fn words(text: &str) -> impl Iterator<Item = &str> {
    text.split(|char: char| !char.is_alphanumeric() && char != '_')
}

fn first_word(text: &str) -> String {
    words(text).next().unwrap_or_default().to_owned()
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
    for entry in fs::read_dir(folder).expect("the folder is there") {
        let path = entry.expect("it can be read").path();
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
