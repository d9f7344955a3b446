//! The part of a `SharedConcurrencyLimiter` that runs within one instance.

use std::pin::pin;
use std::str;

use futures_util::FutureExt;
use mtaio::cache::{NodeError, NodeFuture};
use mtaio_redis::limit::SharedConcurrencyLimiter;
use mtaio_redis::{Script, ScriptNode};
use mtaio_threads::{Counter, NEVER, Result, Rt, check, on_threads, race};

/// A server with a single client, which gets the permits that it wants, up to its limit.
#[derive(Clone)]
struct Server;

impl ScriptNode for Server {
    fn run_script<'a>(
        &'a self,
        _: &'a Script,
        _key: &'a [u8],
        arguments: &'a [&'a [u8]],
    ) -> NodeFuture<'a, Vec<i64>> {
        let number = |text| str::from_utf8(text).unwrap().parse::<i64>().unwrap();
        let reply = match *arguments {
            [_id, _used, wanted, _least, limit, _ttl] => {
                Ok(vec![number(wanted).min(number(limit))])
            }
            // If the other scripts are refused, the client uses its own settings.
            _ => Err(NodeError::refused("unknown script")),
        };
        Box::pin(async { reply })
    }

    fn run_text_script<'a>(
        &'a self,
        _: &'a Script,
        _keys: &'a [&'a [u8]],
        _arguments: &'a [&'a [u8]],
    ) -> NodeFuture<'a, Vec<Vec<u8>>> {
        unreachable!("limits only run scripts that return numbers")
    }
}

fn limiter(rt: &Rt, limit: u32) -> Result<SharedConcurrencyLimiter> {
    let builder = SharedConcurrencyLimiter::builder(&Server, "calls", limit);
    Ok(builder.ttl(2 * NEVER).timeout(NEVER).build(rt)?)
}

#[test]
fn permits_are_neither_exceeded_nor_leaked() {
    check(async |rt| {
        let limiter = limiter(&rt, 1)?;
        let section = Counter::default();
        let call = async |()| {
            let _permit = limiter.acquire().await.unwrap();
            section.assert_exclusive();
        };

        race!(on_threads([(); 2], call), drop(limiter.acquire().now_or_never()));
        assert_eq!((limiter.stats().in_use, limiter.stats().waiting), (Some(0), 0));
        Ok(())
    });
}

#[test]
fn an_instance_with_spare_permits_rejects_nobody() {
    check(async |rt| {
        // The instance keeps released permits for 10 ms.
        let _frozen = rt.freeze_clock();
        let limiter = limiter(&rt, 3)?;
        drop(limiter.acquire_many(3).await?);

        let admitted = race!(
            limiter.try_acquire_many(1).is_ok(),
            limiter.try_acquire_many(1).is_ok(),
            limiter.acquire().await.is_ok(),
        );
        assert_eq!(admitted, (true, true, true));
        Ok(())
    });
}

#[test]
fn nobody_overtakes_a_waiter() {
    check(async |rt| {
        let _frozen = rt.freeze_clock();
        let limiter = limiter(&rt, 2)?;
        let held = limiter.acquire().await?;
        let mut waiter = pin!(limiter.acquire_many(2));
        assert!(waiter.as_mut().now_or_never().is_none());

        let ((), (), _permits) = race!(
            drop(held),
            assert!(limiter.try_acquire_many(1).is_err(), "both permits are the waiter's"),
            waiter.await.unwrap(),
        );
        Ok(())
    });
}

#[test]
fn a_waiter_that_is_not_polled_blocks_nobody() {
    check(async |rt| {
        let limiter = limiter(&rt, 1)?;
        let section = Counter::default();
        let held = limiter.acquire().await?;
        let mut idle = pin!(limiter.acquire());
        assert!(idle.as_mut().now_or_never().is_none());
        drop(held);

        let call = async |()| {
            let _permit = limiter.acquire().await.unwrap();
            section.assert_exclusive();
        };
        race!(call(()).await, {
            call(()).await;
            let _permit = idle.await.unwrap();
            section.assert_exclusive();
        });
        assert_eq!((limiter.stats().in_use, limiter.stats().waiting), (Some(0), 0));
        Ok(())
    });
}
