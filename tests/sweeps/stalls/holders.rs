//! Leases, claims, jobs and stream entries.

use std::future::pending;
use std::sync::{Arc, Mutex};
use std::time::{Duration, SystemTime};

use mtaio::cache::DistributedCache;
use mtaio::lease::{Lease, Once};
use mtaio::pipeline::{Parallel, pipeline};
use mtaio::queue::Overflow;
use mtaio::{CancellationToken, Instant, Runtime, RuntimeExt, TaskName};
use mtaio_jobs::{Job, JobKind, Jobs};
use mtaio_redis::jobs::RedisJobs;
use mtaio_redis::limit::SharedConcurrencyLimiter;
use mtaio_redis::stream::{Consumer, Entry, Publisher};
use mtaio_sim::net::Host;

use super::{World, node, outcomes};
use crate::support::{MINUTE, SECOND};

type Events = Arc<Mutex<Vec<String>>>;

/// Records when a leader's work is dropped.
struct Cleanup(Events, String);

impl Drop for Cleanup {
    fn drop(&mut self) {
        self.0.lock().unwrap().push(format!("{} cleans up", self.1));
    }
}

fn lead(host: &Host, events: &Events) {
    let lease = Lease::builder(&node().connect(host).unwrap(), "leader").build(host).unwrap();
    let name = host.name().to_owned();
    let events = Arc::clone(events);
    let job = move |_fence| {
        events.lock().unwrap().push(format!("{name} leads"));
        let cleanup = Cleanup(Arc::clone(&events), name.clone());
        async move {
            let _cleanup = cleanup;
            pending::<anyhow::Result<()>>().await
        }
    };
    host.spawn(lease.leading(&CancellationToken::new(), job)()).detach();
}

#[test]
fn a_leader_cleans_up_after_its_successor_has_started_and_then_competes_again() {
    outcomes(async |World { rt, net, api, .. }| {
        let events = Events::default();
        lead(&api, &events);
        rt.sleep(SECOND).await;
        lead(&net.host("other"), &events);

        api.stall(12 * SECOND);
        rt.sleep(13 * SECOND).await;
        net.host("other").crash();
        rt.sleep(12 * SECOND).await;

        let expected =
            ["api leads", "other leads", "api cleans up", "other cleans up", "api leads"];
        assert_eq!(events.lock().unwrap().clone(), expected);
    });
}

#[derive(serde::Serialize, serde::Deserialize)]
struct Export;

impl JobKind for Export {
    const NAME: &str = "export";
}

/// Starts a worker, whose job takes 2 s and has one attempt. Its lease is 10 s.
fn work_on_jobs(host: &Host) -> Jobs<Host> {
    let export = async |_: Job<Export>, host: Host| {
        host.sleep(2 * SECOND).await;
        anyhow::Ok(())
    };
    let store = RedisJobs::new(&node().connect(host).unwrap());
    let jobs =
        Jobs::builder(host, store).defaults(|queue| queue.lease(10 * SECOND).max_attempts(1));
    let jobs = jobs.register(export).build().unwrap();
    host.spawn(jobs.workers(1, host.clone()).into_future()).detach();
    jobs
}

#[test]
fn a_healthy_job_dies_if_its_last_attempt_stalls_for_longer_than_the_lease() {
    for (stall, dead) in [(3 * SECOND, 0), (MINUTE, 1)] {
        let deaths = outcomes(async |World { rt, net, api, .. }| {
            work_on_jobs(&api).push(&Export).await.unwrap();
            rt.sleep(SECOND).await;
            let other = work_on_jobs(&net.host("other"));

            api.stall(stall);
            rt.sleep(stall + 5 * SECOND).await;
            other.queue::<Export>().unwrap().dead(0, 10).await.unwrap().len()
        });
        assert_eq!(deaths, [dead], "{stall:?}");
    }
}

/// Like [`work_on_jobs`], for a stream.
fn work_on_entries(host: &Host) -> Consumer {
    let consumer = Consumer::builder(&node().connect(host).unwrap(), "orders", "billing");
    let consumer = consumer.lease(10 * SECOND).max_attempts(1).build(host).unwrap();
    let clock = host.clone();
    let bill = move |_: Entry| {
        let delay = clock.sleep(2 * SECOND);
        async move {
            delay.await;
            anyhow::Ok(())
        }
    };
    let billing = pipeline::<anyhow::Error>().map_async(Parallel::unordered(1), bill);
    let billing = billing.build().unwrap();

    let rt = host.clone();
    let orders = consumer.clone();
    host.spawn(async move { drop(billing.serve(&rt, &orders).await) }).detach();
    consumer
}

#[test]
fn a_healthy_entry_dies_if_its_last_attempt_stalls_for_longer_than_the_lease() {
    for (stall, dead) in [(3 * SECOND, 0), (MINUTE, 1)] {
        let deaths = outcomes(async |World { rt, net, api, .. }| {
            let orders =
                Publisher::new(&node().connect(&api).unwrap(), "orders", Overflow::Error(100))
                    .unwrap();
            orders.publish([("cents", "12")]).await.unwrap();
            work_on_entries(&api);
            rt.sleep(SECOND).await;
            let other = work_on_entries(&net.host("other"));

            api.stall(stall);
            rt.sleep(stall + 5 * SECOND).await;
            other.dead(None, 10).await.unwrap().len()
        });
        assert_eq!(deaths, [dead], "{stall:?}");
    }
}

