//! Tests of the checker itself.

use super::*;

fn check(within: &str, source: &str) -> Vec<String> {
    let root = "
        pub use mtaio_runtime::{Runtime, Task};
        pub use crate::cache::{TtlCache, layered::{Layered as LayeredCache}};
        pub use self::config::ConfigError;
    ";
    violations(CORE, Path::new(within), source, &exports(&tokens(root)))
}

fn refused(within: &str, source: &str, complaint: &str) {
    let found = check(within, source);
    assert!(found.len() == 1 && found[0].contains(complaint), "{within}: {source}: {found:?}");
}

fn accepted(within: &str, source: &str) {
    assert_eq!(check(within, source), [""; 0], "{within}: {source}");
}

#[test]
fn refuses_imports_in_the_wrong_direction() {
    refused("time/timeout.rs", "use crate::queue::Queue;", "imports `queue`");
    refused("queue/mod.rs", "pub use crate::executor::Thing;", "imports `executor`");
    refused("config.rs", "use crate::time;", "imports `time`");
    refused("cache/mod.rs", "use {std::fmt, crate::{config, monitor::X}};", "imports `monitor`");
    refused("policy/mod.rs", "fn f() { crate::cache::get() }", "imports `cache`");
    refused("policy/mod.rs", "type T = Vec<crate :: pipeline :: Stage>;", "imports `pipeline`");
    refused("time/a/b.rs", "use super::super::super::event;", "imports `event`");
    refused("time/mod.rs", "use super::event;", "imports `event`");
    refused("time/mod.rs", "use {super::{event::X}};", "imports `event`");
    refused("time/a.rs", "mod inner { use super::super::super::event; }", "imports `event`");
    refused("error/mod.rs", "use crate::limit::AcquireError;", "imports `limit`");
    refused("limit/mod.rs", "pub(in crate::policy) fn f() {}", "imports `policy`");
    refused("limit/mod.rs", "macro_rules! m { () => { $crate::policy::x() } }", "`policy`");
}

#[test]
fn refuses_imports_between_neighbours() {
    refused("event/mod.rs", "use crate::stream::X;", "imports its neighbour `stream`");
    refused("callback.rs", "use crate::config::X;", "imports its neighbour `config`");
}

#[test]
fn refuses_imports_through_the_root() {
    refused("limit/mod.rs", "use crate::TtlCache;", "imports `cache`");
    refused("limit/mod.rs", "use crate::LayeredCache;", "imports `cache`");
    refused("limit/mod.rs", "use crate::*;", "`crate::*`");
}

#[test]
fn checks_the_order_inside_policy() {
    let names = exports(&tokens("pub use self::policy::Policy;"));
    let check = |within, source| policy_violations(Path::new(within), source, &names);

    for (within, source, complaint) in [
        ("context.rs", "use super::retry::Retry;", "imports `retry`, which is above"),
        ("retry/run.rs", "use crate::policy::hedge::Hedge;", "imports `hedge`"),
        ("retry/run.rs", "use crate::policy::{error, stages};", "imports `stages`"),
        ("retry/run.rs", "fn f() { super::super::draft::f() }", "imports `draft`"),
        ("retry/run.rs", "use crate::{policy::hedge};", "imports `policy`"),
        ("stages.rs", "use super::Policy;", "imports `policy`"),
        ("hedge.rs", "use super::breaker::Call;", "imports its neighbour `breaker`"),
        ("mod.rs", "mod misc;", "`misc` has no place"),
    ] {
        let found = check(within, source);
        assert!(found.len() == 1 && found[0].contains(complaint), "{source}: {found:?}");
    }

    let allowed = "use super::Retry; use crate::policy::error; use crate::stream::X;
        pub(in crate::policy) fn f() {}";
    assert_eq!(check("retry/run.rs", allowed), [""; 0]);
}

#[test]
fn refuses_a_module_without_rank() {
    refused("misc/mod.rs", "", "`misc` has no place");
    refused("time/mod.rs", "use crate::misc::X;", "`crate::misc` has no place");
    refused("lib.rs", "pub mod time;\npub(crate) mod misc;\nmod queue { }", "`misc` has no place");
}

#[test]
fn finds_every_thread_local_and_no_other_static() {
    let source = "
        thread_local! { static A: &'static str = const { NAME }; pub static B: u8 = f(); }
        static GLOBAL: u8 = 0; // thread_local!(static COMMENT: u8 = 0);
        fn f() { std::thread_local!(static C: [u8; 1] = [0]); }
    ";
    assert_eq!(thread_locals(source), ["A", "B", "C"]);
}

#[test]
fn reports_the_line() {
    let found = check("time/mod.rs", "// one\n\nuse crate::{\n    config,\n    cache,\n};\n");
    assert_eq!(found, ["time/mod.rs:5: `time` imports `cache`, which is above it"]);
}

#[test]
fn accepts_imports_in_the_right_direction() {
    accepted("queue/mod.rs", "use crate::{config::ConfigError, time::{self, Deadline}};");
    accepted("lease.rs", "use crate::monitor::X; use crate::{event, pipeline};");
    accepted("time/a.rs", "use crate::time::b; use super::b; use super::super::config;");
    accepted("time/a.rs", "mod inner { use super::super::b; use super::*; }");
    accepted("time/mod.rs", "use crate::{ConfigError, Runtime};");
    accepted("lib.rs", "mod time; pub use crate::monitor::Monitor; mod error;");
    // The captures of a type are not an import.
    let captures = "fn f<'a>() -> impl X + use<'a> { [1; 2]; g() }";
    accepted("time/mod.rs", captures);
    refused("time/mod.rs", &format!("{captures} use crate::cache;"), "`cache`");
}

#[test]
fn reads_code_only() {
    accepted("time/mod.rs", "// use crate::cache;\n//! [`X`](crate::cache::X)\n/// crate::cache");
    accepted("time/mod.rs", "/* use /* crate::cache; */ crate::cache; */");
    accepted("time/mod.rs", r#"const A: &str = "crate::cache \" crate::cache";"#);
    accepted("time/mod.rs", r###"const A: &str = r##"crate::cache "# crate::cache"##;"###);
    accepted("time/mod.rs", r##"const A: &[u8] = br#"crate::cache"#;"##);
    // Code continues after a literal.
    refused("time/mod.rs", r#"const A: char = '"'; use crate::cache; "#, "`cache`");
    refused("time/mod.rs", r"const A: char = '\''; use crate::cache; ", "`cache`");
    refused("time/mod.rs", "fn f<'a>(x: &'a u8) { crate::cache::f(x) }", "`cache`");
    refused("time/mod.rs", r#"const A: &str = "\\"; use crate::cache; // ""#, "`cache`");
    refused("time/mod.rs", r##"const A: &str = r"\"; use crate::cache; // ""##, "`cache`");
    refused("time/mod.rs", "fn r#try() { crate::r#cache::f() }", "`cache`");
}

#[test]
fn finds_globs_that_are_exported() {
    let lines = |source: &str| globs(&tokens(source));
    assert_eq!(lines("pub use a::*;"), [1]);
    assert_eq!(lines("\npub(crate) use a::{b, c::*};"), [2]);
    assert_eq!(lines("pub use a::b; use c::*; const X: u8 = 2 * 3;"), [0; 0]);
    assert_eq!(lines("// pub use a::*;\npub use a::{b as c};"), [0; 0]);
}
