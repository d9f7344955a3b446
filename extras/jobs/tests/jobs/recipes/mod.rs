//! The guide's recipes, on three hosts that crash.

mod fan_in;
mod invalidation;
mod webhook;

use std::time::Duration;

use futures_util::future::BoxFuture;
use mtaio_jobs::{MemoryStore, RunReport};
use mtaio_runtime::{Runtime, RuntimeExt};
use mtaio_sim::Sim;
use mtaio_sim::net::{Host, Net};

fn up_to(rt: &impl Runtime, millis: u64) -> Duration {
    Duration::from_millis(rt.entropy() % millis)
}

/// Runs `test` as a client of three hosts. For the first two minutes, one crashes about every 2 s.
fn simulate<T: Send + 'static>(
    seed: u64,
    work: impl Fn(&Host, MemoryStore) -> BoxFuture<'static, RunReport>,
    test: impl AsyncFnOnce(&Host, MemoryStore) -> T,
) -> T {
    Sim::run(seed, async |sim| {
        let net = Net::new(&sim);
        let store = MemoryStore::with_sync_time(Duration::from_millis(10));
        let start = |host: Host| {
            host.spawn(work(&host, store.clone())).detach();
            host
        };
        let mut hosts = ["a", "b", "c"].map(|name| start(net.host(name)));
        let crashes = async {
            for _ in 0..60 {
                sim.sleep(up_to(&sim, 4_000)).await;
                let host = &mut hosts[(sim.entropy() % 3) as usize];
                host.crash();
                *host = start(host.restart());
            }
            std::future::pending().await
        };

        let client = net.host("client");
        let result = smol::future::or(test(&client, store.clone()), crashes).await;
        hosts.iter().chain([&client]).for_each(Host::crash);
        sim.run_until_stalled().await;
        result
    })
}

#[test]
fn the_recipe_has_the_tested_invalidation_job() {
    let recipe = include_str!("../../../../../examples/recipes/jobs_invalidate_cache.rs");
    assert!(recipe.contains(include_str!("invalidation_recipe.rs")));
}