#[test]
fn a_stall_grants_no_permit_twice_even_with_the_longest_timeout() {
    let results = outcomes(async |World { rt, net, api, .. }| {
        let connected = async |host: &Host| {
            let node = node().connect(host).unwrap();
            let limiter = SharedConcurrencyLimiter::builder(&node, "exports", 1);
            let limiter = limiter.ttl(SECOND).timeout(SECOND / 2).build(host).unwrap();
            drop(limiter.acquire().await.unwrap());
            host.sleep(SECOND / 10).await;
            limiter
        };
        let other = connected(&net.host("other")).await;
        let stalled = connected(&api).await;
        let waiter = api.spawn(async move { stalled.acquire().await.unwrap() });
        // The request is then in flight.
        rt.sleep(Duration::from_micros(500)).await;

        api.stall(Duration::from_millis(1_800));
        rt.sleep(Duration::from_millis(1_200)).await;
        let _permit = other.acquire().await.unwrap();
        rt.sleep(SECOND).await;
        waiter.is_finished()
    });
    assert_eq!(results, [false]);
}

/// A process that was restored from a snapshot, so it has the same entropy as all other copies.
/// As in the adapters, only its ids differ.
#[derive(Clone)]
struct Restored(Host);

impl Runtime for Restored {
    type Sleep = <Host as Runtime>::Sleep;

    fn now(&self) -> Instant {
        self.0.now()
    }

    fn wall_clock(&self) -> SystemTime {
        self.0.wall_clock()
    }

    fn entropy(&self) -> u64 {
        7
    }

    fn id_entropy(&self) -> u64 {
        self.0.entropy()
    }

    fn sleep_until(&self, deadline: Instant) -> Self::Sleep {
        self.0.sleep_until(deadline)
    }

    fn spawn_detached<F>(&self, name: TaskName, future: F)
    where
        F: Future<Output = ()> + Send + 'static,
    {
        self.0.spawn_detached(name, future);
    }

    fn spawn_blocking(&self, job: Box<dyn FnOnce() + Send>) {
        self.0.spawn_blocking(job);
    }
}

#[test]
fn copies_of_one_snapshot_are_different_holders_and_push_different_jobs() {
    outcomes(async |World { api, .. }| {
        let node = node().connect(&api).unwrap();
        let rt = Restored(api);

        let lease = || Lease::builder(&node, "leader").build(&rt).unwrap();
        let _held = lease().acquire().await.unwrap();
        assert!(lease().try_acquire().await.unwrap().is_none());

        let once = || Once::builder(&node, "reports").build(&rt).unwrap();
        assert!(once().claim("monday").await.unwrap().is_some());
        assert!(once().claim("monday").await.unwrap().is_none());

        let jobs = Jobs::builder(&rt, RedisJobs::new(&node)).declare::<Export>();
        let jobs: Jobs = jobs.build().unwrap();
        let (first, second) =
            futures::join!(jobs.push(&Export).into_future(), jobs.push(&Export).into_future());
        drop([first.unwrap(), second.unwrap()]);
        assert_eq!(jobs.queue::<Export>().unwrap().counts().await.unwrap().waiting, 2);
    });
}

#[test]
fn copies_that_build_a_limiter_after_the_restore_share_its_permits() {
    outcomes(async |World { api, .. }| {
        let node = node().connect(&api).unwrap();
        let rt = Restored(api);
        let [first, second] = [(); 2].map(|()| {
            let limiter = SharedConcurrencyLimiter::builder(&node, "exports", 1);
            limiter.build(&rt).unwrap().without_waiting()
        });

        let _permit = first.acquire().await.unwrap();
        assert!(second.acquire().await.is_err(), "the only permit is in use");
    });
}

#[test]
fn copies_that_build_a_consumer_after_the_restore_have_different_names() {
    outcomes(async |World { api, .. }| {
        let node = node().connect(&api).unwrap();
        let rt = Restored(api);
        let [first, second] = [(); 2].map(|()| {
            let consumer = Consumer::builder(&node, "orders", "billing").build(&rt).unwrap();
            format!("{consumer:?}")
        });

        assert_ne!(first, second);
    });
}

#[test]
fn a_copy_invalidates_a_tag_that_another_copy_has_invalidated_before() {
    outcomes(async |World { api, .. }| {
        let node = node().connect(&api).unwrap();
        let rt = Restored(api);
        let [first, second] = [(); 2].map(|()| {
            let cache = DistributedCache::<String, u32>::builder().namespace("ages");
            let cache = cache.node("redis", node.clone()).tags_of_key(|_| ["acme".to_owned()]);
            cache.build(&rt).unwrap()
        });
        let ada = "ada".to_owned();

        first.invalidate_tag("acme").await.unwrap();
        first.insert(&ada, &36).await.unwrap();
        assert_eq!(second.get(&ada).await.unwrap(), Some(36));

        second.invalidate_tag("acme").await.unwrap();
        assert_eq!(first.get(&ada).await.unwrap(), None);
    });
}
