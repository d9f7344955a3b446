//! Limits, leases and claims in the exact form in which earlier releases stored them.
//! `docs/internals/formats.md` describes them.

use std::assert_matches;
use std::time::{Duration, UNIX_EPOCH};

use mtaio::Retryable;
use mtaio::cache::CacheNode;
use mtaio::lease::{Lease, Once};
use mtaio::limit::{AcquireError, Rate};
use mtaio_redis::limit::{SharedConcurrencyLimiter, SharedRateLimiter};
use mtaio_redis::{RedisNode, Script, ScriptNode};
use mtaio_runtime::Runtime;
use mtaio_test::redis::Server;

use crate::common::commands;
use crate::common::hosts::{On, PATIENCE, on_tokio_and_smol};

on_tokio_and_smol!(
    stored_tokens_and_permits_count,
    stored_lower_settings_apply,
    stored_debts_pauses_and_suspensions_apply,
    stored_leases_and_claims_hold_until_they_end,
);

const HOUR: Duration = Duration::from_hours(1);

fn since_1970(on: &On) -> Duration {
    on.rt.wall_clock().duration_since(UNIX_EPOCH).expect("the clock should be past 1970")
}

async fn set(node: &RedisNode, key: &str, value: String) {
    node.insert(key.as_bytes(), value.as_bytes(), None).await.expect("`insert` should succeed");
}

async fn stored_tokens_and_permits_count(on: On) {
    const RUN: Script = Script::new("redis.call(unpack(ARGV)) return {}", "");

    let server = Server::start();
    let node = on.node(&server);
    for command in commands(include_str!("../data/limits.txt")) {
        node.run_script(&RUN, command[1], &command).await.expect("the command should succeed");
    }

    let per_day = Rate::new(1, 24 * HOUR).expect("valid rate");
    let builder = SharedRateLimiter::builder(&node, "calls", per_day, 10).timeout(PATIENCE);
    let tokens = builder.build(&on.rt).expect("valid settings").without_waiting();
    tokens.acquire_many(7).await.expect("should be admitted");
    let error = tokens.acquire().await.expect_err("the limit should be reached");
    assert_matches!(error, AcquireError::Limited { .. });

    let builder = SharedConcurrencyLimiter::builder(&node, "calls", 10).ttl(10 * PATIENCE);
    let permits =
        builder.timeout(PATIENCE).build(&on.rt).expect("valid settings").without_waiting();
    let _held = permits.acquire_many(3).await.expect("should be admitted");
    let error = permits.acquire().await.expect_err("the limit should be reached");
    assert_matches!(error, AcquireError::Limited { .. });
}

/// The lines are those of commit 11c11361, with the time set to the year 2100. The first query
/// moves that to the present, so they are stored again in case the machine has stalled since.
async fn stored_lower_settings_apply(on: On) {
    /// One token a day, and a bucket of 3.
    const RATE: &str = "0.000011574074074074073 3 4102444800000\n";
    const PERMITS: &str = "3 3 4102444800000\n";

    let server = Server::start();
    let node = on.node(&server);

    let per_hour = Rate::new(1, HOUR).expect("valid rate");
    set(&node, "mtaio:rate:|settings|calls", RATE.to_owned()).await;
    let builder = SharedRateLimiter::builder(&node, "calls", per_hour, 10).timeout(PATIENCE);
    let tokens = builder.build(&on.rt).expect("valid settings").without_waiting();
    tokens.acquire_many(3).await.expect("should be admitted");
    set(&node, "mtaio:rate:|settings|calls", RATE.to_owned()).await;
    let error = tokens.acquire().await.expect_err("the stored bucket should be empty");
    let hours = error.retry_after().map(|after| after.div_duration_f64(HOUR).round() as u32);
    assert_eq!(hours, Some(24), "{error}");

    set(&node, "mtaio:permits:|settings|calls", PERMITS.to_owned()).await;
    let builder = SharedConcurrencyLimiter::builder(&node, "calls", 10).ttl(10 * PATIENCE);
    let permits =
        builder.timeout(PATIENCE).build(&on.rt).expect("valid settings").without_waiting();
    let _held = permits.acquire_many(3).await.expect("should be admitted");
    set(&node, "mtaio:permits:|settings|calls", PERMITS.to_owned()).await;
    let error = permits.acquire().await.expect_err("the stored limit should be reached");
    assert_matches!(error, AcquireError::Limited { .. });
}

async fn stored_debts_pauses_and_suspensions_apply(on: On) {
    /// A suspension of an hour with a deficit of 3 tokens, as since commit eba9aa48.
    const SUSPENDED: &str = "+9.04166666666666636000000003000000e0";

    let server = Server::start();
    let node = on.node(&server);
    let per_day = Rate::new(1, 24 * HOUR).expect("valid rate");
    // The deficit, the hours since it was stored, the tokens that are left, and the hours until the next one.
    for (debt, age, tokens, wait) in [
        ("3", 0, 7, 24),
        ("12", 0, 0, 72),
        ("+9.5", 0, 0, 12),
        (SUSPENDED, 0, 0, 1),
        (SUSPENDED, 2, 7, 22),
    ] {
        let time = (since_1970(&on) - age * HOUR).as_micros();
        set(&node, "mtaio:rate:calls", format!("{debt} {time}")).await;
        let builder = SharedRateLimiter::builder(&node, "calls", per_day, 10).timeout(PATIENCE);
        let limiter = builder.build(&on.rt).expect("valid settings").without_waiting();

        for _ in 0..tokens {
            limiter.acquire().await.expect("should be admitted");
        }
        let error = limiter.acquire().await.expect_err("the limit should be reached");
        let hours = error.retry_after().map(|after| after.div_duration_f64(HOUR).round() as u32);
        assert_eq!(hours, Some(wait), "{debt} after {age} h");
    }
}

/// Commit 1b6d3ad6 stored no waiters after the holder.
async fn stored_leases_and_claims_hold_until_they_end(on: On) {
    /// Ahead of the clock, from which a token comes otherwise.
    const FENCE: u64 = 9_000_000_000_000_000;

    let server = Server::start();
    let node = on.node(&server);
    let now = since_1970(&on);
    for holder in ["old", "old;", "old;gone=1,"] {
        for (end, is_over) in [(now + HOUR, false), (now - HOUR, true)] {
            let entry = format!("{FENCE} {} {holder} 7200000", end.as_millis());
            let name = format!("work{}-{is_over}", holder.len());
            set(&node, &format!("mtaio:lease:{name}"), entry.clone()).await;
            set(&node, &format!("mtaio:once:{name}|monday"), entry).await;

            let lease = Lease::builder(&node, &name).timeout(PATIENCE).build(&on.rt);
            let lease = lease.expect("valid settings");
            let held = lease.try_acquire().await.expect("the server should reply");
            assert_eq!(held.map(|held| held.fence()), is_over.then_some(FENCE + 1), "{holder}");

            let once = Once::builder(&node, &name).timeout(PATIENCE).build(&on.rt);
            let once = once.expect("valid settings");
            let claim = once.claim("monday").await.expect("the server should reply");
            assert_eq!(claim.is_some(), is_over, "{holder}");
        }
    }
}
