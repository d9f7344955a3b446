//! Runs the examples under "Patterns" in the README while their dependencies fail or hang, and
//! their callers leave.
//!
//! Each module includes an example with `example!`, and defines its own version of each function
//! whose doc comment starts with "Stands in for". The example's version of `f` remains as `_f`.

#![allow(clippy::expect_used, clippy::unwrap_used, reason = "a test may fail")]
#![allow(dead_code, reason = "a test needn't call all of an example")]

/// Includes an example, without its `main`.
macro_rules! example {
    ($name:literal) => {
        include!(concat!(env!("OUT_DIR"), "/", $name, ".rs"));
    };
}

/// Records what an example prints, for [`support::printed`].
macro_rules! println {
    ($($argument:tt)+) => {
        crate::support::record(&format!($($argument)+))
    };
}

macro_rules! eprintln {
    ($($argument:tt)+) => {
        println!($($argument)+)
    };
}

mod adaptive_limit;
mod analytics_client;
mod analytics_on_threads;
mod batch_stage;
mod cache_invalidation;
mod caller;
mod cascading_timeout;
mod error_recovery;
mod event_pipeline;
mod event_views;
mod layered_cache;
mod layered_redis;
mod metrics_alerts;
mod resource_scope;
mod sensor_gateway;
#[cfg(unix)]
mod sensor_gateway_process;
#[path = "../../../tests/recipes/support/service.rs"]
mod service;
mod stream_windows;
mod support;

use std::collections::BTreeSet;
use std::fs;

/// The names of the examples, from `build.rs`.
const PATTERNS: &str = env!("PATTERNS");

#[test]
fn every_pattern_is_tested() {
    for name in PATTERNS.split(' ') {
        let path = format!("{}/{name}.rs", env!("CARGO_MANIFEST_DIR"));
        let tests = fs::read_to_string(&path).unwrap_or_default();
        let is_tested = tests.contains(&format!("example!({name:?});"))
            && tests.contains("#[test]")
            && include_str!("main.rs").lines().any(|line| line == format!("mod {name};"));
        assert!(is_tested, "{path} should test the example, and be a module of main.rs");
    }
}

#[test]
fn the_page_for_python_users_has_the_same_patterns() {
    let links = include_str!("../../../docs/start/from_python.md").lines();
    let linked = links.filter_map(|line| line.strip_prefix("[examples/")?.split('.').next());
    assert_eq!(linked.collect::<BTreeSet<_>>(), PATTERNS.split(' ').collect());
}
