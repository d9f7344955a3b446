use std::convert::Infallible;
use std::future::pending;
use std::time::Duration;

use mtaio::TtlCache;
use mtaio::cache::{CacheNode, MemoryNode};
use mtaio::keyed::PerKey;
use mtaio::limit::{AdaptiveRateLimiter, ConcurrencyLimiter, KeyedRateLimiter, Rate, RateLimiter};
use mtaio_runtime::RuntimeExt;

use super::{ITEM, Item, waiting};
use crate::measure::Part;

const MINUTE: Duration = Duration::from_mins(1);

pub(super) fn parts() -> Vec<Part> {
    vec![
        Part::new("concurrency limit: waiters served", 1_000, |rt, n| async move {
            let limiter = ConcurrencyLimiter::new(&rt, 1)?;
            let permit = limiter.try_acquire_owned()?;
            let waiters = waiting((0..n).map(|_| limiter.acquire_owned()));
            drop(permit);
            for waiter in waiters {
                drop(waiter.await?);
            }
            Ok(limiter)
        }),
        Part::new("concurrency limit: waiters give up", 1_000, |rt, n| async move {
            let limiter = ConcurrencyLimiter::new(&rt, 1)?;
            let permit = limiter.try_acquire_owned()?;
            drop(waiting((0..n).map(|_| limiter.acquire_owned())));
            drop(permit);
            Ok(limiter)
        }),
        Part::new("rate limit: waiters served", 1_000, |rt, n| async move {
            let limiter = RateLimiter::new(&rt, Rate::per_second(1_000)?, 1)?;
            let waiters: Vec<_> = (0..n)
                .map(|_| {
                    let limiter = limiter.clone();
                    rt.spawn(async move { limiter.acquire().await })
                })
                .collect();
            for waiter in waiters {
                waiter.await??;
            }
            Ok(limiter)
        }),
        Part::new("adaptive rate: one budget", 100, |rt, n| async move {
            let limiter = AdaptiveRateLimiter::<usize>::new(&rt).max_resources(n)?.one_budget();
            // Each report halves or restores the rates of all resources.
            for id in 0..n {
                limiter.adjust_rate(&id, if id % 2 == 0 { 0.85 } else { 0.6 })?;
            }
            for id in 0..n {
                limiter.remove(&id);
            }
            Ok(limiter)
        }),
        Part::new("keyed limit: keys", 1_000, |rt, n| async move {
            let limiter = KeyedRateLimiter::<usize>::new(&rt, Rate::per_second(100)?, 1)?;
            for key in 0..n {
                limiter.try_acquire(&key)?;
            }
            // A few clients remain, for long enough that the others are forgotten.
            for _ in 0..10_000 {
                rt.sleep(Duration::from_millis(20)).await;
                limiter.try_acquire(&0)?;
            }
            Ok(limiter)
        }),
        Part::new(
            "keyed limit: keys that pass by others with waiters",
            1_000,
            |rt, n| async move {
                let limiter = KeyedRateLimiter::<usize>::new(&rt, Rate::per_second(100_000)?, 1)?;
                let waiters = waiting((0..n).map(|key| {
                    let limiter = limiter.clone();
                    async move {
                        limiter.try_acquire(&key)?;
                        Ok::<_, mtaio::Error>(limiter.acquire(&key).await?)
                    }
                }));
                for key in n..2 * n {
                    rt.sleep(Duration::from_micros(10)).await;
                    limiter.try_acquire(&key)?;
                }
                drop(waiters);
                Ok(limiter)
            },
        ),
        Part::new("cache: entries expire", 1_000, |rt, n| async move {
            let cache = TtlCache::<usize, Item>::builder(1 << 20).build(&rt)?;
            for key in 0..n {
                cache.insert_with_ttl(key, ITEM, MINUTE);
            }
            rt.sleep(MINUTE * 2).await;
            cache.run_maintenance();
            Ok(cache)
        }),
        Part::new("cache: entries removed", 1_000, |rt, n| async move {
            let cache = TtlCache::<usize, Item>::builder(1 << 20).build(&rt)?;
            for key in 0..n {
                cache.insert(key, ITEM);
            }
            for key in 0..n {
                cache.invalidate(&key);
            }
            Ok(cache)
        }),
        Part::new("cache: loads in flight", 1_000, |rt, n| async move {
            let cache = TtlCache::<usize, Item>::builder(1 << 20).build(&rt)?;
            let load = async |key: usize| {
                cache.get_or_load(&key, pending::<Result<Item, Infallible>>).await.is_ok()
            };
            drop(waiting((0..n).map(load)));
            Ok(cache)
        }),
        Part::new("memory node: entries", 1_000, |rt, n| async move {
            let node = MemoryNode::new(&rt, 1 << 30)?;
            for key in 0..n {
                node.insert(&key.to_le_bytes(), &ITEM, None).await?;
            }
            node.clear(b"").await?;
            Ok(node)
        }),
        Part::new("parts per key", 1_000, |rt, n| async move {
            let parts = PerKey::<usize, ()>::builder(&rt).max_keys(n);
            let parts = parts.build_with(|()| false, |_, _| Ok(()))?;
            for key in 0..n {
                parts.get(&key)?;
            }
            // One key remains, for long enough that the others are forgotten.
            for _ in 0..1_000 {
                rt.sleep(Duration::from_secs(1)).await;
                parts.get(&0)?;
            }
            Ok(parts)
        }),
    ]
}
