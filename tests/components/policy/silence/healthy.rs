//! Callers that leave a healthy service open nothing.

use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use futures::future::try_join_all;
use mtaio::limit::ConcurrencyLimiter;
use mtaio::policy::{Always, CircuitBreaker, Endpoints, Policy, PolicySettings};
use mtaio::time::{Deadline, timeout};
use mtaio::{Runtime, RuntimeExt};
use mtaio_sim::Sim;
use mtaio_test::callers::Callers;
use mtaio_test::{Probe, Rng, ms};

use super::{Guard, LIMIT, hedging, responding, secs, standard};

const PATIENT: Callers = Callers { every: ms(200), leave_after: secs(60), during: secs(60) };

/// Returns how often each component opens if each caller waits for `patience(number)`.
fn openings(every: Duration, latency: Duration, patience: fn(u64) -> Duration) -> Vec<u64> {
    Sim::run(0, |rt| async move {
        let dependency = responding(&rt, latency);
        let mut openings = Vec::new();
        for guard in Guard::all(&rt) {
            let call = async |number| timeout(&rt, patience(number), guard.call(&dependency)).await;
            let visits = Callers { every, ..PATIENT }.run(&rt, call).await;
            assert!(visits.arrived(..).failed > 20, "many callers should leave");
            openings.push(guard.opened());
        }
        openings
    })
}

#[test]
fn type_ahead_opens_nothing() {
    // Each keystroke cancels the previous search, until a word is complete.
    assert_eq!(
        openings(ms(150), ms(400), |key| if key % 99 == 0 { LIMIT } else { ms(150) }),
        [0; 3]
    );
    assert_eq!(
        openings(secs(1), ms(1_500), |key| if key % 8 == 0 { LIMIT } else { secs(1) }),
        [0; 3]
    );
}

#[test]
fn nine_of_ten_users_navigating_away_open_nothing() {
    let patience = |user| match Rng::new(user).below(10) {
        0 => LIMIT,
        n => ms(1_000 + 200 * n),
    };
    assert_eq!(openings(ms(100), secs(3), patience), [0; 3]);
}

#[test]
fn a_lone_client_opens_nothing_if_it_disconnects_within_a_tenth_of_the_limit() {
    assert_eq!(openings(ms(200), secs(3), |_| LIMIT / 10 - ms(1)), [0; 3]);
    assert!(!openings(ms(200), secs(3), |_| LIMIT / 10).contains(&0));
}

#[test]
fn hedges_that_lose_are_no_failures() {
    for winner in 0..3 {
        Sim::run(0, |rt| async move {
            let policy = standard(&rt).max_silence(secs(1)).unwrap();
            policy.apply(&PolicySettings { budget: None, ..hedging(secs(1)) }).unwrap();
            let [fast, slow] = [secs(4), secs(9)].map(|latency| responding(&rt, latency));
            let call = async |_| {
                let sent = AtomicU32::new(0);
                let is_winner = || sent.fetch_add(1, Ordering::Relaxed) == winner;
                policy.run(|_| if is_winner() { fast.call() } else { slow.call() }).await
            };

            let callers = Callers { every: secs(3), ..PATIENT };
            callers.run(&rt, call).await.assert_served(..);
            assert_eq!((slow.calls(), policy.breaker_stats().unwrap().failures), (40, 0));
        });
    }
}

#[test]
fn an_endpoint_that_only_gets_losing_hedges_is_not_ejected() {
    Sim::run(0, |rt| async move {
        let hosts = Endpoints::in_order([responding(&rt, secs(3)), responding(&rt, secs(3))]);
        let hosts = hosts.max_silence(LIMIT).build(&rt).unwrap();
        let policy = standard(&rt);
        policy.apply(&PolicySettings { budget: None, ..hedging(ms(1_600)) }).unwrap();

        let call = async |_| hosts.run(&policy, async |host, _| host.call().await).await;
        PATIENT.run(&rt, call).await.assert_served(..);
        let backup = &hosts.stats().endpoints[1];
        assert_eq!((backup.attempts, backup.ejections), (300, 0));
    });
}

#[test]
fn time_in_the_queue_of_the_policys_limiter_does_not_count() {
    // Callers leave after 3 s, so they wait 2 s for the service, or 0.5 s, or not at all.
    for (queued, opens) in [(secs(1), true), (ms(2_500), false), (secs(4), false)] {
        Sim::run(0, |rt| async move {
            let limiter = ConcurrencyLimiter::new(&rt, 1).unwrap();
            let policy = Policy::builder(&rt)
                .settings(&PolicySettings::default(), Always)
                .unwrap()
                .concurrency_limit(&limiter);
            let policy = policy.build().unwrap().max_silence(LIMIT).unwrap();
            let guard = Guard::Policy(policy);
            let dependency = responding(&rt, secs(5));

            for round in 0..40 {
                let permit = limiter.try_acquire().unwrap();
                let release = async {
                    rt.sleep(queued).await;
                    drop(permit);
                };
                let deadline = Deadline::after(&rt, if round % 2 == 0 { secs(3) } else { LIMIT });
                let call = timeout(&rt, secs(3), deadline.run(&rt, guard.call(&dependency)));
                let _ = futures::join!(release, call);
            }
            assert_eq!(guard.opened() > 0, opens, "{queued:?}");
        });
    }
}

#[test]
fn a_healthy_call_reads_no_clock_even_if_it_waits_for_a_limiter() {
    Sim::run(0, |rt| async move {
        let probe = Probe::new(&rt);
        let breaker = CircuitBreaker::builder(&probe).max_silence(LIMIT).build().unwrap();
        let limiter = ConcurrencyLimiter::new(&rt, 1).unwrap();
        let policy =
            Policy::builder(&rt).breaker(&breaker).concurrency_limit(&limiter).build().unwrap();
        let dependency = responding(&rt, secs(1));

        // A silence that has ended leaves no cost behind.
        drop(breaker.try_begin());
        breaker.try_begin().unwrap().success();

        let reads = probe.counts().now;
        let start = rt.now();
        try_join_all((0..5).map(|_| policy.run(|_| dependency.call()))).await.unwrap();
        assert_eq!((probe.counts().now, rt.now() - start), (reads, secs(5)));
    });
}
