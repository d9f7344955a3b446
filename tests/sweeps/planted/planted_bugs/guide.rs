//! The program in `runtime-sim/docs/testing.md`, and the report of its failure. The tests check
//! that the page shows both.

use std::sync::{Arc, Mutex};

use mtaio::{Runtime, RuntimeExt};
use mtaio_sim::{Diagnosis, Explore, Sim};

#[derive(Default)]
struct Store {
    database: Mutex<u32>,
    cache: Mutex<Option<u32>>,
}

/// Returns the cached value, or reads it from the database and caches it.
async fn read<R: Runtime>(rt: R, store: Arc<Store>) -> u32 {
    if let Some(cached) = *store.cache.lock().unwrap() {
        return cached;
    }
    let value = *store.database.lock().unwrap();
    rt.yield_now().await; // The response travels over the network.
    *store.cache.lock().unwrap() = Some(value);
    value
}

/// Changes the database and removes the old value from the cache.
async fn write<R: Runtime>(rt: R, store: Arc<Store>, value: u32) {
    *store.database.lock().unwrap() = value;
    rt.yield_now().await; // The response travels over the network.
    *store.cache.lock().unwrap() = None;
}

async fn scenario<R: Runtime>(rt: R) {
    let store = Arc::new(Store::default());
    let writer = rt.spawn_named("writer", write(rt.clone(), store.clone(), 2));
    let reader = rt.spawn_named("reader", read(rt.clone(), store.clone()));
    writer.await.unwrap();
    reader.await.unwrap();
    assert_eq!(read(rt, store).await, 2, "the cache returns an old value");
}

const GUIDE: &str = include_str!("../../../../runtime-sim/docs/testing.md");

#[test]
fn the_cache_follows_the_database() {
    let failure = Sim::try_explore(Explore::new().seeds(0..1_000), scenario)
        .expect_err("the search should find the bug");
    assert_eq!(failure.diagnosis(), Diagnosis::Panicked);
    let (_, shown) =
        GUIDE.split_once("```text\nmtaio-sim: ").expect("the guide should show a failure");
    let (shown, _) = shown.split_once("\n```").unwrap();
    // The location of the test differs.
    let anywhere = |text: &str| -> String {
        let words = text.lines().map(|line| {
            let words = line.split(' ').filter(|word| !word.contains(".rs:"));
            words
                .map(|word| word.trim_start_matches("planted_bugs::guide::"))
                .collect::<Vec<_>>()
                .join(" ")
        });
        words.collect::<Vec<_>>().join("\n")
    };
    let printed = failure.to_string();
    let printed = printed.strip_prefix("mtaio-sim: ").unwrap();
    assert_eq!(anywhere(printed), anywhere(shown), "the guide shows another report:\n{printed}");
}

#[test]
fn the_guide_shows_this_program() {
    let this = include_str!("guide.rs");
    let (_, program) = this.split_once("#[derive(Default)]").unwrap();
    let (program, _) = program.split_once("\n#[test]").unwrap();
    let (program, _) = program.split_once("\nconst GUIDE").unwrap();
    assert!(GUIDE.contains(program.trim_end()), "the guide shows another program");
}

#[test]
fn the_guide_names_every_diagnosis() {
    for diagnosis in [
        Diagnosis::Deadlock,
        Diagnosis::LostWakeup,
        Diagnosis::StaleWaker,
        Diagnosis::Livelock,
        Diagnosis::Leak,
        Diagnosis::Nondeterminism,
        Diagnosis::Panicked,
    ] {
        assert!(GUIDE.contains(&format!("| `{diagnosis:?}` |")), "{diagnosis:?}");
        assert!(GUIDE.contains(&format!("Diagnosis::{diagnosis:?}")), "{diagnosis:?}");
    }
}
