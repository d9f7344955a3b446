//! An adaptive limit returns to its service's capacity once a slowdown or a stall has ended.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};

use mtaio::limit::{Adaptation, AdaptiveConcurrency};
use mtaio::policy::Policy;
use mtaio::{Runtime, RuntimeExt};
use mtaio_sim::Sim;
use mtaio_sim::net::Net;
use mtaio_test::ms;
use mtaio_test::overload::Shape::Tail;
use mtaio_test::overload::{Disturbance, Profile, Service, Traffic};

use super::scores::{Scores, measure_seeds};

/// Returns the seconds from the end of a slowdown until 85% of the calls succeed for good.
///
/// The service is at half of its capacity, and three times slower for two minutes. Then its traffic
/// rises to 70% of the capacity.
async fn recovery_from_a_slowdown(rt: Sim) -> f64 {
    const USUAL: Profile = Profile::new(16, 1_500, Tail(3.5));
    const SLOW: Profile = Profile::new(16, 4_500, Tail(3.5));
    let capacity = 16.0 / 1.5;
    let traffic = Traffic {
        service: USUAL,
        finishes_abandoned: true,
        rate: 0.5 * capacity,
        disturbance: Disturbance::Rush(0.7 * capacity),
        during: 240..600,
        seconds: 600,
    };

    let limiter = AdaptiveConcurrency::new(&rt, Adaptation::new()).unwrap();
    let policy = Policy::builder(&rt).concurrency_limit(&limiter.max_wait(ms(1_000)).unwrap());
    let policy = Arc::new(policy.timeout(ms(8_000)).build().unwrap());

    // `Traffic` has only one disturbance, so the slowdown needs a service of its own.
    let service = Service::new(&rt, USUAL);
    let start = rt.now();
    let call = |_| {
        let is_slow = (120..240).contains(&(rt.now() - start).as_secs());
        service.set(if is_slow { SLOW } else { USUAL });

        let rt = rt.clone();
        let service = service.clone();
        let attempt = async move |_| {
            let service = service.clone();
            let work = rt.spawn_isolated(async move { service.call().await });
            work.detach_on_drop().await.unwrap()
        };
        let policy = Arc::clone(&policy);
        async move { policy.run(attempt).await.is_ok() }
    };
    let timeline = traffic.run(&rt, call).await;

    let is_bad = |second: &usize| timeline.success_rate(*second..second + 10) < 0.85;
    let last_bad = traffic.during.clone().step_by(10).rfind(is_bad);
    last_bad.map_or(0.0, |second| (second + 10 - traffic.during.start) as f64)
}

#[test]
#[ignore = "slow"]
fn the_limit_regrows_within_a_minute_after_slow_calls_were_three_times_slower() {
    // Single seeds can take minutes, so a median needs all nine.
    let runs = (0..9).map(|seed| Sim::run(seed, recovery_from_a_slowdown));
    let mut seconds = Scores(runs.collect());
    seconds.0.sort_by(f64::total_cmp);

    println!("seconds to recover from a slowdown: {:?}", seconds.0);
    assert!(seconds.median() < 60.0);
}

#[test]
fn calls_that_span_a_stall_of_the_process_do_not_lower_the_goodput() {
    let [goodput] = measure_seeds(9, ["goodput after a stall"], async |rt| {
        // It can handle 60 calls a second.
        let service = Service::new(&rt, Profile::new(30, 500, Tail(3.5)));
        let host = Net::new(&rt).host("api");
        let limiter = AdaptiveConcurrency::new(&host, Adaptation::new()).unwrap();
        let served = Arc::new(AtomicU32::new(0));

        let caller = |_| {
            let service = service.clone();
            let limiter = limiter.clone();
            let served = Arc::clone(&served);
            host.spawn(async move {
                while limiter.run(service.call()).await.is_ok() {
                    served.fetch_add(1, Ordering::Relaxed);
                }
            })
        };
        let _callers = Vec::from_iter((0..100).map(caller));
        rt.sleep(ms(60_000)).await;

        host.stall(ms(600_000));
        served.store(0, Ordering::Relaxed);
        rt.sleep(ms(600_000 + 100_000)).await;
        [f64::from(served.load(Ordering::Relaxed)) / (100.0 * 60.0)]
    });
    assert!(goodput.0[0] >= 0.88, "every seed should use most of the capacity");
}
