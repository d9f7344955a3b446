//! The shared rate limiter, with several instances in one simulation.

use std::assert_matches;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use mtaio::keyed::{InUse, PerKey};
use mtaio::limit::{AcquireError, Rate, RateSettings, TryAcquireError, acquire_all};
use mtaio::monitor::Registry;
use mtaio::policy::{Attempt, Policy};
use mtaio::settings::{Reload, ServiceSettings};
use mtaio::time::Deadline;
use mtaio::{Instant, Retryable, RuntimeExt};
use mtaio_redis::limit::{Fallback, SharedRateLimiter, SharedRateLimiterBuilder};
use mtaio_runtime::Runtime;
use mtaio_sim::redis::Reply;
use mtaio_sim::{Explore, Faults, Sim};
use mtaio_test::ms;

use super::limit_client::{Client, Condition, explore, explore_seeds, survive_cancellation};

fn per_second(count: u32) -> Rate {
    Rate::per_second(count).unwrap()
}

fn builder(client: &Client, rate: u32, burst: u32) -> SharedRateLimiterBuilder {
    SharedRateLimiter::builder(client, "calls", per_second(rate), burst)
}

/// The time and the weight of each admission.
type Log = Arc<Mutex<Vec<(Instant, u32)>>>;

/// Checks that no window `w` admits more than `burst + rate * w`, allowing `late` for replies and
/// timers.
fn check_rate(log: &Log, rate: f64, burst: u32, late: Duration) {
    let log = log.lock().unwrap();
    for (i, (from, _)) in log.iter().enumerate() {
        let mut sum = 0;
        for (to, weight) in &log[i..] {
            sum += weight;
            let most = f64::from(burst) + rate * (*to - *from + late).as_secs_f64();
            assert!(
                f64::from(sum) <= most + 0.01,
                "admitted {sum} from {from:?} to {to:?}, limit {most}"
            );
        }
    }
}

async fn acquire_often(rt: Sim, limiter: SharedRateLimiter, log: Log, weights: Vec<u32>) {
    for weight in weights {
        limiter.acquire_many(weight).await.unwrap();
        log.lock().unwrap().push((rt.now(), weight));
    }
}

#[test]
fn all_instances_together_keep_the_rate() {
    survive_cancellation(|rt| async move {
        let (client, log) = (Client::new(&rt), Log::default());
        let start = rt.now();
        let task = |name: &'static str, weights: &[u32]| {
            let limiter = builder(&client.another(), 100, 4).build(&rt).unwrap();
            let call = acquire_often(rt.clone(), limiter, Arc::clone(&log), weights.to_vec());
            rt.spawn_named(name, call)
        };
        let worker = task("worker", &[1, 4, 1]);
        let others = [task("ada", &[1; 12]), task("bob", &[3, 1, 4, 2]), task("eve", &[4, 4])];
        let is_cancelled = worker.await.is_err();
        for other in others {
            other.await.expect("other calls should be unaffected");
        }
        // 36 tokens, 4 of which are available immediately. A cancelled worker may waste its token.
        let took = rt.now() - start;
        assert!(took <= ms(320 + 60), "{took:?}");
        assert!(took >= ms(if is_cancelled { 250 } else { 310 }), "{took:?}");
        check_rate(&log, 100.0, 4, ms(20));
    });
}

fn settings(rate: u32, burst: u32) -> RateSettings {
    RateSettings { rate: per_second(rate), burst }
}

/// Admits calls on all limiters for `time`, and returns the count.
async fn admitted(rt: &Sim, limiters: &[SharedRateLimiter], time: Duration) -> u32 {
    let end = rt.now() + time;
    let callers = limiters.iter().flat_map(|limiter| [limiter; 3]).map(async |limiter| {
        let mut count = 0;
        loop {
            limiter.acquire().await.unwrap();
            if rt.now() >= end {
                return count;
            }
            count += 1;
        }
    });
    futures_util::future::join_all(callers).await.iter().sum()
}

