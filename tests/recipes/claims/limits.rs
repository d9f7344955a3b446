//! The default rule of an `AdaptiveRateLimiter`, according to "Limits".

use mtaio::Runtime;
use mtaio::limit::{AdaptiveRateLimiter, Rate};
use mtaio_sim::Sim;

use crate::support::SECOND;

#[test]
fn a_high_load_halves_its_resources_rate_even_below_the_minimum() {
    Sim::run(0, async |rt| {
        let minimum = Rate::per_second(10)?;
        let limiter = AdaptiveRateLimiter::<String>::new(&rt).initial(minimum)?;
        let limiter = limiter.between(minimum, Rate::per_second(200)?)?;
        assert_eq!(limiter.adjust_rate("database", 0.95)?, minimum);

        for (resource, period) in [("database", SECOND / 5), ("search", SECOND / 10)] {
            limiter.acquire(resource).await?;
            let start = rt.now();
            limiter.acquire(resource).await?;
            assert_eq!(rt.now() - start, period);
            assert_eq!(limiter.rate(resource), minimum);
        }
        anyhow::Ok(())
    })
    .unwrap();
}

#[test]
fn each_report_of_an_idle_resource_raises_its_rate_up_to_the_maximum() {
    Sim::run(0, async |rt| {
        let limiter = AdaptiveRateLimiter::<String>::new(&rt);
        for _ in 0..100 {
            limiter.adjust_rate("database", 0.0).unwrap();
        }
        assert_eq!(limiter.rate("database"), Rate::per_second(10_000).unwrap());
    });
}
