//! A plain closure returns a breaker's future, whose error has a lifetime.

use std::error::Error;

use mtaio::policy::{Always, CircuitBreaker, Retry};
use mtaio::{DynRuntime, RuntimeExt};

async fn fetch() -> Result<u32, Box<dyn Error + Send + Sync>> {
    Ok(4)
}

async fn price(rt: DynRuntime, retry: Retry<Always>, breaker: CircuitBreaker) -> Option<u32> {
    retry.run(&rt, |_| breaker.run(fetch())).await.ok()
}

fn spawn(rt: &DynRuntime, retry: Retry<Always>, breaker: CircuitBreaker) {
    rt.spawn(price(rt.clone(), retry, breaker)).detach();
}

fn main() {}