/// A rollout from 40 to 10 per second, and back.
#[test]
fn the_lowest_settings_apply_while_instances_have_different_ones() {
    explore_seeds(5, |rt| async move {
        let client = Client::new(&rt);
        let limiter = |rate, burst| builder(&client.another(), rate, burst).build(&rt);
        let old = limiter(40, 8).unwrap();
        let ten = Duration::from_secs(10);
        let alone = admitted(&rt, std::slice::from_ref(&old), ten).await;
        assert!((395..=410).contains(&alone), "{alone}");

        let new = limiter(10, 2).unwrap();
        let both = [old, new];
        // The old instance notices it within 3 s.
        let changing = admitted(&rt, &both, Duration::from_secs(3)).await;
        assert!(changing <= 30 + 90 + 8, "{changing}");
        let together = admitted(&rt, &both, ten).await;
        assert!((95..=105).contains(&together), "{together}");

        // The old instance has gone.
        let [_, new] = both;
        let alone = admitted(&rt, std::slice::from_ref(&new), ten).await;
        assert!((95..=105).contains(&alone), "{alone}");

        // It is raised again, on this instance first.
        let other = limiter(10, 2).unwrap();
        new.apply(&settings(40, 8)).unwrap();
        let both = [new, other];
        admitted(&rt, &both, Duration::from_secs(4)).await;
        let together = admitted(&rt, &both, ten).await;
        assert!((95..=105).contains(&together), "{together}");
        both[1].apply(&settings(40, 8)).unwrap();
        admitted(&rt, &both, Duration::from_secs(13)).await;
        let together = admitted(&rt, &both, ten).await;
        assert!((395..=410).contains(&together), "{together}");
    });
}

#[test]
fn a_rate_changes_while_it_is_in_use() {
    explore_seeds(2, |rt| async move {
        let client = Client::new(&rt);
        let limiter = builder(&client, 10, 4).batch(2).build(&rt).unwrap();
        let user = limiter.for_key("ada").unwrap();
        let ten = Duration::from_secs(10);
        for (rate, burst) in [(50, 8), (5, 2), (200, 20)] {
            limiter.apply(&settings(rate, burst)).unwrap();
            admitted(&rt, std::slice::from_ref(&limiter), Duration::from_secs(14)).await;
            for limiter in [&limiter, &user] {
                let count = admitted(&rt, std::slice::from_ref(limiter), ten).await;
                let expected = 10 * rate;
                assert!(count + 2 >= expected && count <= expected + burst + 2, "{count}");
            }
            assert_matches!(limiter.acquire_many(burst + 1).await, Err(AcquireError::Weight(_)));
            limiter.acquire_many(burst).await.unwrap();
        }
        for (refused, field) in [(settings(1, 1), "batch"), (settings(1, 0), "burst")] {
            let error = limiter.apply(&refused).unwrap_err();
            assert!(error.to_string().contains(field), "{error}");
        }
        limiter.acquire_many(20).await.unwrap();

        // Settings from a file change it too.
        let mut file = ServiceSettings::default();
        file.rate_limits.insert("calls".into(), settings(10, 3));
        file.apply(&[("calls", &limiter)]).unwrap();
        assert_matches!(limiter.acquire_many(4).await, Err(AcquireError::Weight(_)));
    });
}

#[test]
fn a_reload_changes_only_the_edited_fields() {
    let file = |(rate, burst)| {
        let mut file = ServiceSettings::default();
        file.rate_limits.insert("calls".into(), settings(rate, burst));
        file
    };
    for (edit, (rate, burst)) in [((10, 4), (50, 8)), ((20, 4), (20, 8)), ((10, 6), (50, 6))] {
        Sim::run(0, |rt| async move {
            let limiter = builder(&Client::new(&rt), 50, 8).build(&rt).unwrap();
            limiter.prepare(&file((10, 4)), &file(edit), "calls").unwrap()();

            assert_matches!(limiter.acquire_many(burst + 1).await, Err(AcquireError::Weight(_)));
            limiter.acquire_many(burst).await.unwrap();
            let count = admitted(&rt, &[limiter], Duration::from_secs(10)).await;
            assert!(count.abs_diff(10 * rate) <= burst + 2, "{edit:?}: {count}");
        });
    }
}

