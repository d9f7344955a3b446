//! Log output with the `tracing` feature.

use mtaio::RuntimeExt;
use mtaio::lease::{Lease, Once};
use mtaio::limit::{Metered, Rate};
use mtaio::time::Deadline;
use mtaio_redis::limit::{Fallback, SharedConcurrencyLimiter, SharedRateLimiter};
use mtaio_sim::Sim;
use mtaio_sim::redis::Reply;
use mtaio_test::log::{Recorder, set_subscriber};
use mtaio_test::ms;

use super::limit_client::{Client, Condition};

/// The fields of all events, one per line.
fn text(log: &Recorder) -> String {
    log.fields().into_iter().map(|field| field + "\n").collect()
}

#[test]
fn a_server_that_evicts_keys_is_reported_once() {
    for (policy, warning) in [(0, None), (1, Some("may evict")), (2, Some("allow `INFO`"))] {
        let log = Recorder::all();
        let _guard = set_subscriber(log.clone());
        Sim::run(0, |rt| async move {
            let client = Client::new(&rt);
            let (text, sha1) = (include_str!("../../src/may_evict.lua"), "any hash");
            let answer = Reply::Array(vec![Reply::Integer(policy)]);
            client.redis.script(text, sha1, move |_| answer.clone());
            let rate = Rate::per_second(10).unwrap();
            let limiter = SharedRateLimiter::builder(&client, "calls", rate, 10).build(&rt);
            let limiter = limiter.unwrap();
            let once = Once::builder(&client.leases(), "reports").build(&rt).unwrap();
            for id in ["monday", "tuesday"] {
                limiter.acquire().await.unwrap();
                assert_eq!(once.claim(id).await.is_err(), policy != 0);
            }
            assert_eq!(limiter.stats().may_be_evicted, policy == 1);
        });
        let log = text(&log);
        let expected = usize::from(warning.is_some());
        assert!(warning.is_none_or(|warning| log.contains(warning)), "{log}");
        assert_eq!(log.matches("`noeviction`").count(), 2 * expected, "{log}");
        for key in ["mtaio:rate:calls", "mtaio:once:reports"] {
            assert_eq!(log.matches(key).count(), expected, "{log}");
        }
        assert!(!log.contains("monday"), "a claim's id should not be logged: {log}");
    }
}

#[test]
fn each_outage_of_a_lease_is_logged_once() {
    let log = Recorder::all();
    let _guard = set_subscriber(log.clone());
    Sim::run(0, |rt| async move {
        let client = Client::new(&rt);
        let lease = Lease::builder(&client.leases(), "work").build(&rt).unwrap();
        for condition in [Condition::Refused, Condition::Well, Condition::Refused] {
            client.set(condition);
            for _ in 0..5 {
                let answer = lease.try_acquire().await;
                assert_eq!(answer.is_ok(), condition == Condition::Well);
                drop(answer);
                rt.sleep(ms(50)).await;
            }
        }
    });
    let log = text(&log);
    assert_eq!(log.matches("NOPERM").count(), 2, "{log}");
}

#[test]
fn a_shared_limiter_without_max_wait_warns_once_for_all_keys_and_fallbacks() {
    for (condition, max_wait) in [
        (Condition::Well, None),
        (Condition::Refused, None),
        (Condition::Well, Some(ms(100))),
        (Condition::Refused, Some(ms(100))),
    ] {
        let log = Recorder::all();
        let _guard = set_subscriber(log.clone());
        Sim::run(0, |rt| async move {
            let client = Client::new(&rt);
            client.set(condition);
            let rate = Rate::per_minute(1).unwrap();
            let calls = SharedRateLimiter::builder(&client, "calls", rate, 1);
            let mut calls = calls.fallback(Fallback::Local(rate)).build(&rt).unwrap();
            if let Some(max_wait) = max_wait {
                calls = calls.max_wait(max_wait).unwrap();
            }

            for key in ["a", "b", "c"] {
                let calls = calls.for_key(key).unwrap();
                calls.acquire().await.unwrap();
                let second = Deadline::after(&rt, ms(1_000)).run(&rt, calls.acquire()).await;
                second.unwrap().unwrap_err();
            }
        });

        let log = text(&log);
        assert_eq!(log.matches("`max_wait`").count(), usize::from(max_wait.is_none()), "{log}");
        assert_eq!(log.contains("finish\nlimiter=\"calls\""), max_wait.is_none(), "{log}");
    }
}

#[test]
fn outages_recoveries_and_pauses_of_shared_limits_are_logged_once() {
    let rate = Rate::per_second(10).unwrap();
    for (rate_fallback, permits_fallback) in [
        (Fallback::Local(rate), Fallback::Local(1)),
        (Fallback::Admit, Fallback::Admit),
        (Fallback::Refuse, Fallback::Refuse),
    ] {
        let log = Recorder::all();
        let _guard = set_subscriber(log.clone());
        Sim::run(0, |rt| async move {
            let client = Client::new(&rt);
            let calls = SharedRateLimiter::builder(&client, "calls", rate, 10);
            let calls = calls.fallback(rate_fallback).build(&rt).unwrap();
            let calls = calls.for_key("secret").unwrap();
            let permits = SharedConcurrencyLimiter::builder(&client, "permits", 2);
            let permits = permits.fallback(permits_fallback).build(&rt).unwrap();
            for condition in [Condition::Refused, Condition::Well, Condition::Refused] {
                client.set(condition);
                for _ in 0..5 {
                    rt.sleep(ms(2_000)).await;
                    let _ = calls.acquire().await;
                    drop(permits.acquire().await);
                }
            }
            calls.pause_for(ms(3_000));
        });
        let log = text(&log);
        for name in ["calls", "permits"] {
            let count = |text| log.matches(&format!("{text}\nlimiter={name:?}\n")).count();
            assert_eq!((count("its fallback applies"), count("has recovered")), (2, 1), "{log}");
        }
        assert_eq!(log.matches("NOPERM").count(), 4, "{log}");
        assert!(log.contains("was paused\nlimiter=\"calls\"\npaused_for=3s"), "{log}");
        assert!(!log.contains("secret"), "{log}");
    }
}
