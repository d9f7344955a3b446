//! Checks the rules of ARCHITECTURE.md for the source tree: the order of imports, the length of files,
//! the list of thread-locals, and exports by name. Also checks the map in tests/README.md, and that
//! unit tests run.

#![allow(clippy::expect_used, reason = "a test may fail")]

mod checker;
mod circles;

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

use mtaio_test::source;

use source::{Token, exports, globs, paths, tokens};

/// The modules of a crate. Each may import only from lines above its own.
type Order = &'static [&'static [&'static str]];

const CORE: Order = &[
    &["causes", "macros"],
    &["retryable"],
    &["error"],
    &["callback", "config", "contain", "large", "liveness"],
    &["log", "sync", "format"],
    &["cancellation", "http", "time"],
    &["scope"],
    &["queue"],
    &["event", "observable", "stream", "limit", "keyed"],
    &["executor", "batch"],
    &["policy", "supervisor"],
    &["cache"],
    &["pipeline", "settings"],
    &["monitor"],
    &["lease"],
    &["guide", "__private"],
];

/// The modules inside `src/policy`.
const POLICY: Order = &[
    &["attempt", "error", "handle", "order", "progress"],
    &["listener", "cost", "fallback"],
    &["holds"],
    &["context"],
    &["retry"],
    &["breaker", "hedge", "limits"],
    &["settings"],
    &["stages"],
    &["machine", "draft"],
    &["policy"],
    &["builder", "stream", "in_use", "watch"],
    &["endpoints", "tower"],
];

const JOBS: Order = &[
    &["handler_result", "sync", "validate"],
    &["store"],
    &["error", "log"],
    &["format"],
    &["queue"],
    &["attempt", "conformance"],
    &["run", "__private"],
    &["schedule", "select"],
    &["admin"],
    &["kinds"],
    &["testing"],
];

const REDIS: Order = &[
    &["log", "protocol", "transport"],
    &["eviction"],
    &["client"],
    &["jobs", "lease", "limit", "stream"],
    &["__private"],
];

const MAX_LINES: usize = 500;

/// The folders whose thread-locals are listed and counted.
const WITH_THREAD_LOCALS: [&str; 2] = ["src", "runtime/src"];
/// The limit for those folders together. Lower it when one is removed.
const MAX_THREAD_LOCALS: usize = 24;

#[test]
fn imports_go_one_way() {
    check_imports("src", CORE);
}

#[test]
fn imports_go_one_way_in_policy() {
    check_files("src/policy", "mod.rs", policy_violations);
}

#[test]
fn imports_go_one_way_in_jobs() {
    check_imports("extras/jobs/src", JOBS);
}

#[test]
fn imports_go_one_way_in_redis() {
    check_imports("extras/redis/src", REDIS);
}

fn check_imports(folder: &str, order: Order) {
    check_files(folder, "lib.rs", |within, source, names| violations(order, within, source, names));
}

/// Fails if `check` reports a file in `folder`. It gets the exports of the file `top`.
fn check_files(
    folder: &str,
    top: &str,
    check: impl Fn(&Path, &str, &BTreeMap<String, String>) -> Vec<String>,
) {
    let root = workspace().join(folder);
    let names = exports(&tokens(&read(&root.join(top))));
    let wrong: Vec<String> = rust_files(&root)
        .iter()
        .flat_map(|file| {
            let within = file.strip_prefix(&root).expect("`strip_prefix` should succeed");
            check(within, &read(file), &names)
        })
        .collect();
    assert!(wrong.is_empty(), "\n{}", wrong.join("\n"));
}

/// The tables of ARCHITECTURE.md that follow a call from file to file.
#[test]
fn calls_can_be_followed_in_one_direction() {
    let architecture = read(&workspace().join("ARCHITECTURE.md"));
    let (_, section) = architecture.split_once("\n## Following a call\n").unwrap();
    let section = section.split("\n## ").next().unwrap_or_default();
    let tables: Vec<&str> = section.split("\n| file of `src/").skip(1).collect();
    assert!(!tables.is_empty(), "found no table");
    for table in tables {
        let (part, rows) = table.split_once('`').unwrap();
        let rows = rows.lines().skip(2).take_while(|line| line.starts_with("| `"));
        let files: Vec<&str> = rows.filter_map(|row| row.split('`').nth(1)).collect();
        assert!(!files.is_empty(), "{part}: found no file");
        for (place, file) in files.iter().enumerate() {
            let source = read(&workspace().join("src").join(part).join(file));
            for above in &files[..place] {
                let module = above.trim_end_matches(".rs").replace('/', "::");
                let sibling = module.rsplit("::").next().unwrap_or_default();
                let is_sibling = Path::new(above).parent() == Path::new(file).parent();
                let paths = [
                    format!("use super::{}", if is_sibling { sibling } else { &module }),
                    format!("use crate::{}::{module}", part.replace('/', "::")),
                ];
                let is_import = |line: &str| {
                    let mut rests = paths.iter().filter_map(|path| line.strip_prefix(path));
                    rests.any(|rest| rest.starts_with([':', ';']))
                };
                assert!(!source.lines().any(is_import), "{part}/{file} imports from {above}");
            }
        }
    }
}

#[test]
fn dependencies_are_explained() {
    let root = workspace();
    let page = read(&root.join("docs/internals/design.md"));
    let packages = [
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
    for package in packages {
        let manifest = read(&root.join(package).join("Cargo.toml"));
        let (_, rest) = manifest.split_once("\n[dependencies]\n").unwrap();
        let lines = rest.lines().take_while(|line| !line.starts_with('['));
        let names = lines.filter_map(|line| line.split(['.', ' ', '=']).next());
        let is_foreign =
            |name: &&str| !name.is_empty() && !name.starts_with("mtaio") && *name != "#";
        for name in names.filter(is_foreign) {
            let explained = page.contains(&format!("`{name}`"));
            assert!(explained, "docs/internals/design.md: missing: `{name}` of {package}");
        }
    }
}

#[test]
fn thread_locals_are_listed() {
    let page = read(&workspace().join("docs/internals/design.md"));
    for folder in WITH_THREAD_LOCALS {
        let (_, table) = page.split_once(&format!("| file of `{folder}`")).unwrap();
        let mut listed = Vec::new();
        for row in table.lines().skip(2).take_while(|line| line.starts_with('|')) {
            let cells: Vec<&str> = row.split('|').collect();
            let file = PathBuf::from(cells[1].trim_matches([' ', '`']));
            let names = cells[2].split('`').skip(1).step_by(2);
            listed.extend(names.map(|name| (file.clone(), name.to_owned())));
        }

        let declared = thread_locals_in(folder);
        let missing: Vec<_> = declared.iter().filter(|one| !listed.contains(one)).collect();
        let outdated: Vec<_> = listed.iter().filter(|one| !declared.contains(one)).collect();
        assert!(
            missing.is_empty() && outdated.is_empty(),
            "docs/internals/design.md: {folder}: missing: {missing:?}, outdated: {outdated:?}"
        );
    }
}

#[test]
fn thread_locals_do_not_grow_in_number() {
    let declared = WITH_THREAD_LOCALS.map(thread_locals_in).concat();
    assert!(
        declared.len() <= MAX_THREAD_LOCALS,
        "found {} thread-locals, expected at most {MAX_THREAD_LOCALS}: {declared:?}",
        declared.len()
    );
}

/// The file and name of each thread-local in `folder`, outside the conformance suite.
fn thread_locals_in(folder: &str) -> Vec<(PathBuf, String)> {
    let root = workspace().join(folder);
    let mut declared = Vec::new();
    for file in rust_files(&root) {
        let within = file.strip_prefix(&root).expect("`strip_prefix` should succeed");
        if !within.starts_with("conformance") {
            let names = thread_locals(&read(&file));
            declared.extend(names.into_iter().map(|name| (within.to_owned(), name)));
        }
    }
    declared
}

/// The names of the statics in all `thread_local!` blocks of `source`.
fn thread_locals(source: &str) -> Vec<String> {
    let found = tokens(source);
    let words: Vec<&str> = found.iter().map(|token| token.text.as_str()).collect();
    let mut names = Vec::new();
    for block in words.split(|word| *word == "thread_local").skip(1) {
        let mut depth = 0;
        for next in block.windows(3) {
            match next {
                ["static", name, ":"] => names.push((*name).to_owned()),
                ["{" | "(" | "[", ..] => depth += 1,
                ["}" | ")" | "]", ..] if depth == 1 => break,
                ["}" | ")" | "]", ..] => depth -= 1,
                _ => {}
            }
        }
    }
    names
}

#[test]
fn files_are_short() {
    let long: Vec<String> = sources()
        .iter()
        .chain(&tests())
        .map(|file| (file, lines_of_code(&read(file))))
        .filter(|(_, lines)| *lines > MAX_LINES)
        .map(|(file, lines)| {
            format!("{}: {lines} lines of code, {MAX_LINES} at most", file.display())
        })
        .collect();
    assert!(long.is_empty(), "\n{}", long.join("\n"));
}

/// Comments and documentation don't count: a limit on them would reward packing.
fn lines_of_code(source: &str) -> usize {
    source
        .lines()
        .map(str::trim_start)
        .filter(|line| !line.is_empty() && !line.starts_with("//"))
        .count()
}

#[test]
fn exports_are_by_name() {
    let globbed: Vec<String> = sources()
        .iter()
        .flat_map(|file| {
            let lines = globs(&tokens(&read(file)));
            lines.into_iter().map(|line| format!("{}:{line}: `pub use ..::*`", file.display()))
        })
        .collect();
    assert!(globbed.is_empty(), "\n{}", globbed.join("\n"));
}

#[test]
fn no_manifest_turns_off_unit_tests_that_exist() {
    let mut skipped = sources();
    skipped.retain(|file| {
        let mut manifests = file.ancestors().map(|folder| folder.join("Cargo.toml"));
        let manifest = read(&manifests.find(|path| path.exists()).unwrap());
        let mut tables = manifest.split("\n[");
        tables.any(|table| table.starts_with("lib]") && table.contains("\ntest = false"))
            && read(file).contains("#[cfg(test)]")
    });
    assert!(skipped.is_empty(), "`test = false` keeps these tests from running: {skipped:?}");
}

#[test]
fn each_public_module_has_one_test_folder_on_the_map() {
    let components = workspace().join("tests/components");
    let mut expected = documented_modules();
    expected.extend(["runtime", "simulator"].map(str::to_owned));
    expected.sort();

    let mut folders = names_in(&components);
    folders.retain(|name| components.join(name).is_dir());
    folders.sort();
    assert_eq!(folders, expected, "the folders of tests/components");

    let mut listed = Vec::new();
    for row in test_map("Components") {
        let (binary, modules) = row.split_first().unwrap();
        let source = read(&root_of(binary));
        for module in modules {
            let is_declared = module == binary || source.contains(&format!("\nmod {module};"));
            assert!(is_declared, "the `{binary}` tests should declare `mod {module}`");
            listed.push(module.clone());
        }
    }
    listed.sort();
    assert_eq!(listed, expected, "the components in tests/README.md");
}

#[test]
fn the_test_map_has_every_folder_and_no_outdated_path() {
    for (heading, folder) in [("Tests", ""), ("Sweeps", "sweeps"), ("Checks", "checks")] {
        let folder = workspace().join("tests").join(folder);
        let mut found = names_in(&folder);
        found.retain(|name| folder.join(name).is_dir());
        found.sort();

        let mut listed = Vec::from_iter(test_map(heading).iter().map(|row| row[0].clone()));
        listed.sort();
        assert_eq!(listed, found, "the table under \"{heading}\" in tests/README.md");
    }
}

/// The core's public modules in alphabetical order, except the hidden ones.
fn documented_modules() -> Vec<String> {
    let source = read(&workspace().join("src/lib.rs"));
    let items = source.split(';').filter_map(|item| item.split_once("\npub mod "));
    let documented = items.filter(|(attributes, _)| !attributes.contains("\n#[doc(hidden)]"));
    let mut names: Vec<_> = documented.map(|(_, name)| name.to_owned()).collect();
    // The guide has no code. Its programs are doctests.
    names.retain(|name| name != "guide");
    names.sort();
    names
}

/// The root file of one of the core's test binaries.
fn root_of(binary: &str) -> PathBuf {
    let manifest = read(&workspace().join("Cargo.toml"));
    let start = format!("[[test]]\nname = \"{binary}\"\npath = \"");
    let (_, rest) = manifest.split_once(&start).expect("Cargo.toml should list the binary");
    workspace().join(rest.split('"').next().unwrap_or_default())
}

/// The code spans in each row of the first table under `heading` in tests/README.md.
fn test_map(heading: &str) -> Vec<Vec<String>> {
    let page = read(&workspace().join("tests/README.md"));
    let (_, rest) = page.split_once(&format!("# {heading}\n")).expect("the heading should exist");
    let table = rest.lines().skip_while(|line| !line.starts_with('|'));
    let rows = table.take_while(|line| line.starts_with('|')).skip(2);
    rows.map(|row| row.split('`').skip(1).step_by(2).map(str::to_owned).collect()).collect()
}

fn names_in(folder: &Path) -> Vec<String> {
    let entries = fs::read_dir(folder).expect("the folder should be readable");
    let names = entries.map(|entry| entry.expect("the folder should be readable").file_name());
    names.map(|name| name.to_string_lossy().into_owned()).collect()
}

/// The forbidden imports in `source`, the file at `within` a crate's source tree. `names` are the exports
/// of the crate's root, with their modules.
fn violations(
    order: Order,
    within: &Path,
    source: &str,
    names: &BTreeMap<String, String>,
) -> Vec<String> {
    let module = module_of(within);
    let found = tokens(source);
    let Some(own) = module.first() else {
        return unranked(order, &found);
    };
    let Some(own_rank) = rank(order, own) else {
        return vec![format!("{}: `{own}` has no place in the order", within.display())];
    };
    let mut wrong = Vec::new();
    for path in paths(&found) {
        let Some(first) = path.below_root(module.len()) else { continue };
        let target = names.get(first).map_or(first, String::as_str);
        let complaint = match rank(order, target) {
            // A re-export from another crate belongs to no module.
            None if names.get(first).is_some() => continue,
            None => format!("`crate::{first}` has no place in the order"),
            Some(_) if target == own => continue,
            Some(rank) if rank < own_rank => continue,
            Some(rank) if rank == own_rank => format!("`{own}` imports its neighbour `{target}`"),
            Some(_) => format!("`{own}` imports `{target}`, which is above it"),
        };
        wrong.push(format!("{}:{}: {complaint}", within.display(), path.line));
    }
    wrong
}

/// Like [`violations`], for the file at `within` in `src/policy`, which is checked as if it were a
/// crate. Paths into other modules are left to [`CORE`].
fn policy_violations(within: &Path, source: &str, names: &BTreeMap<String, String>) -> Vec<String> {
    // A group stays, and is reported, since it could hide a path into `policy`.
    let source = source
        .replace("crate::", "outside::")
        .replace("outside::policy::", "crate::")
        .replace("outside::{", "crate::{");
    violations(POLICY, within, &source, names)
}

/// The modules that the crate's root declares and that have no place in the order.
fn unranked(order: Order, root: &[Token]) -> Vec<String> {
    let modules = root.windows(3).filter(|three| three[0].text == "mod" && three[2].text == ";");
    modules
        .filter(|three| rank(order, &three[1].text).is_none())
        .map(|three| {
            format!("lib.rs:{}: `{}` has no place in the order", three[1].line, three[1].text)
        })
        .collect()
}

fn rank(order: Order, module: &str) -> Option<usize> {
    order.iter().position(|line| line.contains(&module))
}

/// The path of a file's module; empty for the crate's root.
fn module_of(within: &Path) -> Vec<String> {
    let path = within.with_extension("");
    let mut names: Vec<String> =
        path.iter().map(|name| name.to_string_lossy().into_owned()).collect();
    if matches!(names.last().map(String::as_str), Some("mod" | "lib" | "main")) {
        names.pop();
    }
    names
}

fn workspace() -> PathBuf {
    PathBuf::from(env!("CARGO_MANIFEST_DIR"))
}

/// The paths that may be a package: all at the top level and in `extras`.
fn packages() -> impl Iterator<Item = PathBuf> {
    let inside = |folder: PathBuf| names_in(&folder).into_iter().map(move |name| folder.join(name));
    inside(workspace()).chain(inside(workspace().join("extras")))
}

/// Every Rust file in a `src` folder of the workspace.
fn sources() -> Vec<PathBuf> {
    let root = workspace();
    let mut files = rust_files(&root.join("src"));
    // The package of the small examples has no such folder.
    for sources in packages().map(|path| path.join("src")).filter(|path| path.is_dir()) {
        files.extend(rust_files(&sources));
    }
    assert!(files.len() > 10, "found only {files:?}");
    files
}

/// The tests and the examples of all packages.
fn tests() -> Vec<PathBuf> {
    let root = workspace();
    let folders = packages().map(|package| package.join("tests"));
    let folders = folders.chain([root.join("tests"), root.join("examples")]);
    let files: Vec<_> =
        folders.filter(|folder| folder.is_dir()).flat_map(|folder| rust_files(&folder)).collect();
    assert!(files.len() > 100, "found only {files:?}");
    files
}

fn rust_files(folder: &Path) -> Vec<PathBuf> {
    let mut files = Vec::new();
    for entry in fs::read_dir(folder).expect("the folder should be readable") {
        let path = entry.expect("the folder should be readable").path();
        if path.is_dir() {
            files.extend(rust_files(&path));
        } else if path.extension().is_some_and(|extension| extension == "rs") {
            files.push(path);
        }
    }
    files.sort();
    files
}

fn read(file: &Path) -> String {
    fs::read_to_string(file).unwrap_or_else(|error| panic!("{}: {error}", file.display()))
}
