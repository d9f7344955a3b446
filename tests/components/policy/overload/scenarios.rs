//! Overloads with known outcomes. Each asserts the median over the seeds.

use std::sync::Arc;

use mtaio::limit::{
    Adaptation, AdaptiveConcurrency, ConcurrencyLimiter, Limiter, Outcome, Rate, RateLimiter,
    ResourceLimiter,
};
use mtaio::policy::{CircuitBreaker, Hedge, Policy, Retry};
use mtaio::{Runtime, RuntimeExt};
use mtaio_sim::Sim;
use mtaio_test::ms;
use mtaio_test::overload::Disturbance::{Hang, LostWorkers, Rush, SlowSpell};
use mtaio_test::overload::Shape::{Misses, Tail};
use mtaio_test::overload::{
    GUIDE_RUSH, Patience, Profile, Remote, Service, Timeline, Traffic, Unavailable, guide_rush,
};

use super::scores::measure;

type Calls = Policy<Unavailable>;

const UNLIMITED: u32 = 10_000;

/// A service that can handle 35 calls a second gets 20, and 50 for two minutes.
const RUSH: Traffic = Traffic {
    service: Profile::new(14, 400, Tail(3.0)),
    finishes_abandoned: true,
    rate: 20.0,
    disturbance: Rush(50.0),
    during: 30..150,
    seconds: 270,
};

async fn send(rt: &Sim, traffic: &Traffic, policy: Calls) -> Timeline {
    let policy = Arc::new(policy);
    let call = |remote: Remote| {
        let policy = Arc::clone(&policy);
        async move { policy.run(async move |_| remote.call().await).await.is_ok() }
    };
    traffic.run(rt, call).await
}

fn limited<P: Limiter + Clone>(rt: &Sim, limiter: &P) -> Calls {
    let policy = Policy::builder(rt).deadline(ms(5_000)).concurrency_limit(limiter);
    policy.timeout(ms(2_000)).build().unwrap()
}

fn adaptive(rt: &Sim) -> AdaptiveConcurrency {
    AdaptiveConcurrency::new(rt, Adaptation::new()).unwrap()
}

fn assert_survives_a_rush(name: &str, min_goodput: f64, policy: fn(&Sim) -> Calls) {
    for finishes_abandoned in [true, false] {
        let traffic = Traffic { finishes_abandoned, ..RUSH };
        let name = format!("{name}, finishes abandoned work: {finishes_abandoned}");
        let names = [format!("{name}: goodput in a rush"), format!("{name}: served after it")];
        let [during, after] = measure([&names[0], &names[1]], async |rt| {
            let timeline = send(&rt, &traffic, policy(&rt)).await;
            [timeline.goodput(30..150) / traffic.capacity(), timeline.success_rate(180..270)]
        });
        assert!(during.median() >= min_goodput && after.median() >= 0.99);
    }
}

#[test]
#[ignore = "slow"]
fn a_fixed_limit_keeps_the_goodput_in_a_rush() {
    assert_survives_a_rush("fixed", 0.95, |rt| {
        limited(rt, &ConcurrencyLimiter::new(rt, 14).unwrap())
    });
}

#[test]
#[ignore = "slow"]
fn an_adaptive_limit_keeps_most_of_the_goodput_in_a_rush() {
    assert_survives_a_rush("adaptive", 0.85, |rt| limited(rt, &adaptive(rt)));
}

#[test]
#[ignore = "slow"]
fn a_resource_limit_keeps_the_goodput_in_a_rush() {
    assert_survives_a_rush("resource", 0.95, |rt| {
        let rate = RateLimiter::new(rt, Rate::per_second(100).unwrap(), 10).unwrap();
        limited(rt, &ResourceLimiter::new(ConcurrencyLimiter::new(rt, 14).unwrap(), rate))
    });
}

#[test]
#[ignore = "slow"]
fn the_guides_policy_survives_a_rush_with_a_deadline_or_max_wait() {
    for patience in [Patience::Deadline, Patience::Caller(Some(ms(1_000)))] {
        let names = ["goodput in a rush", "served after it"]
            .map(|name| format!("guide, {patience:?}: {name}"));
        let [during, after] = measure([&names[0], &names[1]], async |rt| {
            let timeline = guide_rush(&rt, patience).await.unwrap();
            let goodput = timeline.goodput(GUIDE_RUSH.during) / GUIDE_RUSH.capacity();
            [goodput, timeline.success_rate(120..180)]
        });
        assert!(during.median() >= 0.95 && after.median() >= 0.99);
    }
}