#[test]
fn callers_of_one_instance_share_round_trips() {
    explore(|rt| async move {
        let client = Client::new(&rt);
        let limiter = builder(&client, 1_000, 100).build(&rt).unwrap();
        let calls = [(); 50].map(|()| {
            let limiter = limiter.clone();
            rt.spawn(async move { limiter.acquire().await })
        });
        for call in calls {
            call.await.unwrap().unwrap();
        }
        assert!(limiter.stats().calls <= 30, "{:?}", limiter.stats());
        assert!(rt.now() <= Instant::ZERO + ms(150), "{:?}", rt.now());
    });
}

#[test]
fn a_batch_saves_round_trips() {
    explore(|rt| async move {
        let client = Client::new(&rt);
        let limiter = builder(&client, 10, 20).batch(5).build(&rt).unwrap();
        assert_matches!(
            limiter.try_acquire_many(1),
            Err(TryAcquireError::Limited { retry_after: None })
        );
        for _ in 0..10 {
            limiter.acquire().await.unwrap();
        }
        assert_eq!(limiter.stats().calls, 2);
        limiter.acquire().await.unwrap();
        for _ in 0..4 {
            limiter.try_acquire_many(1).unwrap();
        }
        assert!(limiter.try_acquire_many(1).is_err());
        assert_eq!(limiter.stats().calls, 3);

        // Refunded tokens are used first.
        limiter.refund(2);
        limiter.acquire_many(2).await.unwrap();
        assert_eq!(limiter.stats().calls, 3);
        limiter.refund(2);
        // The bucket is full again, and has no room for them.
        rt.sleep(Duration::from_secs(3)).await;
        assert!(limiter.try_acquire_many(1).is_err());
    });
}

#[test]
fn a_handle_without_waiting_rejects() {
    explore(|rt| async move {
        let client = Client::new(&rt);
        let limiter = builder(&client, 2, 3).build(&rt).unwrap().without_waiting();
        let other = builder(&client.another(), 2, 3).build(&rt).unwrap();
        for _ in 0..2 {
            limiter.acquire().await.unwrap();
        }
        other.acquire().await.unwrap();
        for _ in 0..100 {
            let error = limiter.acquire().await.unwrap_err();
            let AcquireError::Limited { retry_after: Some(after) } = error else {
                panic!("{error}")
            };
            assert!(after > ms(400) && after <= ms(510), "{after:?}");
        }
        assert_eq!(
            limiter.stats().calls,
            3,
            "one round trip should report when the next token is due"
        );
        rt.sleep(ms(500)).await;
        limiter.acquire().await.unwrap();
        let error = limiter.acquire_many(4).await.unwrap_err();
        assert!(error.to_string().starts_with("invalid `weight`: 4, expected 1 to 3."), "{error}");
    });
}

#[test]
fn calls_that_need_no_reply_let_others_run() {
    explore(|rt| async move {
        let client = Client::new(&rt);
        let limiter = builder(&client, 1, 1).build(&rt).unwrap().without_waiting();
        limiter.acquire().await.unwrap();
        limiter.acquire().await.unwrap_err();
        // From here on, calls are rejected without a round trip.
        let other = rt.spawn(async {});
        let mut calls = 0;
        while !other.is_finished() {
            limiter.acquire().await.unwrap_err();
            calls += 1;
            assert!(calls < 10_000, "the loop should let other tasks run");
        }
    });
}

#[test]
fn a_deadline_ends_the_wait_and_loses_no_token() {
    explore(|rt| async move {
        let client = Client::new(&rt);
        let limiter = builder(&client, 1, 1).build(&rt).unwrap();
        limiter.acquire().await.unwrap();
        let start = rt.now();
        for limit in [ms(0), ms(10), ms(100), ms(500)] {
            let call = async { limiter.acquire().await };
            let ended = Deadline::after(&rt, limit).run(&rt, call).await;
            match ended {
                Err(_) => {}
                Ok(Err(AcquireError::Elapsed(elapsed))) => assert!(elapsed.is_inherited()),
                other => panic!("{other:?}"),
            }
        }
        assert!(
            rt.now() - start < ms(60),
            "the wait should end immediately: {:?}",
            rt.now() - start
        );
        limiter.acquire().await.unwrap();
        let took = rt.now() - start;
        assert!(took <= ms(1_030), "{took:?}");
    });
}

