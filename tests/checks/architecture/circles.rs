//! Finds groups of files that import each other in a circle.
//!
//! A file imports the one that defines an item, whether it names the item in a `use` or by an
//! inline path, and through any number of re-exports. A re-export itself is no import.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use mtaio_test::source::{self, inline_paths, tokens, uses};

use super::{module_of, read, rust_files, workspace};

/// The files of a circle, in alphabetical order.
type Circle = Vec<PathBuf>;

/// The segments of a path from the crate's root.
type Segments = Vec<String>;

#[test]
fn no_files_import_each_other_in_the_workers_and_the_admin_service() {
    // These two only split the methods of a pool's state.
    let allowed = ["run/pool/mod.rs", "run/pool/turns.rs"].map(PathBuf::from);

    let mut found = Crate::read("extras/jobs/src").circles(&["run", "admin"]);
    found.retain(|circle| *circle != allowed);
    assert!(found.is_empty(), "these files of extras/jobs/src import each other: {found:#?}");
}

#[test]
fn no_circle_crosses_folders_in_limit_monitor_and_pipeline() {
    let mut found = Crate::read("src").circles(&["limit", "monitor", "pipeline"]);
    found.retain(|circle| circle.iter().any(|file| file.parent() != circle[0].parent()));
    assert!(found.is_empty(), "these files of src import each other: {found:#?}");
}

#[test]
fn finds_a_circle_however_its_imports_are_written() {
    for (source, is_circle) in [
        ("use crate::top::a::A;", true),
        ("use super::super::a::{self, A};", true),
        ("use crate::top::a;", true),
        ("use crate::top::Renamed;", true),
        ("use crate::Renamed;", true),
        ("fn f() -> crate::top::a::A {}", true),
        ("pub use crate::top::a::A;", false),
        ("pub(in crate::top) fn f() {}", false),
        ("/// [`A`](crate::top::a::A)", false),
        ("mod tests { use crate::top::a::A; }", false),
        ("use a::A;", false),
    ] {
        let files = [
            ("lib.rs", "pub use top::Renamed;"),
            ("top/mod.rs", "pub use self::a::A as Renamed; use self::a::f;"),
            ("top/a.rs", "use super::b::B;"),
            ("top/b.rs", "use super::inner::c::C;"),
            ("top/inner/mod.rs", "mod c;"),
            ("top/inner/c.rs", source),
        ];
        let found = Crate::new(files.map(|(file, source)| (file.into(), source.into())));

        let circle = ["top/a.rs", "top/b.rs", "top/inner/c.rs"].map(PathBuf::from).to_vec();
        assert_eq!(
            found.circles(&["top"]),
            Vec::from_iter(is_circle.then_some(circle)),
            "{source}"
        );
    }
}

/// The files of a crate, by the paths of their modules.
struct Crate(BTreeMap<Segments, File>);

struct File {
    path: PathBuf,
    /// Each `use`, and whether it is a re-export.
    uses: Vec<(bool, source::Path)>,
    inline: Vec<source::Path>,
}

impl Crate {
    fn read(folder: &str) -> Self {
        let root = workspace().join(folder);
        Self::new(rust_files(&root).iter().map(|file| {
            let within = file.strip_prefix(&root).expect("`strip_prefix` should succeed");
            (within.to_owned(), read(file))
        }))
    }

    fn new(files: impl IntoIterator<Item = (PathBuf, String)>) -> Self {
        let parsed = files.into_iter().map(|(path, source)| {
            let tokens = tokens(&source);
            // Inline modules hold unit tests, which may import anything.
            let uses = uses(&tokens).filter(|(_, path)| path.depth == 0).collect();
            let inline = inline_paths(&tokens).into_iter().filter(|path| path.depth == 0).collect();
            (module_of(&path), File { path, uses, inline })
        });
        Self(parsed.collect())
    }

    /// The circles among the files in `folders`.
    fn circles(&self, folders: &[&str]) -> Vec<Circle> {
        let mut imports = BTreeMap::new();
        for folder in folders {
            let files = self.0.iter().filter(|(_, file)| file.path.starts_with(folder));
            let before = imports.len();
            imports.extend(files.map(|(module, file)| (&*file.path, self.imports(module))));
            assert!(imports.len() > before, "found no file in `{folder}`");
        }

        let reached: BTreeMap<_, _> =
            imports.keys().map(|file| (*file, reachable(&imports, file))).collect();
        let mut circles = BTreeSet::new();
        for (file, others) in &reached {
            let leads_back = |other: &Path| reached.get(other).is_some_and(|it| it.contains(file));
            let circle = others.iter().copied().filter(|other| leads_back(other));
            circles.insert(circle.map(Path::to_owned).collect::<Circle>());
        }
        circles.into_iter().filter(|circle| circle.len() > 1).collect()
    }

    /// The files that `module` imports from.
    fn imports(&self, module: &[String]) -> BTreeSet<&Path> {
        let file = &self.0[module];
        let used = file.uses.iter().filter(|(is_exported, _)| !is_exported);
        let used = used.filter_map(|(_, path)| self.absolute(module, path));

        // An inline path that ends at a module is a visibility, as in `pub(in crate::run)`.
        let inline = file.inline.iter().filter_map(|path| self.absolute(module, path));
        let inline = inline.filter(|path| !self.0.contains_key(path));

        used.chain(inline).filter_map(|path| self.home(&path)).collect()
    }

    /// Resolves a path in `module`, unless it leads into another crate.
    fn absolute(&self, module: &[String], path: &source::Path) -> Option<Segments> {
        let mut absolute = module.to_vec();
        for (index, segment) in path.segments.iter().enumerate() {
            match segment.as_str() {
                "crate" => absolute.clear(),
                "super" => drop(absolute.pop()),
                "self" => {}
                _ => absolute.push(segment.clone()),
            }
            if index == 0 && !self.0.contains_key(&absolute) {
                return None;
            }
        }
        Some(absolute)
    }

    /// The file that defines the item at `path`, if this crate does.
    fn home(&self, path: &[String]) -> Option<&Path> {
        let length = (0..=path.len()).rfind(|length| self.0.contains_key(&path[..*length]))?;
        let (module, item) = path.split_at(length);
        let file = &self.0[module];

        match file.uses.iter().find(|(_, used)| used.name() == item.first()) {
            Some((_, used)) => self.home(&[&self.absolute(module, used)?, &item[1..]].concat()),
            None => Some(&file.path),
        }
    }
}

/// The files that `start` imports from, directly or through others.
fn reachable<'a>(
    imports: &BTreeMap<&'a Path, BTreeSet<&'a Path>>,
    start: &'a Path,
) -> BTreeSet<&'a Path> {
    let mut reached = BTreeSet::new();
    let mut pending = vec![start];
    while let Some(file) = pending.pop() {
        let next = imports.get(file).into_iter().flatten().copied();
        pending.extend(next.filter(|next| reached.insert(*next)));
    }
    reached
}
