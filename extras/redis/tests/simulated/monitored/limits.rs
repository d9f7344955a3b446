//! Limits within the process.

use std::sync::Arc;

use mtaio::limit::{
    Adaptation, AdaptiveConcurrency, AdaptiveRateLimiter, ConcurrencyLimiter, KeyedRateLimiter,
    Limiter, Rate, RateLimiter, Window, WindowLimiter,
};
use mtaio_test::ms;

use super::{Outage, ROUND, Service};

pub(super) async fn rates(service: &Service) {
    let Service { rt, tally, .. } = service;
    let rate = Rate::per_second(1).unwrap();
    let bucket = RateLimiter::new(rt, rate, 4).unwrap();
    let window = WindowLimiter::new(rt, Window::Sliding(ROUND - ms(10)), 4).unwrap();
    let keyed = Arc::new(KeyedRateLimiter::<u32>::new(rt, rate, 1).unwrap());
    let adaptive = Arc::new(AdaptiveRateLimiter::<String>::new(rt));
    service.watch("api", &bucket, RateLimiter::stats);
    service.watch("api", &window, WindowLimiter::stats);
    service.watch("api", &keyed, |keyed| keyed.stats());
    service.watch("crawls", &adaptive, |adaptive| adaptive.stats());
    tally.set("rate_limit_hertz api", 1);
    tally.set("rate_limit_burst api", 4);
    tally.set("window_limit_most api", 4);

    loop {
        service.round().await;
        let is_busy = service.has(Outage::Overload);
        let calls = if is_busy { 6 } else { 1 };
        for _ in 0..calls {
            let _ = (bucket.try_acquire(), window.try_acquire(), keyed.try_acquire(&7));
        }
        adaptive.adjust_rate("site", if is_busy { 0.95 } else { 0.1 }).unwrap();

        // The page is read just before the second token of the round arrives.
        tally.set("rate_limit_available api", if is_busy { 1 } else { 4 });
        tally.set("window_limit_available api", 4 - calls.min(4));
        tally.set("keyed_limit_keys api", 1);
        tally.set("adaptive_rate_resources crawls", 1);
        tally.set("adaptive_rate_ratio crawls", if is_busy { 0.5 } else { 1.0 });
    }
}

/// Permits are held until the next round. Further callers time out, or are rejected.
pub(super) async fn permits(service: &Service) {
    let Service { rt, tally, .. } = service;
    let fixed = ConcurrencyLimiter::new(rt, 2).unwrap().max_wait(ms(10)).unwrap();
    let adaptive = AdaptiveConcurrency::new(rt, Adaptation::new().range(2..=2).start(2)).unwrap();
    let adaptive = adaptive.max_waiting(0);
    service.watch("exports", &fixed, ConcurrencyLimiter::stats);
    service.watch("renders", &adaptive, AdaptiveConcurrency::stats);
    tally.set("concurrency_limit_most exports", 2);
    tally.set("concurrency_limit_most renders", 2);

    service.round().await;
    loop {
        let calls: u32 = if service.has(Outage::Overload) { 3 } else { 1 };
        let mut permits = Vec::new();
        for _ in 0..calls {
            let export = fixed.acquire().await;
            let render = Limiter::acquire(&adaptive).await;
            tally.add("concurrency_limit_elapsed_total exports", export.is_err());
            tally.add("concurrency_limit_turned_away_total renders", render.is_err());
            permits.push((export, render));
        }
        tally.set("concurrency_limit_in_use exports", calls.min(2));
        tally.set("concurrency_limit_in_use renders", calls.min(2));
        service.round().await;
        drop(permits);
    }
}
