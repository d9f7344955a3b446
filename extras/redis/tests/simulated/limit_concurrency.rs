//! The shared concurrency limiter, with several instances in one simulation.

use std::assert_matches;
use std::future::poll_fn;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use futures_util::{StreamExt, stream};
use mtaio::limit::{AcquireError, ConcurrencySettings, TryAcquireError};
use mtaio::policy::Policy;
use mtaio::settings::{Reload, ServiceSettings};
use mtaio::time::Deadline;
use mtaio::{Instant, RuntimeExt};
use mtaio_redis::limit::{Fallback, SharedConcurrencyLimiter, SharedConcurrencyLimiterBuilder};
use mtaio_runtime::Runtime;
use mtaio_sim::redis::Reply;
use mtaio_sim::{Explore, Sim};
use mtaio_test::ms;

use super::limit_client::{Client, Condition, explore, explore_seeds, survive_cancellation};

fn builder(client: &Client, limit: u32) -> SharedConcurrencyLimiterBuilder {
    SharedConcurrencyLimiter::builder(client, "calls", limit)
}

/// How much is in use, checked against the limit.
#[derive(Default)]
struct Gauge(AtomicU32);

impl Gauge {
    async fn work(&self, rt: &Sim, weight: u32, limit: u32) {
        struct Leave<'a>(&'a Gauge, u32);
        impl Drop for Leave<'_> {
            fn drop(&mut self) {
                self.0.0.fetch_sub(self.1, Ordering::Relaxed);
            }
        }
        let in_use = self.0.fetch_add(weight, Ordering::Relaxed) + weight;
        let _leave = Leave(self, weight);
        assert!(in_use <= limit, "{in_use} in use, limit {limit}");
        rt.sleep(ms(5)).await;
    }
}

/// After the last permit is released, the server has no holders or waiters left.
async fn check_released(rt: &Sim, client: &Client) {
    rt.sleep(ms(700)).await;
    assert_eq!(client.redis.call(&[b"EXISTS", b"mtaio:permits:calls"]), Reply::Integer(0));
}

#[test]
fn a_stream_keeps_its_permit_for_longer_than_the_ttl() {
    explore_seeds(2, |rt| async move {
        let client = Client::new(&rt);
        let [own, other] =
            [(); 2].map(|()| builder(&client.another(), 1).ttl(ms(3_000)).build(&rt).unwrap());
        let policy = Policy::builder(&rt).concurrency_limit(&own).build().unwrap();
        let reply = policy.run_stream(async |_| Ok(stream::iter([Ok(1), Err("broken")]))).await;
        let mut reply = reply.unwrap();
        drop((policy, own));

        let mut waiting = pin!(other.acquire());
        assert!(mtaio::time::timeout(&rt, ms(10_000), &mut waiting).await.is_err());
        assert_eq!(reply.by_ref().count().await, 2);
        let permit = mtaio::time::timeout(&rt, ms(1_000), waiting).await;
        drop(permit.expect("the permit should be released").unwrap());
        check_released(&rt, &client).await;
    });
}

#[test]
fn all_instances_together_keep_the_limit() {
    survive_cancellation(|rt| async move {
        let (client, gauge) = (Client::new(&rt), Arc::new(Gauge::default()));
        let task = |name: &'static str, weights: &'static [u32]| {
            let limiter = builder(&client.another(), 3).build(&rt).unwrap();
            let (rt, gauge) = (rt.clone(), Arc::clone(&gauge));
            let calls = async move {
                for &weight in weights {
                    let permit = limiter.acquire_many(weight).await.unwrap();
                    gauge.work(&rt, weight, 3).await;
                    drop(permit);
                }
            };
            (name, calls)
        };
        let spawn = |(name, calls)| rt.spawn_named(name, calls);
        let worker = spawn(task("worker", &[1, 2, 1]));
        let others =
            [task("ada", &[1; 6]), task("bob", &[2, 1, 3]), task("eve", &[3, 1])].map(spawn);
        drop(worker.await);
        for other in others {
            other.await.expect("other calls should be unaffected");
        }
        assert!(rt.now() < Instant::ZERO + Duration::from_secs(5), "{:?}", rt.now());
        check_released(&rt, &client).await;
    });
}

