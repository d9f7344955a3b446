//! Limits that several instances share on a real server.

use std::assert_matches;
use std::time::Duration;

use mtaio::limit::{AcquireError, Metered, Rate};
use mtaio::{Retryable, RuntimeExt};
use mtaio_redis::limit::{Fallback, SharedConcurrencyLimiter, SharedRateLimiter};
use mtaio_runtime::Runtime;
use mtaio_test::ms;
use mtaio_test::redis::Server;

use crate::common::ServerExt;
use crate::common::hosts::{On, PATIENCE, on_tokio_and_smol};
use crate::common::limits::{buffered_loops_finish, limits_are_shared};

on_tokio_and_smol!(
    keys_expire_and_scripts_are_cached,
    leases_are_renewed_and_released,
    a_lost_instance_keeps_its_permits_for_one_ttl_at_most,
    a_restart_fills_the_bucket,
    costs_and_pauses_are_stored_in_the_first_format,
    a_suspension_keeps_the_tokens,
    a_missing_permission_is_an_outage,
    a_server_that_evicts_keys_is_reported,
    the_body_of_a_buffered_loop_can_use_the_same_limiter,
);

async fn the_body_of_a_buffered_loop_can_use_the_same_limiter(on: On) {
    let server = Server::start();
    buffered_loops_finish(&on.rt, &on.node(&server)).await.expect("all calls should be admitted");
}

async fn keys_expire_and_scripts_are_cached(on: On) {
    let server = Server::start();
    let per_hour = Rate::new(1, Duration::from_hours(1)).expect("valid rate");
    let limiter = || {
        let builder = SharedRateLimiter::builder(&on.node(&server), "calls", per_hour, 10);
        let builder = builder.fallback(Fallback::Refuse);
        builder.timeout(PATIENCE).build(&on.rt).expect("valid settings").without_waiting()
    };
    limiter().acquire_many(10).await.expect("should be admitted");
    limits_are_shared(&on.rt, &on.node(&server), &on.node(&server)).await;

    let ttl: u64 = server.say("PTTL mtaio:rate:calls")[1..].parse().expect("expected a number");
    assert!(ttl > 35_700_000 && ttl <= 36_000_100, "{ttl}");
    let stats = server.say("INFO commandstats");
    // The scripts for rates, permits, their settings, and the eviction check.
    assert!(stats.contains("cmdstat_eval:calls=4,"), "each script should be sent once: {stats}");

    server.say("SET mtaio:rate:calls text");
    let other = limiter();
    let error = other.acquire().await.expect_err("a key with foreign data should be an error");
    assert_matches!(error, AcquireError::Unavailable { .. });
    let cause = other.last_error().expect("expected an error").to_string();
    assert!(cause.contains("the key holds no rate limit"), "{cause}");
    assert_eq!(server.say("GET mtaio:rate:calls"), "text");
}

async fn costs_and_pauses_are_stored_in_the_first_format(on: On) {
    let server = Server::start();
    let per_day = Rate::new(1, Duration::from_hours(24)).expect("valid rate");
    let [ours, theirs] = [(); 2].map(|()| {
        let builder = SharedRateLimiter::builder(&on.node(&server), "calls", per_day, 10);
        builder.timeout(PATIENCE).build(&on.rt).expect("valid settings").without_waiting()
    });
    let stored = async |debt: f64, is_paused: bool| {
        let is_stored = async || {
            let value = server.say("GET mtaio:rate:calls");
            let number = value.split(' ').next().and_then(|number| number.parse::<f64>().ok());
            number.is_some_and(|it| (it - debt).abs() < 0.1) && value.starts_with('+') == is_paused
        };
        on.until("the server has another value", is_stored).await;
    };
    ours.reserve(8).await.expect("should be admitted").settle(2);
    stored(2.0, false).await;
    let (cheap, costly) = (theirs.reserve(3).await, theirs.reserve(3).await);

    ours.pause_until(on.rt.now() + Duration::from_hours(1));
    stored(9.0, true).await;
    let error = theirs.acquire().await.expect_err("the limiter should be paused");
    assert_matches!(error, AcquireError::Limited { .. });
    let calls = theirs.stats().calls;
    cheap.expect("should be admitted").settle(0);
    on.until("the refund isn't sent", async || theirs.stats().calls > calls).await;
    stored(9.0, true).await;
    costly.expect("should be admitted").settle(u32::MAX);
    stored(10.0 + 3.15e9 / 86_400.0, true).await;
    assert!(ours.last_error().is_none() && theirs.last_error().is_none());
}

async fn a_suspension_keeps_the_tokens(on: On) {
    let server = Server::start();
    let per_day = Rate::new(1, Duration::from_hours(24)).expect("valid rate");
    let new = || {
        let builder = SharedRateLimiter::builder(&on.node(&server), "calls", per_day, 10);
        builder.timeout(PATIENCE).build(&on.rt).expect("valid settings").without_waiting()
    };
    let (ours, hour) = (new(), Duration::from_hours(1));
    ours.acquire_many(3).await.expect("should be admitted");
    ours.suspend_for(hour);
    let stored = || server.say("GET mtaio:rate:calls");
    on.until("the suspension isn't sent", async || stored().contains("e0 ")).await;
    let error = new().acquire().await.expect_err("the call should fail");
    assert!(error.retry_after().is_some_and(|after| after > hour / 2 && after <= hour), "{error}");

    // Let the hour pass.
    let stored = stored();
    let (number, time) = stored.split_once(' ').expect("expected two fields");
    let earlier = time.parse::<u128>().expect("expected a number") - hour.as_micros();
    let set = "return(redis.call('SET',KEYS[1],ARGV[1]..string.char(32)..ARGV[2]))";
    assert_eq!(server.say(&format!("EVAL {set} 1 mtaio:rate:calls {number} {earlier}")), "+OK");
    let later = new();
    later.acquire_many(7).await.expect("the tokens should be unspent");
    later.acquire().await.expect_err("the limit should be reached");
}

