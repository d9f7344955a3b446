//! A limiter inside a cache's loader, where it has no deadline.

use std::sync::Arc;

use futures::FutureExt;
use futures::future::{BoxFuture, join_all};
use mtaio::cache::{DistributedCache, LayeredCache, MemoryNode};
use mtaio::limit::{
    AcquireError, Adaptation, AdaptiveConcurrency, ConcurrencyLimiter, Limiter, LimiterExt, Rate,
    RateLimiter, ResourceLimiter,
};
use mtaio::time::Deadline;
use mtaio::{Runtime, RuntimeExt, TtlCache};
use mtaio_sim::{Cancel, Explore, Sim};
use mtaio_test::overload::{Disturbance, Profile, Remote, Shape, Traffic};
use mtaio_test::{WORKER, in_virtual_time, ms, on_every_real_runtime};

use super::scores::measure_seeds;

/// A service that can handle 20 calls a second gets 10, and 40 for a minute.
const RUSH: Traffic = Traffic {
    service: Profile::new(4, 200, Shape::Tail(2.0)),
    finishes_abandoned: true,
    rate: 10.0,
    disturbance: Disturbance::Rush(40.0),
    during: 10..70,
    seconds: 100,
};

in_virtual_time! {
    seeds = 2;
    only_loads_that_end_with_their_caller_are_reordered,
    a_load_keeps_its_turn_if_a_second_wait_could_time_out,
}

on_every_real_runtime! { late_loads_return_every_permit }

#[derive(Clone, Copy, Debug)]
enum Lookup {
    One,
    Many,
    Layered,
}

struct Caches {
    local: TtlCache<u64, u32>,
    layered: LayeredCache<u64, u32>,
}

impl Caches {
    fn new(rt: &Sim) -> Self {
        let node = MemoryNode::new(rt, 1 << 20).unwrap();
        let shared =
            DistributedCache::builder().namespace("mtaio").node("a", node).build(rt).unwrap();
        let layered = LayeredCache::builder(&shared).local_ttl(ms(60_000)).build().unwrap();
        Self { local: TtlCache::new(rt, 16).unwrap(), layered }
    }

    async fn get(&self, lookup: Lookup, key: u64, load: BoxFuture<'_, ()>) -> bool {
        let load = load.shared();
        match lookup {
            Lookup::One => {
                self.local.get_or_load(&key, || load.map(|()| Ok::<_, ()>(0))).await.is_ok()
            }
            Lookup::Many => {
                let load = |_| load.clone().map(|()| Ok::<_, ()>([(key, 0)]));
                self.local.get_or_load_many(&[key], load).await.is_ok()
            }
            Lookup::Layered => {
                self.layered.get_or_load(&key, || load.map(|()| Ok::<_, ()>(Some(0)))).await.is_ok()
            }
        }
    }
}

fn assert_survives_a_rush<L: Limiter + Clone>(name: &str, lookup: Lookup, limiter: fn(&Sim) -> L) {
    let names = ["goodput in a rush", "served after it"]
        .map(|score| format!("cache, {lookup:?}, {name}: {score}"));
    let [during, after] = measure_seeds(3, [&names[0], &names[1]], async |rt| {
        let caches = Arc::new(Caches::new(&rt));
        let limiter = limiter(&rt);
        let call = |remote: Remote| {
            let (rt, caches, limiter) = (rt.clone(), Arc::clone(&caches), limiter.clone());
            let load = Box::pin(async move {
                assert!(Deadline::current().is_none(), "a loader should inherit no deadline");
                assert!(
                    limiter.run(remote.call()).await.is_ok(),
                    "a late load should get no error"
                );
            });
            async move {
                let get = caches.get(lookup, rt.entropy(), load);
                Deadline::after(&rt, ms(2_000)).run(&rt, get).await == Ok(true)
            }
        };
        let timeline = RUSH.run(&rt, call).await;
        [timeline.goodput(RUSH.during) / RUSH.capacity(), timeline.success_rate(80..100)]
    });
    assert!(during.median() >= 0.75 && after.median() >= 0.99);
}

#[test]
#[ignore = "slow"]
fn a_fixed_limit_behind_any_cache_survives_a_rush() {
    for lookup in [Lookup::One, Lookup::Many, Lookup::Layered] {
        assert_survives_a_rush("fixed", lookup, |rt| ConcurrencyLimiter::new(rt, 4).unwrap());
    }
}