/// Tracks the permits in use over time, with one task per caller of each instance.
struct Load {
    rt: Sim,
    client: Client,
    limit: u32,
    in_use: Arc<AtomicU32>,
    /// The call count of each started instance.
    served: Vec<Arc<AtomicU32>>,
}

impl Load {
    fn new(rt: &Sim, limit: u32) -> Self {
        let (rt, client, in_use) = (rt.clone(), Client::new(rt), Arc::default());
        Self { rt, client, limit, in_use, served: Vec::new() }
    }

    /// Starts an instance that always has more callers than permits, until `end`.
    fn start(&mut self, end: Instant) {
        let limiter = builder(&self.client.another(), self.limit).build(&self.rt);
        let limiter = limiter.unwrap();
        let served = Arc::<AtomicU32>::default();
        self.served.push(Arc::clone(&served));
        for _ in 0..self.limit + 2 {
            let (rt, limiter, limit) = (self.rt.clone(), limiter.clone(), self.limit);
            let (in_use, served) = (Arc::clone(&self.in_use), Arc::clone(&served));
            let calls = async move {
                while rt.now() < end {
                    let _permit = limiter.acquire().await.unwrap();
                    let count = in_use.fetch_add(1, Ordering::Relaxed) + 1;
                    assert!(count <= limit, "{count} in use, limit {limit}");
                    served.fetch_add(1, Ordering::Relaxed);
                    rt.sleep(ms(50 + rt.entropy() % 100)).await;
                    in_use.fetch_sub(1, Ordering::Relaxed);
                }
            };
            self.rt.spawn(calls).detach();
        }
    }

    /// The mean fraction of permits in use during `time`.
    async fn mean(&self, time: Duration) -> f64 {
        let (mut sum, mut count, end) = (0, 0, self.rt.now() + time);
        while self.rt.now() < end {
            self.rt.sleep(ms(7)).await;
            sum += self.in_use.load(Ordering::Relaxed);
            count += self.limit;
        }
        f64::from(sum) / f64::from(count)
    }
}

fn busy() -> Explore {
    // An instance's callers keep running after the scenario ends.
    Explore::new().max_polls(10_000_000).seeds(0..1).allow_leaks()
}

/// 10 permits keep 10 calls running, regardless of the number of instances.
#[test]
fn permits_that_cannot_be_divided_are_used_too() {
    for instances in [6, 7, 10, 13] {
        Sim::explore(busy(), |rt| async move {
            let (mut load, end) = (Load::new(&rt, 10), rt.now() + Duration::from_secs(30));
            (0..instances).for_each(|_| load.start(end));
            rt.sleep(Duration::from_secs(1)).await;
            let mean = load.mean(Duration::from_secs(26)).await;
            let served: Vec<u32> =
                load.served.iter().map(|served| served.load(Ordering::Relaxed)).collect();
            println!("{instances} instances: {mean:.3} in use, {served:?} served");
            assert!(mean > 0.9, "utilization is only {mean} with {instances} instances");
            let [least, most] = [served.iter().min(), served.iter().max()].map(|of| of.copied());
            assert!(most < least.map(|least| 2 * least), "{served:?}");
        });
    }
}

#[test]
fn each_instance_gets_its_turn_where_permits_are_few() {
    Sim::explore(busy(), |rt| async move {
        let (mut load, end) = (Load::new(&rt, 3), rt.now() + Duration::from_secs(30));
        (0..7).for_each(|_| load.start(end));
        for _ in 0..4 {
            let before: Vec<u32> =
                load.served.iter().map(|served| served.load(Ordering::Relaxed)).collect();
            load.mean(Duration::from_secs(6)).await;
            for (served, before) in load.served.iter().zip(before) {
                assert!(
                    served.load(Ordering::Relaxed) > before,
                    "an instance got no permit for 6 s"
                );
            }
        }
    });
}

#[test]
fn instances_that_come_and_go_leave_no_permit_unused() {
    Sim::explore(busy(), |rt| async move {
        let (mut load, begin) = (Load::new(&rt, 10), rt.now());
        let start = |load: &mut Load, number: u64| {
            load.start(begin + Duration::from_secs(2 * number + 7));
        };
        start(&mut load, 0);
        for i in 1..12 {
            start(&mut load, i);
            // Three to four of them run concurrently.
            let mean = load.mean(Duration::from_secs(2)).await;
            assert!(mean > 0.85, "{mean}");
        }
    });
}

