//! Keys as long as a header, in a process that has no room for 10,000 of them.

#![allow(clippy::expect_used, clippy::unwrap_used, reason = "these are tests")]

use std::env;
use std::process::Command;

use mtaio::keyed::PerKey;
use mtaio::limit::{AdaptiveRateLimiter, ConcurrencyLimiter};
use mtaio_sim::Sim;
use mtaio_test::process::this_binary;

/// Calls `look_up` with 10,000 keys of 60 kB, which are 600 MB in all.
fn flood(mut look_up: impl FnMut(&str)) {
    let mut key = "x".repeat(60_000);
    for number in 0..10_000 {
        key.replace_range(59_995.., &format!("{number:05}"));
        look_up(&key);
    }
}

/// Runs `scenario` in a child process with 400 MB of address space. `test` is the caller's name.
fn with_little_memory(test: &str, scenario: impl FnOnce(&Sim)) {
    // An emulator needs more address space for itself.
    if ["MTAIO_LITTLE_MEMORY", "MTAIO_EMULATOR"].iter().any(|name| env::var_os(name).is_some()) {
        return Sim::run(0, async |rt| scenario(&rt));
    }

    let binary = this_binary();
    let output = Command::new("sh")
        .args(["-c", r#"ulimit -c 0 && ulimit -v 400000 && exec "$0" "$@""#])
        .arg(binary.get_program())
        .args(binary.get_args())
        .arg(test)
        .env("MTAIO_LITTLE_MEMORY", "1")
        // glibc reserves 64 MB of address space for each further arena.
        .env("MALLOC_ARENA_MAX", "1")
        .output()
        .expect("the shell should start");
    assert!(String::from_utf8_lossy(&output.stdout).contains(" 1 passed"), "{output:?}");
}

#[test]
fn an_adaptive_rate_does_not_store_long_ids() {
    with_little_memory("an_adaptive_rate_does_not_store_long_ids", |rt| {
        let limiter = AdaptiveRateLimiter::<String>::new(rt);
        flood(|id| drop(limiter.resource(id)));
        assert_eq!(limiter.stats().resources, 10_000);
    });
}

#[test]
fn long_keys_get_the_shared_limiter() {
    with_little_memory("long_keys_get_the_shared_limiter", |rt| {
        let builder = PerKey::<String, _>::builder(rt);
        let limiters = builder.build(|rt, _| ConcurrencyLimiter::new(rt, 1)).unwrap();

        let mut shared = 0;
        flood(|key| shared += u32::from(limiters.get(key).unwrap().key().is_none()));
        assert_eq!((shared, limiters.len()), (10_000, 0));
    });
}

#[test]
fn long_keys_of_other_components_fail_and_evict_nothing() {
    with_little_memory("long_keys_of_other_components_fail_and_evict_nothing", |rt| {
        let builder = PerKey::<String, _>::builder(rt);
        let parts = builder.build_with(|(): &()| false, |_, _| Ok(())).unwrap();
        for tenant in 0..10_000 {
            parts.get(&tenant.to_string()).unwrap();
        }

        let mut refused = 0;
        flood(|key| refused += u32::from(parts.get(key).is_err_and(|it| it.field() == "key")));
        assert_eq!((refused, parts.len()), (10_000, 10_000));
    });
}
