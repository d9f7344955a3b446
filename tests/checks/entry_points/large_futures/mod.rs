//! A 32 KiB future runs on a 1 MiB stack through every entry point that takes one.
//!
//! If a test overflows, see `src/large.rs` for the remedies.

#![allow(clippy::unwrap_used, reason = "a test may fail")]

mod auto_traits;
mod caches;
mod events;
mod pipelines;
mod policies;
mod programs;
mod streams;
mod tasks;
mod time;
mod tower;

use std::time::Duration;

use mtaio::Runtime;
use mtaio::policy::{Attempt, Policy, PolicySettings, UnlessPermanent};
use mtaio_test::stack::large;

const MINUTE: Duration = Duration::from_mins(1);

/// A large call that succeeds.
fn call<T: Default>() -> impl Future<Output = anyhow::Result<T>> {
    large(Ok(T::default()))
}

/// A large call that succeeds from its second attempt on.
fn flaky(attempt: Attempt) -> impl Future<Output = anyhow::Result<u32>> {
    large(if attempt.is_first() { Err(anyhow::anyhow!("connection reset")) } else { Ok(0) })
}

/// The policy that the guide recommends.
fn default_policy(rt: &impl Runtime) -> Policy<anyhow::Error> {
    let policy = Policy::builder(rt).settings(&PolicySettings::default(), UnlessPermanent);
    policy.unwrap().build().unwrap()
}
