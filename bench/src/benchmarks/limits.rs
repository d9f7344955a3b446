//! Rate limiters that admit every call.

use std::cell::Cell;
use std::num::NonZeroU32;

use governor::Quota;
use governor::clock::DefaultClock;
use mtaio::limit::{KeyedRateLimiter, Rate, RateLimiter};
use mtaio_tokio::Tokio;

use super::policies::MANY;
use crate::catalog::Catalog;
use crate::harness::{Benchmark, Outcome, Side, Target, TokioHost, repeated};

pub(super) fn list_hot_paths<'a>(catalog: &mut Catalog<'a>, host: &'a TokioHost) {
    let rt = &host.adapter;
    catalog.add("rate limit check", || rate_check(rt, 1.1));
    catalog.add("rate limit check by key", || keyed_rate_check(rt, 0.9));
    catalog.add("rate limit check with `for_key_with`", || own_rate_check(rt, 1.0));
}

fn rate_check(rt: &Tokio, target: f64) -> Outcome<Benchmark> {
    let ours = RateLimiter::new(rt, Rate::per_second(MANY.get())?, u32::MAX)?;
    let ours = admitted(move || ours.try_acquire().is_ok());

    let quota = Quota::per_second(MANY).allow_burst(NonZeroU32::MAX);
    let theirs = governor::RateLimiter::direct_with_clock(quota, DefaultClock::default());
    let theirs = admitted(move || theirs.check().is_ok());

    let benchmark = Benchmark::new(ours);
    Ok(benchmark.peer("governor", Some(Target::Cpu(target)), theirs))
}

/// The buckets refill slowly, so that no key is ever idle and forgotten.
fn keyed_rate_check(rt: &Tokio, target: f64) -> Outcome<Benchmark> {
    let ours = KeyedRateLimiter::<u64>::new(rt, Rate::per_second(1)?, MANY.get())?;
    let ours = each_key(move |key| ours.try_acquire(&key).is_ok());

    Ok(beside_keyed_governor(ours, target))
}

/// Each key has its own rate, which differs from the limiter's.
fn own_rate_check(rt: &Tokio, target: f64) -> Outcome<Benchmark> {
    let ours = KeyedRateLimiter::<u64>::new(rt, Rate::per_minute(1)?, 1)?;
    let rate = Rate::per_second(1)?;
    let ours = each_key(move |key| {
        ours.for_key_with(&key, rate, MANY.get()).is_ok_and(|limiter| limiter.try_acquire().is_ok())
    });

    Ok(beside_keyed_governor(ours, target))
}

fn beside_keyed_governor(ours: Side, target: f64) -> Benchmark {
    let theirs = governor::RateLimiter::keyed(Quota::per_second(NonZeroU32::MIN).allow_burst(MANY));
    let theirs = each_key(move |key| theirs.check_key(&key).is_ok());

    Benchmark::new(ours).peer("governor", Some(Target::Cpu(target)), theirs)
}

/// Checks 10,000 keys in turn.
fn each_key(check: impl Fn(u64) -> bool + 'static) -> Side {
    let key = Cell::new(0);
    admitted(move || check(key.replace((key.get() + 1) % 10_000)))
}

/// Repeats a check that must pass, since a rejection takes a different path.
fn admitted(check: impl Fn() -> bool + 'static) -> Side {
    repeated(move || assert!(check(), "the limiter rejected a call"))
}