/// The server remembers its waiters until its lease expires.
#[test]
fn an_instance_that_dies_while_it_waits_reserves_nothing() {
    Sim::explore(busy(), |rt| async move {
        let mut load = Load::new(&rt, 10);
        let limiter = |client: &Client| builder(client, 10).build(&rt).unwrap();
        let (first, lost_client) = (limiter(&load.client), load.client.another());
        let all = first.acquire_many(10).await.unwrap();
        let lost = limiter(&lost_client);
        let waiting = [(); 9].map(|()| {
            let lost = lost.clone();
            rt.spawn(async move { lost.acquire_many(5).await.map(drop) })
        });
        rt.sleep(ms(500)).await;
        lost_client.set(Condition::Silent);
        drop(all);
        load.start(rt.now() + Duration::from_secs(9));
        rt.sleep(Duration::from_secs(3)).await;
        let mean = load.mean(Duration::from_secs(5)).await;
        assert!(mean > 0.95, "{mean}");
        drop(waiting);
    });
}

#[test]
fn a_limit_changes_while_it_is_in_use() {
    explore(|rt| async move {
        let client = Client::new(&rt);
        let [ours, theirs] = [(); 2].map(|()| builder(&client.another(), 8).build(&rt).unwrap());
        let eight = [ours.acquire_many(4).await, theirs.acquire_many(4).await];
        drop(eight.map(|permit| permit.unwrap()));

        // The lowest limit applies to all.
        ours.set_limit(2).unwrap();
        drop(ours.acquire_many(2).await.unwrap());
        assert_matches!(ours.acquire_many(3).await, Err(AcquireError::Weight(_)));
        rt.sleep(Duration::from_secs(4)).await;
        let two = [theirs.acquire().await, theirs.acquire().await];
        let theirs = theirs.without_waiting();
        let error = theirs.acquire().await.unwrap_err();
        assert_matches!(error, AcquireError::Limited { .. });
        drop(two);

        ours.set_limit(8).unwrap();
        rt.sleep(Duration::from_secs(13)).await;
        drop(ours.acquire_many(8).await.unwrap());
        // This instance briefly keeps the permits for its next caller.
        rt.sleep(ms(50)).await;
        drop(theirs.acquire_many(8).await.unwrap());
        assert!(ours.set_limit(0).is_err());
        rt.sleep(ms(700)).await;
    });
}

#[test]
fn a_reload_changes_the_limit_only_if_it_was_edited() {
    let file = |limit| {
        let mut file = ServiceSettings::default();
        let section = ConcurrencySettings { limit, ..ConcurrencySettings::default() };
        file.concurrency_limits.insert("calls".into(), section);
        file
    };
    for (edit, limit) in [(4, 8), (2, 2)] {
        Sim::run(0, |rt| async move {
            let limiter = builder(&Client::new(&rt), 8).build(&rt).unwrap();
            limiter.prepare(&file(4), &file(edit), "calls").unwrap()();

            assert_matches!(limiter.acquire_many(limit + 1).await, Err(AcquireError::Weight(_)));
            drop(limiter.acquire_many(limit).await.unwrap());
            rt.sleep(ms(700)).await;
        });
    }
}

#[test]
fn a_busy_instance_leaves_others_their_share() {
    explore_seeds(10, |rt| async move {
        let client = Client::new(&rt);
        let busy = builder(&client, 4).build(&rt).unwrap();
        let load = [(); 8].map(|()| {
            let (rt, busy) = (rt.clone(), busy.clone());
            rt.clone().spawn(async move {
                for _ in 0..60 {
                    let _permit = busy.acquire().await.unwrap();
                    rt.sleep(ms(10)).await;
                }
            })
        });
        rt.sleep(ms(50)).await;
        let other = builder(&client.another(), 4).build(&rt).unwrap();
        let start = rt.now();
        let permits = [other.acquire().await, other.acquire().await];
        assert!(rt.now() - start < ms(700), "{:?}", rt.now() - start);
        drop(permits);
        for task in load {
            task.await.unwrap();
        }
        check_released(&rt, &client).await;
    });
}