#[test]
fn each_key_has_its_own_bucket() {
    explore(|rt| async move {
        let client = Client::new(&rt);
        let all = builder(&client, 1, 1).build(&rt).unwrap().without_waiting();
        let per_user = PerKey::<String, _>::builder(&rt).build(move |_, user| match user {
            Some(user) => all.for_key(user),
            None => Ok(all.clone()),
        });
        let per_user = per_user.unwrap();
        for user in ["ada", "bob", "a:b|c\0\n", ""] {
            per_user.get(user).unwrap().acquire().await.unwrap();
            assert!(per_user.get(user).unwrap().acquire().await.is_err(), "{user:?}");
        }
        // One of the keys holds the settings.
        assert_eq!(client.redis.call(&[b"DBSIZE"]), Reply::Integer(5));
        assert_eq!(client.redis.call(&[b"EXISTS", b"mtaio:rate:calls|ada"]), Reply::Integer(1));

        let error = per_user.get(&"x".repeat(257)).unwrap_err();
        assert_eq!(error.to_string(), "invalid `key`: 257 bytes, expected at most 256 bytes");
    });
}

#[test]
fn the_fallback_decides_during_an_outage() {
    explore(|rt| async move {
        for condition in [Condition::Silent, Condition::Gone] {
            let client = Client::new(&rt);
            let with = |fallback| {
                let builder = builder(&client, 1_000, 10).timeout(ms(100)).fallback(fallback);
                builder.build(&rt).unwrap()
            };
            let refuse = with(Fallback::Refuse);
            let admit = with(Fallback::Admit);
            let local = with(Fallback::Local(per_second(10)));
            for limiter in [&refuse, &admit, &local] {
                limiter.acquire().await.unwrap();
                assert!(limiter.last_error().is_none() && limiter.stats().is_reachable);
            }
            client.set(condition);
            let start = rt.now();
            for round in 0..100 {
                let error = refuse.acquire().await.unwrap_err();
                let AcquireError::Unavailable { retry_after: Some(after) } = error else {
                    panic!("{error}")
                };
                assert!(error.is_retryable() && after <= ms(1_100), "{round}: {after:?}");
                admit.acquire_many(10).await.unwrap();
            }
            assert!(
                rt.now() - start <= ms(230),
                "only the first call should wait: {:?}",
                rt.now() - start
            );
            assert!(refuse.last_error().is_some() && !refuse.stats().is_reachable);
            let start = rt.now();
            for user in ["ada", "bob", "eve"] {
                let user = refuse.for_key(user).unwrap();
                user.acquire().await.unwrap_err();
            }
            assert_eq!(rt.now(), start);

            let start = rt.now();
            for _ in 0..20 {
                local.acquire().await.unwrap();
            }
            let took = rt.now() - start;
            // One caller per second waits for the server.
            assert!(took >= ms(990) && took <= ms(1_300), "{took:?}");

            client.set(Condition::Well);
            rt.sleep(ms(1_100)).await;
            for limiter in [&refuse, &admit, &local] {
                limiter.acquire_many(10).await.expect("the shared limit should apply again");
                assert!(limiter.stats().is_reachable && limiter.last_error().is_none());
            }
        }
    });
}

/// A `PerKey` must not give a key that was idle for a while a full bucket.
#[test]
fn the_bucket_of_the_fallback_is_in_use_until_it_is_full() {
    explore(|rt| async move {
        let client = Client::new(&rt);
        let limiter =
            builder(&client, 1, 5).timeout(ms(100)).fallback(Fallback::Local(per_second(1)));
        let limiter = limiter.build(&rt).unwrap();
        limiter.acquire().await.unwrap();
        assert!(!limiter.is_in_use(), "a bucket on the server should not count as in use");
        client.set(Condition::Gone);
        limiter.acquire().await.expect("the fallback should admit the call");
        assert!(limiter.is_in_use());
        rt.sleep(ms(1_100)).await;
        assert!(!limiter.is_in_use());
    });
}