async fn leases_are_renewed_and_released(on: On) {
    let server = Server::start();
    let limiter = || {
        let builder = SharedConcurrencyLimiter::builder(&on.node(&server), "calls", 3);
        builder.ttl(ms(9_000)).timeout(ms(4_500)).build(&on.rt).expect("valid settings")
    };
    let (one, other) = (limiter(), limiter());
    let two = one.acquire_many(2).await.expect("should be admitted");
    let third = other.acquire().await.expect("should be admitted");
    let ttl =
        || server.say("PTTL mtaio:permits:calls")[1..].parse::<i64>().expect("expected a number");
    let mut last = ttl();
    on.until("they are not renewed", async || std::mem::replace(&mut last, ttl()) + 1_000 < last)
        .await;
    let error =
        other.clone().without_waiting().acquire().await.expect_err("the limit should be reached");
    assert_matches!(error, AcquireError::Limited { .. });
    drop(two);
    let two = other.acquire_many(2).await.expect("should be admitted");
    drop((two, third));
    let is_free = async || server.say("EXISTS mtaio:permits:calls") == ":0";
    on.until("they are not given back", is_free).await;
}

/// Its lease expires in the far future, as it would after the server's clock jumped back.
async fn a_lost_instance_keeps_its_permits_for_one_ttl_at_most(on: On) {
    let server = Server::start();
    let entry = "'9'..string.char(32)..'9'..string.char(32)..'9999999999999'";
    server.say(&format!("EVAL redis.call('HSET','mtaio:permits:calls','lost',{entry}) 0"));
    let builder = SharedConcurrencyLimiter::builder(&on.node(&server), "calls", 9);
    let limiter = builder.ttl(ms(6_000)).timeout(ms(3_000)).build(&on.rt).expect("valid settings");
    let (began, _permit) = (on.rt.now(), limiter.acquire().await.expect("should be admitted"));
    assert!(on.rt.now() - began >= ms(6_000));
}

async fn a_restart_fills_the_bucket(on: On) {
    let mut server = Server::start();
    let per_hour = Rate::new(1, Duration::from_hours(1)).expect("valid rate");
    let builder = SharedRateLimiter::builder(&on.node(&server), "calls", per_hour, 5);
    let limiter =
        builder.fallback(Fallback::Refuse).timeout(PATIENCE).build(&on.rt).expect("valid settings");
    let limiter = limiter.without_waiting();
    limiter.acquire_many(5).await.expect("should be admitted");
    server.kill();
    on.rt.sleep(ms(1_100)).await;
    let error = limiter.acquire().await.expect_err("should fail during the outage");
    assert_matches!(error, AcquireError::Unavailable { .. });
    server.restart();
    on.until("the limit is not back", async || limiter.acquire_many(5).await.is_ok()).await;
    limiter.acquire().await.expect_err("the limit should be reached");
}

async fn a_missing_permission_is_an_outage(on: On) {
    let server = Server::start();
    server.say("ACL SETUSER app on >pw ~* &* +@all -@scripting");
    let endpoint = server.endpoint().with_login("app", "pw");
    let node = on.node_at(endpoint);
    let rate = Rate::per_second(10).expect("valid rate");
    let builder = SharedRateLimiter::builder(&node, "calls", rate, 1);
    let limiter =
        builder.fallback(Fallback::Admit).timeout(PATIENCE).build(&on.rt).expect("valid settings");
    limiter.acquire().await.expect("the fallback should admit the call");
    let cause = limiter.last_error().expect("expected an error").to_string();
    assert!(cause.contains("NOPERM"), "{cause}");
}

async fn a_server_that_evicts_keys_is_reported(on: On) {
    for (policy, expected) in [("noeviction", false), ("allkeys-lru", true), ("volatile-ttl", true)]
    {
        let server = Server::start_with(&[&format!("--maxmemory-policy {policy}")]);
        // As on managed servers.
        server.say("ACL SETUSER app on >pw ~* &* +@all -config");
        let node = on.node_at(server.endpoint().with_login("app", "pw"));
        let rate = Rate::per_second(10).expect("valid rate");
        let builder = SharedRateLimiter::builder(&node, "calls", rate, 10);
        let limiter = builder.timeout(PATIENCE).build(&on.rt).expect("valid settings");
        limiter.acquire().await.expect("should be admitted");
        let has_asked = async || server.say("INFO commandstats").contains("cmdstat_info:calls=");
        on.until("it does not ask", has_asked).await;
        on.rt.sleep(ms(50)).await;
        assert_eq!(limiter.stats().may_be_evicted, expected, "{policy}");
    }
}
