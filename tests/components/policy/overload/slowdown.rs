//! The guide's advice for a fixed limit whose service slows down.

use std::time::Duration;

use futures::future::join_all;
use mtaio::RuntimeExt;
use mtaio::limit::ConcurrencyLimiter;
use mtaio::policy::Policy;
use mtaio_sim::Sim;

#[test]
fn a_limit_with_max_wait_serves_its_capacity_in_a_slowdown() {
    Sim::run(0, async |rt| {
        let ms = Duration::from_millis;
        let limiter = ConcurrencyLimiter::new(&rt, 8).unwrap().max_wait(ms(200)).unwrap();
        let policy = Policy::builder(&rt).deadline(ms(1_000)).concurrency_limit(&limiter);
        let policy = policy.build().unwrap();

        // 40 calls a second, which slow down from the 10th second to the 40th.
        let call = async |number: u64| {
            let latency = if (400..1_600).contains(&number) { ms(750) } else { ms(100) };
            rt.sleep(ms(25 * number)).await;
            let service = async |_| {
                rt.sleep(latency).await;
                Ok::<(), std::io::Error>(())
            };
            policy.run(service).await.is_ok()
        };
        let results = join_all((0..2_000).map(call)).await;

        let capacity = 8 * 30_000 / 750;
        let served = results[400..1_600].iter().filter(|is_ok| **is_ok).count();
        assert!(served >= capacity * 95 / 100, "served {served} of {capacity}");
        assert!(results[1_640..].iter().all(|is_ok| *is_ok), "it should recover within a second");
    });
}
