//! Gives rate limiters many keys, and concurrency limiters many waiters.

use std::num::NonZeroU32;
use std::task::{Context, Waker};

use governor::Quota;
use mtaio::limit::{ConcurrencyLimiter, KeyedRateLimiter, Rate};
use mtaio_tokio::Tokio;
use tokio::sync::Semaphore;

use crate::sample::{Filled, Outcome, Sample};

// The buckets refill slowly, so that no key is forgotten.

pub(crate) fn our_keys(rt: &Tokio, size: u64) -> Outcome<Sample> {
    let filled = Filled::new(|watch| {
        let limiter = KeyedRateLimiter::<u64>::new(rt, Rate::per_minute(1)?, 1)?;
        let limiter = limiter.max_keys(size.try_into()?);
        for key in 0..size {
            watch.time(|| limiter.try_acquire(&key))?;
        }
        Ok(limiter)
    })?;
    Ok(filled.sample(size))
}

pub(crate) fn governor_keys(_: &Tokio, size: u64) -> Outcome<Sample> {
    // The first clock of a process calibrates itself.
    let _calibrated = governor::clock::DefaultClock::default();
    let filled = Filled::new(|watch| {
        let limiter = governor::RateLimiter::keyed(Quota::per_minute(NonZeroU32::MIN));
        for key in 0..size {
            watch.time(|| limiter.check_key(&key)).map_err(|_| "a new key was rejected")?;
        }
        Ok(limiter)
    })?;
    Ok(filled.sample(size))
}

pub(crate) fn our_waiters(rt: &Tokio, size: u64) -> Outcome<Sample> {
    let limiter = ConcurrencyLimiter::new(rt, 1)?;
    queue_and_serve(size, limiter.try_acquire()?, || limiter.acquire())
}

pub(crate) fn tokio_waiters(_: &Tokio, size: u64) -> Outcome<Sample> {
    let semaphore = Semaphore::new(1);
    queue_and_serve(size, semaphore.try_acquire()?, || semaphore.acquire())
}

/// Queues waiters behind `permit`, and then serves them. Their memory includes their boxed futures.
fn queue_and_serve<P, E, F>(size: u64, permit: P, acquire: impl Fn() -> F) -> Outcome<Sample>
where
    F: Future<Output = Result<P, E>>,
{
    let mut cx = Context::from_waker(Waker::noop());
    let mut waiters = Vec::with_capacity(size.try_into()?);
    let mut filled = Filled::new(|watch| {
        for _ in 0..size {
            let mut waiter = Box::pin(acquire());
            // A call may yield once before it queues.
            for _ in 0..2 {
                if watch.time(|| waiter.as_mut().poll(&mut cx)).is_ready() {
                    return Err("a waiter did not wait".into());
                }
            }
            waiters.push(waiter);
        }
        Ok(())
    })?;

    filled.watch.time(|| drop(permit));
    for waiter in &mut waiters {
        if !filled.watch.time(|| waiter.as_mut().poll(&mut cx).is_ready()) {
            return Err("a waiter was not served in its turn".into());
        }
    }
    Ok(filled.sample(size))
}