#[test]
fn an_adaptive_limit_behind_a_cache_survives_a_rush() {
    assert_survives_a_rush("adaptive", Lookup::One, |rt| {
        AdaptiveConcurrency::new(rt, Adaptation::new().start(3)).unwrap()
    });
}

#[test]
fn a_resource_limit_behind_a_cache_survives_a_rush() {
    assert_survives_a_rush("resource", Lookup::One, |rt| {
        let rate = RateLimiter::new(rt, Rate::per_second(100).unwrap(), 10).unwrap();
        ResourceLimiter::new(ConcurrencyLimiter::new(rt, 4).unwrap(), rate)
    });
}

/// Loads a value in 10 ms, for a caller that waits for 100 ms, and returns whether it was served.
async fn get<R: Runtime>(rt: R, limiter: ConcurrencyLimiter, is_spawned: bool) -> bool {
    let cache = TtlCache::<(), ()>::new(&rt, 1).unwrap();
    let clock = rt.clone();
    let call = async move { limiter.run(async { clock.sleep(ms(10)).await }).await };
    let load = cache.get_or_load::<_, _, _, AcquireError, _>(&(), || async {
        if is_spawned { rt.spawn(call).await.unwrap() } else { call.await }
    });
    matches!(Deadline::after(&rt, ms(100)).run(&rt, load).await, Ok(Ok(())))
}

/// Starts 150 loads, with time for 70, and returns how many were served.
async fn overload<R: Runtime>(rt: &R, limiter: &ConcurrencyLimiter, is_spawned: bool) -> usize {
    let mut tasks = Vec::new();
    for _ in 0..150 {
        tasks.push(rt.spawn(get(rt.clone(), limiter.clone(), is_spawned)));
        rt.sleep(ms(4)).await;
    }
    join_all(tasks).await.into_iter().map(|served| usize::from(served.unwrap())).sum()
}

async fn only_loads_that_end_with_their_caller_are_reordered<R: Runtime>(rt: R) {
    let limiter = ConcurrencyLimiter::new(&rt, 1).unwrap();
    let served = overload(&rt, &limiter, false).await;
    assert!(served > 50, "only {served} were served");

    // In FIFO order, only the first loads have enough time.
    assert!(overload(&rt, &limiter, true).await < 20);
    assert!(overload(&rt, &limiter.admit_late_calls(), false).await < 20);
}

async fn a_load_keeps_its_turn_if_a_second_wait_could_time_out<R: Runtime>(rt: R) {
    let limiter = ConcurrencyLimiter::new(&rt, 1).unwrap();
    overload(&rt, &limiter, false).await;

    for (max_wait, is_served) in [(95, true), (105, false)] {
        let held = limiter.acquire().await.unwrap();
        let late = get(rt.clone(), limiter.clone().max_wait(ms(max_wait)).unwrap(), false);
        let next = async {
            rt.sleep(ms(1)).await;
            limiter.run(async { rt.sleep(ms(50)).await }).await.unwrap();
        };
        let release = async {
            rt.sleep(ms(85)).await;
            drop(held);
        };
        assert_eq!(futures::join!(late, next, release).0, is_served);
    }
    assert_eq!(limiter.stats().elapsed, 0);
}

async fn late_loads_return_every_permit<R: Runtime>(rt: R) {
    let limiter = ConcurrencyLimiter::new(&rt, 1).unwrap();
    overload(&rt, &limiter, false).await;
    let stats = limiter.stats();
    assert_eq!((stats.in_use, stats.waiting, stats.elapsed), (0, 0, 0));
}

#[test]
fn a_late_load_that_is_cancelled_leaves_the_queue() {
    let explore = Explore::new().seeds(0..3).cancel(Cancel::AtEveryAwait(WORKER));
    Sim::explore(explore, |rt| async move {
        let limiter = ConcurrencyLimiter::new(&rt, 1).unwrap();
        let late = get(rt.clone(), limiter.clone(), false);
        let start = rt.sleep(ms(400 + rt.entropy() % 50));
        let worker = rt.spawn_named(WORKER, start.then(|()| late));

        assert!(overload(&rt, &limiter, false).await > 50);
        let _cancelled = worker.await;
        assert_eq!((limiter.stats().in_use, limiter.stats().waiting), (0, 0));
    });
}
