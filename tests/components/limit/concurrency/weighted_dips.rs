//! Heavy calls leave part of an adaptive limit unused, even while it holds them back.

use std::sync::{Arc, Mutex};

use mtaio::limit::{Adaptation, AdaptiveConcurrency, Limiter, Outcome};
use mtaio::{Runtime, RuntimeExt};
use mtaio_sim::Sim;
use mtaio_test::ms;
use mtaio_test::overload::{Profile, Service, Shape, callers};

#[test]
fn the_limit_follows_a_loss_of_workers_whatever_the_weight() {
    for (weight, seed) in [(4, 1), (10, 0), (25, 0)] {
        Sim::run(seed, async |rt| {
            let profile = Profile::new(12, 50, Shape::Tail(2.0));
            let service = Service::new(&rt, profile);
            let limiter = AdaptiveConcurrency::new(&rt, Adaptation::new()).unwrap();
            let latencies = Arc::new(Mutex::new(Vec::new()));
            let (clock, remote, seen) = (rt.clone(), service.clone(), Arc::clone(&latencies));
            let _callers = callers(&rt, 60, async move || {
                let permit = limiter.acquire_many(weight).await.unwrap();
                let begun = clock.now();
                remote.call().await.unwrap();
                limiter.complete(permit, Outcome::Success);
                seen.lock().unwrap().push((clock.now() - begun).as_secs_f64());
            });

            rt.sleep(ms(20_000)).await;
            service.set(Profile { workers: 4, ..profile });
            rt.sleep(ms(30_000)).await;
            latencies.lock().unwrap().clear();
            rt.sleep(ms(20_000)).await;

            let latencies = latencies.lock().unwrap();
            let mean = latencies.iter().sum::<f64>() / latencies.len() as f64;
            assert!(mean < 0.075, "calls of weight {weight} take {mean} s instead of 0.05 s");
        });
    }
}
