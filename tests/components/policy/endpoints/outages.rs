//! Three endpoints that are down, slow and throttling in turn, under steady traffic.

use std::sync::atomic::{AtomicU64, Ordering};

use futures::future::join_all;
use mtaio::policy::{Endpoints, Hedge, Policy, Retry, RetryBudget};
use mtaio::{Instant, Runtime, RuntimeExt};
use mtaio_sim::{Explore, Sim};
use mtaio_test::{FAULTS, first_seeds, is_soak, ms};

use super::{Calls, DOWN, Fault, Mode, Servers, throttles};

const HEALTHY: Mode = Mode::Up(20);
const FAULTY: [Mode; 4] =
    [DOWN, Mode::Up(5_000), throttles(2_000), Mode::Fails(Fault::Throttled(None))];

const PHASE: u64 = 15_000;
const PHASES: u64 = 8;
/// The time between calls.
const GAP: u64 = 100;

/// Each phase has one healthy endpoint, and the others have different faults. The last phases are all healthy, for as
/// long as the longest ejection.
fn phases(rt: &Sim) -> Vec<[Mode; 3]> {
    let draw = |below: u64| (rt.entropy() % below) as usize;
    let faulty = (0..PHASES).map(|_| {
        let (fault, mut modes) = (draw(4), [HEALTHY; 3]);
        modes[0] = FAULTY[fault];
        modes[1] = FAULTY[(fault + 1 + draw(3)) % 4];
        modes.rotate_right(draw(3));
        modes
    });
    faulty.chain([[HEALTHY; 3]; 3]).collect()
}

async fn scenario(rt: Sim, is_balanced: bool, is_hedged: bool) {
    let (phases, servers) = (phases(&rt), Servers::new(&rt, &[HEALTHY; 3]));
    let endpoints = if is_balanced { Endpoints::least_busy(0..3) } else { servers.builder() };
    let endpoints = endpoints.max_ejection(ms(2 * PHASE)).build(&rt).unwrap();
    let budget = RetryBudget::builder(0.2).min_per_second(10).build().unwrap();
    let retry = Retry::builder().only_retryable().budget(&budget).build().unwrap();
    let policy = Policy::builder(&rt).deadline(ms(10_000)).retry(retry);
    let policy: Calls = if is_hedged {
        let hedge = Hedge::after(ms(200)).unwrap().budget(&budget);
        policy.hedge(hedge).timeout(ms(1_000)).build().unwrap()
    } else {
        policy.timeout(ms(1_000)).build().unwrap()
    };

    let phase_at = |time: Instant| (time - Instant::ZERO).as_millis() as usize / PHASE as usize;
    let end = phases.len() as u64 * PHASE;
    let mut calls = Vec::new();
    for time in (0..end).step_by(GAP as usize) {
        rt.sleep_until(Instant::ZERO + ms(time)).await;
        *servers.modes.lock().unwrap() = phases[phase_at(rt.now())].to_vec();
        let (servers, endpoints, policy) = (servers.clone(), endpoints.clone(), policy.clone());
        calls.push(rt.spawn(async move {
            let start = servers.rt.now();
            let attempts = AtomicU64::new(0);
            let call = endpoints.run(&policy, async |server, _| {
                attempts.fetch_add(1, Ordering::Relaxed);
                servers.respond(*server).await
            });
            let reply = call.await;
            (reply, attempts.into_inner(), start, servers.rt.now())
        }));
    }

    let total = calls.len() as u64;
    let mut calls_with_retries = 0;
    for call in join_all(calls).await {
        let (reply, attempts, start, end) = call.unwrap();
        calls_with_retries += u64::from(attempts > 1);
        // An endpoint is healthy for a call if it is so throughout, and was for the 4 s before. Its last
        // `Retry-After` lasts 2 s, and the calls that had no healthy endpoint until then may have drained the budget.
        let during = &phases[phase_at(start - ms(4_000))..=phase_at(end).min(phases.len() - 1)];
        let has_healthy = (0..3).any(|server| during.iter().all(|modes| modes[server] == HEALTHY));
        assert!(reply.is_ok() || !has_healthy, "{reply:?} at {start:?} during {during:?}");
    }
    let log = servers.log();
    let retries = log.len() as u64 - total;
    // At most one retry of each call is free.
    let charged = retries - calls_with_retries;
    assert!(charged <= budget.stats().granted, "{charged} retries, {:?}", budget.stats());
    assert!(retries > 0 && retries <= total / 2, "{retries} retries for {total} calls");

    let mut recent: Vec<_> = log[log.len() - 100..].iter().map(|(server, _)| *server).collect();
    recent.sort_unstable();
    recent.dedup();
    assert_eq!(recent, if is_balanced { &[0, 1, 2][..] } else { &[0] });
}

#[test]
#[ignore = "slow"]
fn no_call_fails_while_an_endpoint_is_healthy_and_traffic_returns_afterwards() {
    let seeds = if is_soak() { 200 } else { 2 };
    for (is_balanced, is_hedged) in [(false, false), (false, true), (true, false), (true, true)] {
        let explore = Explore::new().seeds(first_seeds(seeds)).faults(FAULTS);
        Sim::explore(explore, |rt| scenario(rt, is_balanced, is_hedged));
    }
}