/// Some calls arrive just as their instance releases its permit.
#[test]
fn calls_with_pauses_keep_the_limit() {
    explore(|rt| async move {
        let (client, gauge) = (Client::new(&rt), Arc::new(Gauge::default()));
        let callers = [(); 3].map(|()| {
            let limiter = builder(&client.another(), 1).build(&rt).unwrap();
            let (own, gauge) = (rt.clone(), Arc::clone(&gauge));
            rt.spawn(async move {
                for _ in 0..20 {
                    let permit = limiter.acquire().await.unwrap();
                    gauge.work(&own, 1, 1).await;
                    drop(permit);
                    own.sleep(ms(8 + own.entropy() % 5)).await;
                }
            })
        });
        for caller in callers {
            caller.await.unwrap();
        }
        check_released(&rt, &client).await;
    });
}

/// An instance with back-to-back calls keeps only the permits that it uses, and renews its lease.
#[test]
fn steady_calls_hold_back_no_permits() {
    explore(|rt| async move {
        let (client, ttl) = (Client::new(&rt), Duration::from_secs(1));
        let limiter = |client: &Client| builder(client, 4).ttl(ttl).build(&rt).unwrap();
        let (steady, other) = (limiter(&client), limiter(&client.another()));
        drop(steady.acquire_many(4).await.unwrap());
        let gauge = Arc::new(Gauge::default());
        let calls = rt.spawn({
            let (rt, gauge) = (rt.clone(), Arc::clone(&gauge));
            async move {
                for _ in 0..400 {
                    let _permit = steady.acquire().await.unwrap();
                    gauge.work(&rt, 1, 4).await;
                }
            }
        });
        let start = rt.now();
        let permit = other.acquire_many(3).await.unwrap();
        assert!(rt.now() - start < ms(700), "{:?}", rt.now() - start);
        drop(permit);
        let other = other.without_waiting();
        while !calls.is_finished() {
            if let Ok(_all) = other.acquire_many(4).await {
                gauge.work(&rt, 4, 4).await;
            }
            rt.sleep(ms(50)).await;
        }
        calls.await.unwrap();
        check_released(&rt, &client).await;
    });
}

#[test]
fn a_lost_instance_frees_its_permits() {
    explore(|rt| async move {
        let client = Client::new(&rt);
        let lost_client = client.another();
        let ttl = Duration::from_secs(3);
        let lost = builder(&lost_client, 2).ttl(ttl).build(&rt).unwrap();
        let other = builder(&client, 2).ttl(ttl).build(&rt).unwrap();
        let held = lost.acquire_many(2).await.unwrap();

        // The lease is renewed.
        let wait = async { other.acquire().await };
        let ended = Deadline::after(&rt, 3 * ttl).run(&rt, wait).await;
        assert_matches!(ended, Err(_) | Ok(Err(AcquireError::Elapsed(_))));
        lost_client.set(Condition::Silent);
        let start = rt.now();
        let permit = other.acquire_many(2).await.unwrap();
        assert!(rt.now() - start <= ttl + ms(300), "{:?}", rt.now() - start);
        drop((held, permit));
        check_released(&rt, &client).await;
    });
}

/// Instances have different settings during a rollout.
#[test]
fn a_shorter_ttl_ends_no_permits_of_others() {
    explore(|rt| async move {
        let client = Client::new(&rt);
        let limiter = |seconds| {
            let builder = builder(&client.another(), 2).ttl(Duration::from_secs(seconds));
            builder.build(&rt).unwrap()
        };
        let (long, short) = (limiter(9), limiter(1).without_waiting());
        let held = long.acquire_many(2).await.unwrap();
        for _ in 0..4 {
            let error = short.acquire().await.unwrap_err();
            assert_matches!(error, AcquireError::Limited { .. });
            rt.sleep(ms(1_400)).await;
        }
        drop(held);
        check_released(&rt, &client).await;
    });
}

