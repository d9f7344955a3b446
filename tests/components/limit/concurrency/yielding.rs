//! A loop over a limiter with free capacity lets other tasks run.

use mtaio::Runtime;
use mtaio::limit::{
    Adaptation, AdaptiveConcurrency, AdaptiveRateLimiter, ConcurrencyLimiter, KeyedRateLimiter,
    Limiter, Rate, RateLimiter, ResourceLimiter, Window, WindowLimiter, acquire_all,
};
use mtaio_test::{lets_others_run, ms, on_every_runtime};

on_every_runtime!(seeds = 5; each_limiter_yields);

async fn repeats<R: Runtime>(rt: &R, limiter: &impl Limiter) {
    lets_others_run(rt, async { while limiter.acquire().await.is_ok() {} }).await;
}

async fn each_limiter_yields<R: Runtime>(rt: R) {
    let fast = Rate::per_second(1_000_000_000).expect("valid rate");
    let rate = RateLimiter::new(&rt, fast, u32::MAX).expect("valid burst");
    let permits = ConcurrencyLimiter::new(&rt, 2).expect("valid limit");
    repeats(&rt, &rate).await;
    repeats(&rt, &permits).await;
    repeats(&rt, &WindowLimiter::new(&rt, Window::Fixed(ms(1)), u32::MAX).expect("valid limit"))
        .await;
    repeats(&rt, &AdaptiveConcurrency::new(&rt, Adaptation::new()).expect("valid settings")).await;
    repeats(&rt, &ResourceLimiter::new(permits.clone(), rate.clone())).await;
    lets_others_run(&rt, async { while permits.acquire_owned().await.is_ok() {} }).await;
    lets_others_run(&rt, async { while acquire_all((&permits, &rate)).await.is_ok() {} }).await;

    let keyed = KeyedRateLimiter::<u32>::new(&rt, fast, u32::MAX).expect("valid burst");
    lets_others_run(&rt, async { while keyed.acquire(&7).await.is_ok() {} }).await;
    let adaptive = AdaptiveRateLimiter::<u32>::new(&rt).burst(1_000_000).expect("valid burst");
    lets_others_run(&rt, async { while adaptive.acquire(&7).await.is_ok() {} }).await;
}
