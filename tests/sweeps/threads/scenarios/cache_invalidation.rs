//! A read that starts after an invalidation never returns the old value.

use mtaio::TtlCache;
use mtaio_threads::{Counter, Result, Rt, check, race, switch};

type Cache = TtlCache<u32, Version>;

/// A value that is slow to clone, which widens the gap between finding a value and returning it.
struct Version(u32);

impl Clone for Version {
    fn clone(&self) -> Self {
        linger();
        Self(self.0)
    }
}

/// Gives other threads time for several steps.
fn linger() {
    for _ in 0..12 {
        switch();
    }
}

/// The contents of the cache before the invalidation, apart from the other reader's load.
enum Before {
    Empty,
    /// The old value arrives while the other reader is running.
    OldValue,
}

/// Changes the origin, invalidates the value and reads it, while another thread reads it too.
fn assert_read_sees_change(
    rt: &Rt,
    before: Before,
    invalidate: fn(&Cache),
    read: impl AsyncFn(&Cache, &Counter) -> u32 + Sync,
) -> Result {
    let cache = Cache::builder(8).tags_of(|_, _| ["tag"]).build(rt)?;
    let origin = Counter::default();

    race!(read(&cache, &origin).await, {
        if let Before::OldValue = before {
            cache.insert(1, Version(origin.get()));
        }
        linger();
        origin.increment();
        invalidate(&cache);
        assert_eq!(read(&cache, &origin).await, 1, "the read should see the change");
    });
    Ok(())
}

async fn load(origin: &Counter) -> std::result::Result<Version, ()> {
    let version = Version(origin.get());
    switch();
    Ok(version)
}

async fn get_or_load(cache: &Cache, origin: &Counter) -> u32 {
    cache.get_or_load(&1, || load(origin)).await.unwrap().0
}

async fn get_or_load_many(cache: &Cache, origin: &Counter) -> u32 {
    let load_all = |_| async { load(origin).await.map(|version| [(1, version)]) };
    cache.get_or_load_many([&1], load_all).await.unwrap().remove(0).unwrap().0
}

fn remove(cache: &Cache) {
    cache.remove(&1);
}

fn invalidate_tag(cache: &Cache) {
    cache.invalidate_tag("tag");
}

#[test]
fn get_or_load_ignores_a_load_from_before_remove() {
    check(async |rt| assert_read_sees_change(&rt, Before::Empty, remove, get_or_load));
}

#[test]
fn get_or_load_ignores_a_value_from_before_remove() {
    check(async |rt| assert_read_sees_change(&rt, Before::OldValue, remove, get_or_load));
}

#[test]
fn get_or_load_ignores_a_load_from_before_invalidate_tag() {
    check(async |rt| assert_read_sees_change(&rt, Before::Empty, invalidate_tag, get_or_load));
}

#[test]
fn get_or_load_ignores_a_value_from_before_invalidate_tag() {
    check(async |rt| assert_read_sees_change(&rt, Before::OldValue, invalidate_tag, get_or_load));
}

#[test]
fn get_or_load_many_ignores_a_load_from_before_invalidate_tag() {
    check(async |rt| assert_read_sees_change(&rt, Before::Empty, invalidate_tag, get_or_load_many));
}

#[test]
fn get_or_load_many_ignores_a_value_from_before_invalidate_tag() {
    check(async |rt| {
        assert_read_sees_change(&rt, Before::OldValue, invalidate_tag, get_or_load_many)
    });
}