/// The quick calls succeed even at the end of the queue, and outnumber what the service could do otherwise.
#[test]
#[ignore = "slow"]
fn quick_calls_are_not_rejected_if_they_raise_the_goodput() {
    let traffic = Traffic {
        service: Profile::new(14, 400, Misses { rate: 0.6, cost: 200.0 }),
        finishes_abandoned: false,
        disturbance: Rush(140.0),
        during: 10..70,
        seconds: 70,
        ..RUSH
    };
    let [goodput] = measure(["quick calls: goodput"], async |rt| {
        let policy = limited(&rt, &ConcurrencyLimiter::new(&rt, 14).unwrap());
        [send(&rt, &traffic, policy).await.goodput(20..65) / traffic.capacity()]
    });
    assert!(goodput.median() >= 1.4);
}

#[test]
fn a_breaker_opens_if_the_service_behind_a_full_queue_hangs() {
    let service = Profile::new(4, 100, Tail(3.0));
    let traffic =
        Traffic { service, rate: 10.0, disturbance: Hang, during: 30..90, seconds: 150, ..RUSH };
    let [opened, after] = measure(["hang: opened", "hang: served after it"], async |rt| {
        let breaker = CircuitBreaker::builder(&rt).build().unwrap();
        let policy = Policy::builder(&rt)
            .deadline(ms(5_000))
            .retry(Retry::builder().any_error().build().unwrap())
            .breaker(&breaker)
            .concurrency_limit(&ConcurrencyLimiter::new(&rt, 4).unwrap())
            .timeout(ms(1_000));
        let timeline = send(&rt, &traffic, policy.build().unwrap()).await;
        [breaker.stats().opened as f64, timeline.success_rate(120..150)]
    });
    assert!(opened.0[0] >= 1.0 && after.median() >= 0.99);
}

#[test]
#[ignore = "slow"]
fn a_slow_spell_does_not_throttle_an_unlimited_service() {
    let traffic = Traffic {
        service: Profile::new(UNLIMITED, 400, Tail(4.0)),
        disturbance: SlowSpell(4.0),
        during: 60..90,
        seconds: 90 + 1_200,
        ..RUSH
    };
    let [lost] = measure(["slow spell: lost after it"], async |rt| {
        let policy = Policy::builder(&rt).deadline(ms(5_000)).concurrency_limit(&adaptive(&rt));
        let timeline = send(&rt, &traffic, policy.build().unwrap()).await;
        [1.0 - timeline.success_rate(90..traffic.seconds)]
    });
    assert!(lost.median() < 0.01);
}

#[test]
#[ignore = "slow"]
fn an_adaptive_limit_falls_if_the_deadline_cuts_off_every_call() {
    let traffic = Traffic {
        service: Profile::new(40, 200, Tail(2.0)),
        rate: 100.0,
        disturbance: LostWorkers(10),
        during: 20..140,
        seconds: 140,
        ..RUSH
    };
    let [goodput] = measure(["lost workers: calls per second"], async |rt| {
        let limiter = adaptive(&rt).max_waiting(0);
        let policy = Policy::builder(&rt).deadline(ms(1_000)).concurrency_limit(&limiter);
        [send(&rt, &traffic, policy.build().unwrap()).await.goodput(50..140)]
    });
    assert!(goodput.median() >= 38.0);
}

#[test]
#[ignore = "slow"]
fn routes_that_hang_do_not_throttle_the_healthy_ones() {
    let service = Profile::new(UNLIMITED, 100, Tail(2.0));
    let traffic = Traffic { service, rate: 1.5, during: 0..0, seconds: 150, ..RUSH };
    let [lost] = measure(["partial outage: healthy calls lost"], async |rt| {
        let limiter = adaptive(&rt).max_waiting(0);
        let policy = Policy::builder(&rt).deadline(ms(1_000)).concurrency_limit(&limiter);
        let policy = Arc::<Calls>::new(policy.build().unwrap());
        let hanging = Traffic {
            rate: 9.0 * traffic.rate,
            disturbance: Hang,
            during: 30..150,
            ..traffic.clone()
        };

        let call = |remote: Remote| {
            let policy = Arc::clone(&policy);
            async move { policy.run(async move |_| remote.call().await).await.is_ok() }
        };
        let (healthy, _) = futures::join!(traffic.run(&rt, call), hanging.run(&rt, call));
        [1.0 - healthy.success_rate(30..150)]
    });
    assert!(lost.median() <= 0.1);
}

