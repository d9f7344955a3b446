use std::pin::pin;

use futures_util::FutureExt;
use mtaio::RuntimeExt;
use mtaio::limit::{
    AdaptiveRateLimiter, ConcurrencyLimiter, KeyedRateLimiter, Limiter, Rate, RateLimiter,
    ResourceLimiter, Window, WindowLimiter, acquire_all,
};
use mtaio_threads::{Counter, MS, NEVER, Result, Rt, check, on_threads, race};

#[test]
fn permits_are_neither_exceeded_nor_leaked() {
    check(async |rt| {
        let limiter = ConcurrencyLimiter::new(&rt, 2)?;
        let section = Counter::default();
        let call = async |weight| {
            let _permit = limiter.acquire_many(weight).await.unwrap();
            section.assert_exclusive();
        };

        race!(on_threads([1, 2], call), drop(limiter.acquire_many(2).now_or_never()));
        assert_eq!((limiter.stats().in_use, limiter.stats().waiting), (0, 0));
        Ok(())
    });
}

#[test]
fn every_waiter_times_out_although_they_share_a_timer() {
    check(async |rt| {
        let limiter = ConcurrencyLimiter::new(&rt, 1)?;
        let _held = limiter.try_acquire()?;
        let times_out =
            async |wait| limiter.clone().max_wait(wait).unwrap().acquire().await.is_err();

        let (timed_out, _) =
            race!(on_threads([2 * MS, MS], times_out), times_out(NEVER).now_or_never());
        assert_eq!(timed_out, [true; 2]);
        Ok(())
    });
}

#[test]
fn raising_the_limit_serves_waiters() {
    check(async |rt| {
        let limiter = ConcurrencyLimiter::new(&rt, 1)?;
        let impatient = limiter.clone().max_wait(MS)?;
        let _held = limiter.try_acquire()?;

        race!(
            limiter.set_limit(2).unwrap(),
            drop(impatient.acquire().await),
            drop(limiter.acquire().await.unwrap()),
        );
        assert_eq!(limiter.stats().in_use, 1);
        Ok(())
    });
}

#[test]
fn waiters_keep_to_the_rate() {
    check(async |rt| {
        let limiter = RateLimiter::new(&rt, Rate::per_second(10)?, 1)?;
        limiter.try_acquire()?;

        race!(
            on_threads([(); 2], async |()| limiter.acquire().await.unwrap()),
            limiter.acquire().now_or_never(),
        );
        // A waiter is credited up to 3 ms for a late timer.
        assert!(rt.elapsed() >= 196 * MS);
        Ok(())
    });
}

#[test]
fn waiters_keep_to_the_rate_of_their_key() {
    check(async |rt| {
        let limiter = KeyedRateLimiter::<u32>::new(&rt, Rate::per_second(10)?, 1)?;

        on_threads([(); 3], async |()| limiter.acquire(&1).await.unwrap());
        assert!(rt.elapsed() >= 196 * MS);
        Ok(())
    });
}

#[test]
fn waiters_keep_to_the_window() {
    check(async |rt| {
        let limiter = WindowLimiter::new(&rt, Window::Sliding(100 * MS), 1)?;

        on_threads([(); 3], async |()| assert!(limiter.acquire().await.is_ok()));
        assert!(rt.elapsed() >= 200 * MS);
        Ok(())
    });
}

#[test]
fn acquire_all_does_not_deadlock_in_any_order() {
    check(async |rt| {
        let a = ConcurrencyLimiter::new(&rt, 1)?;
        let b = ConcurrencyLimiter::new(&rt, 1)?;
        let section = Counter::default();

        on_threads([(&a, &b), (&b, &a), (&a, &b)], async |both| {
            let _permits = acquire_all(both).await.unwrap();
            section.assert_exclusive();
        });
        Ok(())
    });
}

fn resource_limiter(rt: &Rt, permits: u32, burst: u32) -> Result<ResourceLimiter> {
    let rate = RateLimiter::new(rt, Rate::per_second(10)?, burst)?;
    Ok(ResourceLimiter::new(ConcurrencyLimiter::new(rt, permits)?, rate))
}

#[test]
fn a_resource_limiter_serves_every_waiter() {
    check(async |rt| {
        let limiter = resource_limiter(&rt, 1, 2)?;
        let section = Counter::default();

        on_threads([(); 3], async |()| {
            let _permit = limiter.acquire_many(1).await.unwrap();
            section.assert_exclusive();
        });
        Ok(())
    });
}

#[test]
fn a_resource_limiter_with_room_rejects_nobody() {
    check(async |rt| {
        let limiter = resource_limiter(&rt, 100, 100)?;

        let admitted = race!(
            limiter.try_acquire_many(1).is_ok(),
            limiter.try_acquire_many(1).is_ok(),
            limiter.acquire_many(1).await.is_ok(),
        );
        assert_eq!(admitted, (true, true, true));
        Ok(())
    });
}

#[test]
fn nobody_overtakes_the_waiter_of_a_resource_limiter() {
    check(async |rt| {
        let _frozen = rt.freeze_clock();
        let limiter = resource_limiter(&rt, 2, 1)?;
        let held = limiter.concurrency().try_acquire_many(2)?;
        let mut waiter = pin!(limiter.acquire_many(1));
        assert!(waiter.as_mut().now_or_never().is_none());

        race!(
            drop(held),
            assert!(limiter.try_acquire_many(1).is_err(), "the only token is the waiter's"),
            drop(waiter.await.unwrap()),
        );
        Ok(())
    });
}

fn one_budget(rt: &Rt, burst: u32) -> Result<AdaptiveRateLimiter<u32>> {
    Ok(AdaptiveRateLimiter::new(rt).initial(Rate::per_second(10)?)?.burst(burst)?.one_budget())
}

#[test]
fn a_shared_budget_with_room_rejects_nobody() {
    check(async |rt| {
        let limiter = one_budget(&rt, 100)?;

        let admitted = race!(
            limiter.try_acquire(&1).is_ok(),
            limiter.try_acquire(&2).is_ok(),
            limiter.acquire(&3).await.is_ok(),
        );
        assert_eq!(admitted, (true, true, true));
        Ok(())
    });
}

#[test]
fn a_shared_budget_with_room_admits_a_caller_that_was_preempted() {
    check(async |rt| {
        let limiter = one_budget(&rt, 2)?;

        let admitted = race!(limiter.try_acquire(&1).is_ok(), {
            rt.sleep(1000 * MS).await;
            limiter.try_acquire(&2).is_ok()
        });
        assert_eq!(admitted, (true, true));
        Ok(())
    });
}

#[test]
fn nobody_overtakes_the_waiter_of_a_shared_budget() {
    check(async |rt| {
        let limiter = one_budget(&rt, 1)?;
        limiter.try_acquire(&1)?;
        let frozen = rt.freeze_clock();
        let mut waiter = pin!(limiter.acquire(&1));
        assert!(waiter.as_mut().now_or_never().is_none());
        drop(frozen);

        race!(
            assert!(limiter.try_acquire(&2).is_err(), "the next slot is the waiter's"),
            waiter.await.unwrap(),
        );
        Ok(())
    });
}