/// The first call after an outage compares the settings of all instances.
#[test]
fn a_waiter_is_not_refused_while_the_server_answers_again() {
    explore(|rt| async move {
        let client = Client::new(&rt);
        let limiter = builder(&client, 1).build(&rt).unwrap();
        client.set(Condition::Gone);
        limiter.acquire().await.unwrap_err();
        rt.sleep(Duration::from_secs(4)).await;
        client.set(Condition::Well);
        let (mut waiting, mut polls) = (pin!(limiter.acquire()), 0);
        // It is polled repeatedly, as it would be alongside other futures in a task.
        let permit = poll_fn(|cx| {
            polls += 1;
            if polls < 50 {
                cx.waker().wake_by_ref();
            }
            waiting.as_mut().poll(cx)
        });
        drop(permit.await.expect("the shared limit should apply again"));
        check_released(&rt, &client).await;
    });
}

#[test]
fn a_lost_lease_admits_no_calls() {
    explore(|rt| async move {
        let (client, timeout) = (Client::new(&rt), Duration::from_secs(1));
        let limiter = |client: &Client| {
            let builder = builder(client, 2).ttl(2 * timeout).timeout(timeout);
            builder.build(&rt).unwrap()
        };
        let lost_client = client.another();
        let (lost, other) = (limiter(&lost_client), limiter(&client));
        let one = lost.acquire().await.unwrap();
        let two = lost.acquire().await.unwrap();
        lost_client.set(Condition::Silent);
        let theirs = other.acquire_many(2).await.unwrap();
        drop(one);
        assert!(lost.try_acquire_many(1).is_err(), "the other instance should hold the permit");
        assert!(!lost.stats().is_reachable, "the renewal should time out before the lease ends");
        assert_eq!((lost.stats().in_use, other.stats().in_use), (Some(1), Some(2)));
        drop((two, theirs));
        lost_client.set(Condition::Well);
        rt.sleep(4 * timeout).await;
        check_released(&rt, &client).await;
    });
}

#[test]
fn a_handle_without_waiting_rejects() {
    explore(|rt| async move {
        let client = Client::new(&rt);
        let limiter = builder(&client, 2).build(&rt).unwrap().without_waiting();
        let other = builder(&client.another(), 2).build(&rt).unwrap();
        let first = limiter.acquire().await.unwrap();
        let second = other.acquire().await.unwrap();
        for _ in 0..20 {
            let error = limiter.acquire().await.unwrap_err();
            assert_eq!(error, AcquireError::Limited { retry_after: None });
            rt.sleep(ms(1)).await;
        }
        drop(second);
        rt.sleep(ms(40)).await;
        let second = limiter.acquire().await.unwrap();
        drop((first, second));
        let again = limiter.try_acquire_many(2).unwrap();
        assert_matches!(limiter.try_acquire_many(1), Err(TryAcquireError::Limited { .. }));
        drop(again);
        check_released(&rt, &client).await;
    });
}

#[test]
fn the_fallback_decides_during_an_outage() {
    explore(|rt| async move {
        for condition in [Condition::Silent, Condition::Gone] {
            let client = Client::new(&rt);
            let with = |fallback| {
                let builder = builder(&client, 3).timeout(ms(100)).fallback(fallback);
                builder.build(&rt).unwrap()
            };
            let (refuse, admit) = (with(Fallback::Refuse), with(Fallback::Admit));
            let local = with(Fallback::Local(2));
            client.set(condition);
            let start = rt.now();
            for _ in 0..10 {
                let error = refuse.acquire().await.unwrap_err();
                assert_matches!(error, AcquireError::Unavailable { .. });
            }
            let mut admitted = Vec::new();
            for _ in 0..10 {
                admitted.push(admit.acquire().await.unwrap());
            }
            let two = [local.acquire().await, local.acquire().await];
            assert!(
                rt.now() - start <= ms(330),
                "only the first call should wait: {:?}",
                rt.now() - start
            );
            let third = rt.spawn({
                let local = local.clone();
                async move { local.acquire().await.map(drop) }
            });
            rt.sleep(ms(20)).await;
            assert!(!third.is_finished());
            drop(two);
            third.await.unwrap().unwrap();

            // The permits in use count again.
            client.set(Condition::Well);
            rt.sleep(ms(1_300)).await;
            let late = Deadline::after(&rt, ms(500)).run(&rt, async { refuse.acquire().await });
            let late = late.await;
            assert_matches!(late, Err(_) | Ok(Err(AcquireError::Elapsed(_))));
            drop(admitted);
            drop(refuse.acquire_many(3).await.unwrap());
            check_released(&rt, &client).await;
        }
    });
}