#[test]
#[ignore = "slow"]
fn hiccups_do_not_make_an_adaptive_limit_reject_calls() {
    let [rejected] = measure(["hiccups: rejections in 36,000"], async |rt| {
        let usual = Profile::new(UNLIMITED, 100, Tail(2.0));
        let service = Service::new(&rt, usual);
        let limiter = adaptive(&rt);
        let traffic = Traffic { rate: 200.0, during: 0..0, seconds: 180, ..RUSH };
        let start = rt.now();

        let call = |_| {
            let is_slow = (rt.now() - start).as_secs() % 30 >= 27;
            service.set(Profile { mean: ms(if is_slow { 150 } else { 100 }), ..usual });
            let (service, limiter) = (service.clone(), limiter.clone());
            async move {
                let Ok(permit) = limiter.try_acquire() else { return false };
                service.call().await.unwrap();
                limiter.complete(permit, Outcome::Success);
                true
            }
        };
        [36_000.0 * (1.0 - traffic.run(&rt, call).await.success_rate(5..180))]
    });
    assert!(rejected.median() <= 40.0);
}

#[test]
#[ignore = "slow"]
fn max_wait_keeps_a_rate_limit_useful_under_a_deadline() {
    let service = Profile::new(UNLIMITED, 200, Tail(3.0));
    let traffic = Traffic { service, rate: 100.0, during: 0..0, seconds: 40, ..RUSH };
    let [served] = measure(["rate limit: served"], async |rt| {
        let rate = RateLimiter::new(&rt, Rate::per_second(50).unwrap(), 10).unwrap();
        let rate = rate.max_wait(ms(1_000)).unwrap();
        let policy = Policy::builder(&rt).deadline(ms(5_000)).rate_limit(&rate);
        [send(&rt, &traffic, policy.build().unwrap()).await.success_rate(10..40)]
    });
    assert!(served.median() >= 0.45);
}

#[test]
#[ignore = "slow"]
fn hedges_do_not_throttle_a_healthy_service() {
    let service = Profile::new(UNLIMITED, 300, Tail(6.0));
    let traffic = Traffic { service, rate: 40.0, during: 0..0, seconds: 90, ..RUSH };
    let [served] = measure(["hedges: served"], async |rt| {
        let policy = Policy::builder(&rt)
            .deadline(ms(5_000))
            .hedge(Hedge::after(ms(200)).unwrap())
            .concurrency_limit(&adaptive(&rt));
        [send(&rt, &traffic, policy.build().unwrap()).await.success_rate(0..90)]
    });
    assert!(served.median() >= 0.999);
}

#[test]
#[ignore = "slow"]
fn impatient_callers_do_not_throttle_the_patient_ones() {
    let service = Profile::new(UNLIMITED, 300, Tail(3.0));
    let traffic = Traffic { service, rate: 10.0, during: 0..0, seconds: 90, ..RUSH };
    let [served] = measure(["impatient callers: patient ones served"], async |rt| {
        let limiter = adaptive(&rt);
        let policy = |millis| {
            let policy = Policy::builder(&rt).deadline(ms(millis)).concurrency_limit(&limiter);
            Arc::<Calls>::new(policy.build().unwrap())
        };
        let (patient, impatient) = (policy(5_000), policy(150));

        // Only the patient calls count, and each comes with four impatient ones.
        let call = |remote: Remote| {
            let call = |policy: &Arc<Calls>| {
                let (policy, remote) = (Arc::clone(policy), remote.clone());
                async move { policy.run(async move |_| remote.call().await).await.is_ok() }
            };
            (0..4).for_each(|_| rt.spawn(call(&impatient)).detach());
            call(&patient)
        };
        [traffic.run(&rt, call).await.success_rate(0..90)]
    });
    assert!(served.median() >= 0.999);
}
