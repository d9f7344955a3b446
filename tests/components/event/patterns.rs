//! Patterns, and the lookup of listeners by pattern.

use mtaio::Runtime;
use mtaio::event::{AnyEvent, EventEmitter, Pattern, Topics};
use mtaio::queue::Overflow;
use mtaio_test::{block_on, on_every_runtime};

on_every_runtime!(seeds = 30; the_pattern_tree_agrees_with_individual_matches);

#[test]
fn single_and_multi_level_wildcards() {
    let matches = |pattern: &str, name| pattern.parse::<Pattern>().unwrap().matches(name);
    assert!(matches("user.*", "user.login"));
    assert!(!matches("user.*", "user.login.failed") && !matches("user.*", "user"));
    assert!(matches("user.#", "user.login") && matches("user.#", "user.login.failed"));
    assert!(matches("user.#", "user") && !matches("user.#", "users.login"));
    assert!(matches("*.login", "user.login") && !matches("*.login", "login"));
    assert!(matches("#", "") && matches("#", "a") && matches("#", "a.b.c"));
    assert!(matches("a.b", "a.b") && !matches("a.b", "a.bc") && !matches("a.b", "a"));
    for wrong in ["", "a.", ".a", "a..b", "#.a", "a.#.b", "log*", "a.b#", "**"] {
        assert_eq!(wrong.parse::<Pattern>().unwrap_err().field(), "pattern", "{wrong}");
    }
}

/// The name of an event may contain what is a wildcard in a pattern.
#[test]
fn a_wildcard_in_an_event_name_is_literal() {
    let emitter = EventEmitter::new();
    let patterns = ["*", "#", "a.*", "a.#", "a"].map(|pattern| pattern.parse::<Pattern>().unwrap());
    for pattern in &patterns {
        emitter.on_pattern(pattern.as_str(), async |_: &AnyEvent| {}).unwrap();
    }
    for name in ["*", "#", "a.*", "a.#", "*.a", "a"] {
        let expected = patterns.iter().filter(|pattern| pattern.matches(name)).count();
        assert_eq!(block_on(emitter.emit_named(name, ())).ran, expected, "{name}");
    }
}

#[test]
fn the_deepest_patterns_and_far_deeper_names_fit_on_a_small_stack() {
    let program = || {
        let emitter = EventEmitter::new();
        let topics = Topics::new();
        let patterns = [["a"; 128].join("."), ["*"; 128].join("."), ["a."; 127].concat() + "#"];
        let _subscribers = patterns.map(|pattern| {
            emitter.on_pattern(&pattern, async |_: &AnyEvent| {}).unwrap();
            topics.subscribe(&pattern, Overflow::Block(2)).unwrap()
        });

        for (levels, matches) in [(128, 3), (100_000, 1)] {
            let name = vec!["a"; levels].join(".");
            assert_eq!(block_on(emitter.emit_named(name.clone(), ())).ran, matches);
            assert_eq!(topics.try_publish(name, ()).unwrap().taken, matches);
        }
    };
    std::thread::Builder::new().stack_size(128 << 10).spawn(program).unwrap().join().unwrap();
}

async fn the_pattern_tree_agrees_with_individual_matches<R: Runtime>(rt: R) {
    let below = |n: u64| rt.entropy() % n;
    let level = |wild: bool| match below(if wild { 5 } else { 3 }) {
        0 => "a",
        1 => "b",
        2 => "ab",
        _ => "*",
    };
    let name = |wild: bool| {
        let mut levels: Vec<_> = (0..=below(4)).map(|_| level(wild)).collect();
        if wild && below(3) == 0 {
            levels.push("#");
        }
        levels.join(".")
    };
    let emitter = EventEmitter::new();
    let mut all = Vec::new();
    for round in 0..60 {
        if round % 3 == 2 {
            let gone: (Pattern, mtaio::event::Listener) =
                all.remove(below(all.len() as u64) as usize);
            assert!(gone.1.off().await);
        } else {
            let pattern = name(true);
            let listener = emitter.on_pattern(&pattern, async |_: &AnyEvent| {}).unwrap();
            all.push((pattern.parse().unwrap(), listener));
        }
        let name = name(false);
        let expected = all.iter().filter(|(pattern, _)| pattern.matches(&name)).count();
        assert_eq!(emitter.emit_named(name.clone(), ()).await.ran, expected, "{name}: {all:?}");
    }
}
