//! The advice of "Limiting by size" for a cache that is unbounded, or turned off.

use std::time::Duration;

use mtaio::TtlCache;
use mtaio_sim::Sim;

#[test]
fn a_capacity_of_u32_max_can_be_built_and_used() {
    Sim::run(0, async |rt| {
        let cache = TtlCache::<u32, u32>::new(&rt, u32::MAX as usize).unwrap();
        cache.insert_many((0..10_000).map(|key| (key, key)));
        assert_eq!(cache.len(), 10_000);
    });
}

#[test]
fn a_ttl_of_zero_turns_caching_off() {
    Sim::run(0, async |rt| {
        let cache = TtlCache::<u32, u32>::builder(1).ttl_of(|_, _| Some(Duration::ZERO));
        let cache = cache.build(&rt).unwrap();
        for value in 0..3 {
            assert_eq!(cache.get_or_load(&7, async || anyhow::Ok(value)).await.unwrap(), value);
        }
    });
}
