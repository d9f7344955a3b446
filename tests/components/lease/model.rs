//! Several instances make random calls while their connections fail at random. The guarantees hold
//! throughout, and every instance recovers.

use std::assert_matches;
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::time::Duration;

use futures::future::{join, join_all, select};
use mtaio::lease::{Lease, Once};
use mtaio::time::timeout;
use mtaio::{Instant, Runtime, RuntimeExt};
use mtaio_sim::{Explore, Sim};
use mtaio_test::{FAULTS, Rng, ms, scaled};

use super::store::{Bug, Mode, Server, Store};
use super::{Resource, SECOND, TTL};

/// When the faults and the random calls end.
const END: Duration = ms(60_000);
const MODES: [Mode; 8] = [
    Mode::Down,
    Mode::Rejects,
    Mode::Hangs,
    Mode::LosesReply,
    Mode::SlowReply(ms(900)),
    Mode::SlowReply(TTL),
    Mode::SlowRequest(ms(900)),
    Mode::SlowRequest(TTL),
];

fn explore(seeds: u64) -> Explore {
    Explore::new().seeds(0..seeds).faults(FAULTS.wall_clock_jumps(10 * TTL))
}

#[test]
#[ignore = "slow"]
fn leases_stay_exclusive_under_faults() {
    let losses = Cell::new(0);
    Sim::explore(explore(scaled(500)), async |rt| {
        let lost = leases(rt, None).await;
        losses.set(losses.get() + lost);
    });
    assert!(losses.get() > 0, "the faults should be bad enough to lose a lease");
}

#[test]
fn an_id_is_claimed_at_most_once_per_ttl_under_faults() {
    Sim::explore(explore(scaled(250)), |rt| claims(rt, None));
}

#[test]
fn a_faulty_store_fails_the_checks() {
    fn assert_fails<F: Future>(scenario: fn(Sim, Option<Bug>) -> F, bug: Bug, message: &str) {
        let run = |seed| Sim::try_run(seed, |rt| scenario(rt, Some(bug))).err();
        let failure = (0..100).find_map(run).expect("a seed should find the bug");
        assert!(failure.to_string().contains(message), "{bug:?}: {failure}");
    }

    assert_fails(leases, Bug::ExpiresEarly, "holders should not overlap");
    assert_fails(leases, Bug::ReusesFences, "fencing tokens should grow");
    assert_fails(leases, Bug::NeverExpires, "the lease should recover");
    assert_fails(claims, Bug::ExpiresEarly, "claims should not overlap");
    assert_fails(claims, Bug::NeverExpires, "the claim should expire");
}

/// Returns how many leases were lost.
async fn leases(rt: Sim, bug: Option<Bug>) -> u64 {
    let server = Server::with_bug(&rt, bug);
    let resource = Resource::default();
    let instances = [rt.entropy(), rt.entropy(), rt.entropy()].map(async |seed| {
        let store = server.connect();
        let lease = store.lease();
        under_faults(&rt, &store, seed, async |rng| use_lease(&rt, &lease, &resource, rng).await)
            .await;
        lease
    });
    let leases = join_all(instances).await;

    settle(&rt).await;
    for lease in &leases {
        let work = lease.run(async |fence| drop(resource.enter(fence)));
        let result = timeout(&rt, ms(1), work).await;
        assert_matches!(result, Ok(Ok(())), "the lease should recover: {result:?}");
        assert!(lease.stats().is_reachable && !lease.stats().is_held, "{lease:?}");
    }
    leases.iter().map(|lease| lease.stats().lost).sum()
}

/// Holds the lease for a random time, unless the caller leaves first.
async fn use_lease(rt: &Sim, lease: &Lease, resource: &Resource, rng: &mut Rng) {
    let duration = rng.pick(&[ms(0), SECOND, TTL, 2 * TTL]);
    let patience = rng.pick(&[ms(100), TTL, 3 * TTL]);
    let work = async |fence| {
        let _user = resource.enter(fence);
        rt.sleep(duration).await;
    };
    let call = async {
        if rng.below(2) == 0 {
            lease.run(work).await.ok();
        } else if let Ok(Some(held)) = lease.try_acquire().await {
            held.run(work(held.fence())).await.ok();
        }
    };
    select(Box::pin(call), Box::pin(rt.sleep(patience))).await;
}

async fn claims(rt: Sim, bug: Option<Bug>) {
    const IDS: [&str; 3] = ["monday", "tuesday", "wednesday"];
    let server = Server::with_bug(&rt, bug);
    // The model: the time before which nobody else may claim each id.
    let claimed_until = RefCell::new(BTreeMap::new());
    let instances = [rt.entropy(), rt.entropy(), rt.entropy()].map(async |seed| {
        let store = server.connect();
        let once = Once::builder(&store, "mail").ttl(TTL).build(&rt).expect("valid settings");
        let call = async |rng: &mut Rng| {
            let id = rng.pick(&IDS);
            let sent = rt.now();
            let Ok(Some(claim)) = once.claim(id).await else { return };
            let earlier = claimed_until.borrow_mut().insert(id, sent + TTL);
            assert!(earlier <= Some(rt.now()), "claims should not overlap: {id}");

            if rng.below(2) == 0 {
                claimed_until.borrow_mut().remove(id);
                claim.release().await.ok();
            }
        };
        under_faults(&rt, &store, seed, call).await;
        once
    });
    let instances = join_all(instances).await;

    settle(&rt).await;
    for (once, id) in instances.iter().zip(IDS) {
        assert_matches!(once.claim(id).await, Ok(Some(_)), "the claim should expire: {id}");
    }
}

/// Makes calls until [`END`], while `store` alternates between health and random faults.
async fn under_faults(rt: &Sim, store: &Store, seed: u64, call: impl AsyncFn(&mut Rng)) {
    let calls = async {
        let mut rng = Rng::new(seed);
        while rt.now() < Instant::ZERO + END {
            rt.sleep(ms(rng.below(3_000))).await;
            call(&mut rng).await;
        }
    };
    let faults = async {
        let mut rng = Rng::new(!seed);
        while rt.now() < Instant::ZERO + END {
            rt.sleep(ms(rng.below(10_000))).await;
            store.set(rng.pick(&MODES));
            rt.sleep(ms(rng.below(15_000))).await;
            store.set(Mode::Up);
        }
    };
    join(calls, faults).await;
}

/// Waits for the slowest request to arrive, and for what it acquired to expire.
async fn settle(rt: &Sim) {
    rt.sleep(2 * TTL + SECOND).await;
}
