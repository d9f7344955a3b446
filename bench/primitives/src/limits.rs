//! Contended permits, and rate limits with a quota for each key.

use std::cell::Cell;
use std::num::NonZeroU32;
use std::sync::Arc;

use governor::Quota;
use mtaio::limit::{ConcurrencyLimiter, KeyedRateLimiter, Rate};
use tokio::sync::Semaphore;

use crate::catalog::Catalog;
use crate::harness::{Benchmark, Side, TokioHost, repeated};
use crate::{Outcome, in_tasks, yield_once};

const PERMITS: u32 = 4;

/// The bursts of two plans. They admit every call, and refill so slowly that no key is forgotten.
const BURSTS: [u32; 2] = [100_000_000, 200_000_000];

pub(crate) fn list<'a>(catalog: &mut Catalog<'a>, host: &'a TokioHost) {
    for tasks in [1, 8, 1_000] {
        let name = format!("`ConcurrencyLimiter`, {PERMITS} permits for {tasks}");
        catalog.add(name, move || permits(host, tasks));
    }
    for keys in [10, 100_000] {
        catalog.add(format!("`for_key_with`, {keys} keys"), move || plans(host, keys));
    }
}

/// Each task holds its permit across one yield.
fn permits(host: &TokioHost, tasks: u64) -> Outcome<Benchmark> {
    let limiter = ConcurrencyLimiter::new(&host.adapter, PERMITS)?;
    let ours = host.side(move |count| {
        let limiter = limiter.clone();
        in_tasks(count, tasks, async move |calls| {
            for _ in 0..calls {
                let _permit = limiter.acquire().await?;
                yield_once().await;
            }
            Ok(())
        })
    });

    let semaphore = Arc::new(Semaphore::new(PERMITS as usize));
    let theirs = host.side(move |count| {
        let semaphore = Arc::clone(&semaphore);
        in_tasks(count, tasks, async move |calls| {
            for _ in 0..calls {
                let _permit = semaphore.acquire().await?;
                yield_once().await;
            }
            Ok(())
        })
    });

    Ok(Benchmark::new(ours).operations(50_000).peer("tokio's `Semaphore`", None, theirs))
}

/// governor has one quota for all keys, so it gets a keyed limiter for each plan.
fn plans(host: &TokioHost, keys: u64) -> Outcome<Benchmark> {
    let rate = Rate::per_second(1)?;
    let limiter = KeyedRateLimiter::<u64>::new(&host.adapter, rate, 1)?;
    let ours = each_key(keys, move |key, plan| {
        limiter.for_key_with(&key, rate, BURSTS[plan]).is_ok_and(|own| own.try_acquire().is_ok())
    });

    let limiters = BURSTS.map(|burst| {
        let burst = NonZeroU32::new(burst).unwrap_or(NonZeroU32::MIN);
        governor::RateLimiter::keyed(Quota::per_second(NonZeroU32::MIN).allow_burst(burst))
    });
    let theirs = each_key(keys, move |key, plan| limiters[plan].check_key(&key).is_ok());

    Ok(Benchmark::new(ours).operations(100_000).peer("governor for each plan", None, theirs))
}

/// Checks the keys in turn, each with its plan.
fn each_key(keys: u64, admits: impl Fn(u64, usize) -> bool + 'static) -> Side {
    let next = Cell::new(0);
    repeated(move || {
        let key = next.replace((next.get() + 1) % keys);
        assert!(admits(key, key as usize % BURSTS.len()), "key {key} was rejected");
    })
}
