//! The guide's advice for a cache whose origin can't serve all of its traffic.

use std::sync::Arc;

use mtaio::limit::ConcurrencyLimiter;
use mtaio::policy::{CircuitBreaker, Hedge, Policy};
use mtaio::{Runtime, RuntimeExt, TtlCache};
use mtaio_sim::Sim;
use mtaio_sim::net::Net;
use mtaio_test::ms;
use mtaio_test::overload::{Disturbance, Profile, Remote, Shape, Traffic, Unavailable};

use super::scores::measure_seeds;

const KEYS: u64 = 500;

/// The origin can handle 30 loads a second. It gets about 13, since most of the 50 calls are hits.
const TRAFFIC: Traffic = Traffic {
    service: Profile::new(6, 200, Shape::Tail(2.0)),
    finishes_abandoned: true,
    rate: 50.0,
    disturbance: Disturbance::Hang,
    during: 0..0,
    seconds: 210,
};

#[derive(Clone, Copy, Debug)]
enum Stalled {
    Process,
    Origin,
}

fn policy(rt: &Sim, is_limited: bool) -> Policy<Unavailable> {
    let breaker = CircuitBreaker::builder(rt).open_for(ms(5_000)).build().unwrap();
    let policy = Policy::builder(rt).hedge(Hedge::after(ms(350)).unwrap()).breaker(&breaker);
    if !is_limited {
        return policy.timeout(ms(1_000)).build().unwrap();
    }

    let limiter = ConcurrencyLimiter::new(rt, 6).unwrap().max_wait(ms(1_000)).unwrap();
    policy.concurrency_limit(&limiter).timeout(ms(1_000)).build().unwrap()
}

/// Returns the share of the calls that succeed before a stall of 30 s, and from a minute after it.
async fn success_rates(rt: Sim, stalled: Stalled, is_limited: bool) -> [f64; 2] {
    let host = Net::new(&rt).host("api");
    let cache = TtlCache::<u64, ()>::builder(10_000).default_ttl(ms(30_000)).build(&host).unwrap();
    // The cache is warm, and its entries expire at an even pace.
    for key in 0..KEYS {
        cache.insert(key, ());
        rt.sleep(ms(30_000 / KEYS)).await;
    }

    let shared = Arc::new((cache, policy(&rt, is_limited)));
    let call = |remote: Remote| {
        let shared = Arc::clone(&shared);
        let key = rt.entropy() % KEYS;
        let lookup = host.spawn(async move {
            let (cache, policy) = &*shared;
            let load = || policy.run(async move |_| remote.call().await.map(drop));
            cache.get_or_load(&key, load).await.is_ok()
        });
        async { lookup.await.unwrap() }
    };

    let during = match stalled {
        Stalled::Process => 0..0,
        Stalled::Origin => 60..90,
    };
    let stall = async {
        rt.sleep(ms(60_000)).await;
        if matches!(stalled, Stalled::Process) {
            host.stall(ms(30_000));
        }
    };
    let traffic = Traffic { during, ..TRAFFIC };
    let (timeline, ()) = futures::join!(traffic.run(&rt, call), stall);
    [timeline.success_rate(0..55), timeline.success_rate(150..210)]
}

fn medians(stalled: Stalled, is_limited: bool) -> [f64; 2] {
    let name = |time| format!("stalled {stalled:?}, limited: {is_limited}: served {time}");
    let scenario = async |rt| success_rates(rt, stalled, is_limited).await;
    measure_seeds(5, [&name("before"), &name("after")], scenario).map(|scores| scores.median())
}

#[test]
#[ignore = "slow"]
fn without_a_limit_the_origin_stays_overloaded_after_a_stall() {
    let [before, after] = medians(Stalled::Process, false);
    assert!(before >= 0.98 && after < 0.8);
}

#[test]
#[ignore = "slow"]
fn with_a_limit_on_its_loads_the_cache_fills_again_after_a_stall() {
    for stalled in [Stalled::Process, Stalled::Origin] {
        let [before, after] = medians(stalled, true);
        assert!(before >= 0.98 && after >= 0.98);
    }
}
