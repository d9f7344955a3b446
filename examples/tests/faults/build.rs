//! Copies each example under "Patterns" in the README, the Redis version of one, and the analytics
//! client, in a form that a test can include.

use std::error::Error;
use std::path::PathBuf;
use std::{env, fs};

fn main() -> Result<(), Box<dyn Error>> {
    println!("cargo::rerun-if-changed=../../README.md");
    let out = PathBuf::from(env::var("OUT_DIR")?);
    let readme = fs::read_to_string("../../README.md")?;

    let section = readme.split("\n## ").find(|section| section.starts_with("Patterns"));
    let rows = section.ok_or("README.md: expected a section named Patterns")?.lines();
    let names = rows.filter_map(|row| row.strip_prefix("| [")?.split(']').next());
    let names: Vec<_> = names.collect();
    println!("cargo::rustc-env=PATTERNS={}", names.join(" "));

    let patterns = names.iter().map(|name| ("../..", *name));
    let others =
        [("../..", "analytics_client"), ("../../../extras/redis/examples", "layered_redis")];
    for (folder, name) in patterns.chain(others) {
        let file = format!("{folder}/{name}.rs");
        println!("cargo::rerun-if-changed={file}");
        let source = fs::read_to_string(&file).map_err(|error| format!("{file}: {error}"))?;
        fs::write(out.join(format!("{name}.rs")), for_tests(&source))?;
    }
    Ok(())
}

/// Removes `main`, `common` and the example's own tests, and renames each stand-in `f` to `_f`.
/// Lines keep their numbers.
fn for_tests(source: &str) -> String {
    let mut copy = String::new();
    let mut is_stand_in = false;
    for line in source.lines().take_while(|line| !line.starts_with("fn main(")) {
        if line.starts_with("///") {
            is_stand_in |= line.starts_with("/// Stands in for");
        } else if is_stand_in {
            copy += &line.replacen("fn ", "fn _", 1);
            is_stand_in = false;
        } else if line == "#[cfg(test)]" {
            copy += "#[cfg(any())]";
        } else if !line.starts_with("//!") && line != "mod common;" {
            copy += line;
        }
        copy.push('\n');
    }
    copy
}