#[test]
fn a_policy_is_in_use_while_only_its_own_limiter_knows_of_a_pause() {
    explore(|rt| async move {
        let client = Client::new(&rt);
        let limiter = builder(&client, 1, 5).fallback(Fallback::Admit).build(&rt).unwrap();
        let policy = Policy::<mtaio::RetryAfter>::builder(&rt).rate_limit(&limiter);
        let policy = policy.pause_on_retry_after(&limiter, ms(60_000)).build().unwrap();
        client.set(Condition::Gone);
        limiter.pause_until(rt.now() + ms(30_000));
        assert!(limiter.is_in_use());
        assert!(!policy.is_in_use(), "a limiter that is held elsewhere should not keep the policy");

        drop(limiter);
        assert!(policy.is_in_use());
        rt.sleep(ms(31_000)).await;
        assert!(!policy.is_in_use());
    });
}

#[test]
fn refunds_during_an_outage_add_no_tokens() {
    explore(|rt| async move {
        let client = Client::new(&rt);
        let limiter = builder(&client, 1, 5).timeout(ms(100)).fallback(Fallback::Admit);
        let limiter = limiter.build(&rt).unwrap();
        client.set(Condition::Gone);
        for _ in 0..50 {
            limiter.acquire().await.unwrap();
            limiter.refund(1);
        }
        client.set(Condition::Well);
        rt.sleep(ms(1_100)).await;
        let start = rt.now();
        for _ in 0..8 {
            limiter.acquire().await.unwrap();
        }
        assert!(rt.now() - start >= ms(2_900), "{:?}", rt.now() - start);
    });
}

#[test]
fn it_works_in_policies_and_limiter_sets() {
    explore(|rt| async move {
        let client = Client::new(&rt);
        let limiter = builder(&client, 100, 1).build(&rt).unwrap();
        let policy = Policy::builder(&rt).rate_limit(&limiter).build().unwrap();
        for _ in 0..3 {
            let answer = policy.run(async |_: Attempt| Ok::<_, String>(42)).await;
            assert_eq!(answer.unwrap(), 42);
        }
        let other = limiter.for_key("other").unwrap();
        acquire_all((&limiter, &other)).await.unwrap();
        assert!(rt.now() >= Instant::ZERO + ms(28), "{:?}", rt.now());
    });
}

#[test]
fn a_server_clock_jump_blocks_no_calls() {
    let jumps = Faults::new().wall_clock_jumps(Duration::from_hours(24));
    Sim::explore(Explore::new().faults(jumps), |rt| async move {
        let client = Client::new(&rt);
        let limiter = builder(&client, 1, 1).build(&rt).unwrap().without_waiting();
        for _ in 0..10 {
            while let Err(error) = limiter.acquire().await {
                rt.sleep(error.retry_after().unwrap_or(ms(100))).await;
            }
        }
        assert!(rt.now() < Instant::ZERO + Duration::from_mins(1), "{:?}", rt.now());
    });
}

#[test]
fn a_registry_shows_the_limiter_and_its_server() {
    Sim::run(0, |rt| async move {
        let client = Client::new(&rt);
        let builder = builder(&client, 1, 1).timeout(ms(100)).fallback(Fallback::Admit);
        let (limiter, registry) = (builder.build(&rt).unwrap(), Registry::new());
        let watched = limiter.clone();
        registry.watch("calls", move || watched.stats()).unwrap();
        let check = |expected: [(&str, u32); 5]| {
            let page = registry.render();
            for (name, value) in expected {
                let line = format!("mtaio_shared_limit_{name}{{name=\"calls\"}} {value}\n");
                assert!(page.contains(&line), "{line}{page}");
            }
        };
        limiter.acquire().await.unwrap();
        let waiter = rt.spawn({
            let limiter = limiter.clone();
            async move { limiter.acquire().await }
        });
        rt.sleep(ms(10)).await;
        check([
            ("reachable", 1),
            ("waiting", 1),
            ("calls_total", 1),
            ("failed_total", 0),
            ("fallback_total", 0),
        ]);
        client.set(Condition::Gone);
        waiter.await.unwrap().unwrap();
        limiter.acquire().await.unwrap();
        check([
            ("reachable", 0),
            ("waiting", 0),
            ("calls_total", 2),
            ("failed_total", 1),
            ("fallback_total", 2),
        ]);
    });
}
