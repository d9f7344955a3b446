//! A hang is noticed, and calls are served again once it ends.

use std::time::Duration;

use futures::stream;
use mtaio::policy::{CircuitBreaker, Endpoints, Policy, PolicySettings};
use mtaio::time::Deadline;
use mtaio::{Runtime, TtlCache};
use mtaio_sim::Sim;
use mtaio_test::callers::{Callers, Dependency, Tally};
use mtaio_test::{in_virtual_time, ms};

use super::{Guard, LIMIT, hedging, responding, secs, standard};

const CALLERS: Callers = Callers { every: ms(500), leave_after: secs(2), during: secs(60) };

/// Hangs for the first 40 s of the [`CALLERS`].
fn hanging(rt: &impl Runtime) -> Dependency {
    Dependency::new(rt, ms(50), Duration::ZERO..secs(40))
}

in_virtual_time!(
    seeds = 1;
    #[ignore = "slow"]
    few_callers_wait_in_vain_during_a_long_hang,
);

async fn few_callers_wait_in_vain_during_a_long_hang<R: Runtime>(rt: R) {
    let hang = secs(30)..secs(330);
    for guard in Guard::all(&rt) {
        let dependency = Dependency::new(&rt, ms(50), hang.clone());
        let callers = Callers { every: ms(200), during: secs(400), ..CALLERS };
        let visits = callers.run(&rt, async |_| guard.call(&dependency).await).await;

        let tally = visits.arrived(hang.clone());
        match guard {
            Guard::Endpoints(..) => assert!(tally.served * 100 >= tally.total() * 95, "{tally:?}"),
            _ => assert!(tally.left * 100 <= tally.total() * 15, "{tally:?}"),
        }
        visits.assert_served(hang.end + secs(8)..);

        let calls = dependency.calls();
        guard.call(&dependency).await.unwrap();
        assert_eq!(dependency.calls(), calls + 1, "calls should return to the dependency");
    }
}

#[test]
fn without_the_limit_every_caller_waits_in_vain() {
    Sim::run(0, |rt| async move {
        let hosts = || Endpoints::in_order(0..2).max_silence(None).build(&rt).unwrap();
        for guard in [
            Guard::Breaker(CircuitBreaker::builder(&rt).build().unwrap()),
            Guard::Policy(standard(&rt)),
            Guard::Endpoints(hosts(), standard(&rt)),
            // The policy's breaker would block the healthy endpoint too.
            Guard::Endpoints(hosts(), standard(&rt).max_silence(LIMIT).unwrap()),
        ] {
            let dependency = hanging(&rt);
            let visits = CALLERS.run(&rt, async |_| guard.call(&dependency).await).await;
            assert_eq!(visits.arrived(..secs(40)), Tally { served: 0, failed: 0, left: 80 });
            visits.assert_served(secs(40)..);
        }
    });
}

#[test]
fn a_callers_deadline_counts_like_a_disconnect() {
    Sim::run(0, |rt| async move {
        for guard in Guard::all(&rt) {
            let dependency = hanging(&rt);
            let call = async |_| {
                let deadline = Deadline::after(&rt, ms(1_500));
                deadline.run(&rt, guard.call(&dependency)).await.map_err(drop)?
            };
            CALLERS.run(&rt, call).await.assert_served(secs(48)..);
            assert!(guard.opened() > 0, "{guard:?}");
        }
    });
}

#[test]
fn the_limit_outlasts_a_reload_that_enables_the_breaker_and_a_hedge() {
    Sim::run(0, |rt| async move {
        let policy = standard(&rt);
        policy.apply(&PolicySettings { breaker: None, ..PolicySettings::default() }).unwrap();
        let guard = Guard::Policy(policy.clone().max_silence(LIMIT).unwrap());

        let dependency = hanging(&rt);
        let call = async |_| {
            policy.apply(&hedging(ms(500))).unwrap();
            guard.call(&dependency).await
        };
        CALLERS.run(&rt, call).await.assert_served(secs(48)..);
        assert!(guard.opened() > 0);
    });
}

#[test]
fn an_endpoint_that_joins_later_has_the_limit() {
    Sim::run(0, |rt| async move {
        let hosts = Endpoints::in_order([1]).build(&rt).unwrap();
        hosts.replace(0..2).unwrap();
        let guard = Guard::Endpoints(hosts, standard(&rt));

        let dependency = hanging(&rt);
        CALLERS.run(&rt, async |_| guard.call(&dependency).await).await;
        assert!(guard.opened() > 0);
    });
}

#[test]
fn if_all_endpoints_hang_calls_soon_find_the_one_that_recovers() {
    for recovery in [100, 120, 140].map(secs) {
        Sim::run(0, |rt| async move {
            let hosts = [secs(999), recovery].map(|end| Dependency::new(&rt, ms(50), secs(0)..end));
            let hosts = Endpoints::in_order(hosts).max_silence(LIMIT).build(&rt).unwrap();
            let policy = standard(&rt);

            let callers = Callers { during: recovery + secs(30), ..CALLERS };
            let call = async |_| hosts.run(&policy, async |host, _| host.call().await).await;
            let tally = callers.run(&rt, call).await.arrived(recovery + secs(5)..);
            assert!(tally.served + 1 >= tally.total(), "only a probe should be lost: {tally:?}");
        });
    }
}

#[test]
fn a_stream_is_silent_only_until_its_first_item() {
    Sim::run(0, |rt| async move {
        let breaker = CircuitBreaker::builder(&rt).max_silence(LIMIT).build().unwrap();
        let policy = Policy::builder(&rt).breaker(&breaker).build().unwrap();
        let open = async |dependency: &Dependency| {
            policy.run_stream(|_| async { Ok(stream::once(dependency.call())) }).await
        };

        // One caller in ten gets a first item, and holds its stream until it leaves.
        let dependencies = [ms(50), secs(5)].map(|latency| responding(&rt, latency));
        let hold = async |number| {
            let _stream = open(&dependencies[usize::from(number % 10 > 0)]).await;
            std::future::pending::<Result<(), ()>>().await
        };
        CALLERS.run(&rt, hold).await;
        assert_eq!((breaker.stats().opened, breaker.stats().failures), (0, 0));

        let dependency = hanging(&rt);
        CALLERS.run(&rt, async |_| open(&dependency).await).await.assert_served(secs(48)..);
        assert!(breaker.stats().opened > 0);
    });
}

#[test]
fn a_hang_is_noticed_behind_get_or_load() {
    for (keys, every) in [(1, ms(50)), (1, ms(500)), (1_000, ms(500))] {
        Sim::run(0, |rt| async move {
            let cache = TtlCache::<u64, ()>::new(&rt, 1_000).unwrap();
            let policy = standard(&rt).max_silence(LIMIT).unwrap();
            let dependency = hanging(&rt);

            let load = || policy.run(|_| dependency.call());
            let call = async |number: u64| cache.get_or_load(&(number % keys), load).await;
            let visits = Callers { every, ..CALLERS }.run(&rt, call).await;
            visits.assert_served(secs(48)..);
            assert!(policy.breaker_stats().unwrap().opened > 0, "{keys} keys, every {every:?}");
        });
    }
}
