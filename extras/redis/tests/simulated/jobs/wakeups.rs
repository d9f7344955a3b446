//! How soon idle workers find the jobs of other instances, and what waiting costs.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use futures_util::future::join_all;
use mtaio::cache::{NodeError, NodeFuture};
use mtaio::monitor::Registry;
use mtaio::{CancellationToken, RuntimeExt};
use mtaio_jobs::{Job, JobExt, JobKind, JobQueue, Jobs};
use mtaio_redis::jobs::RedisJobs;
use mtaio_redis::{RedisNode, Script, ScriptNode};
use mtaio_runtime::{Runtime, Task};
use mtaio_sim::redis::Reply;
use mtaio_sim::{Explore, Sim};
use mtaio_test::ms;

use super::World;

const MINUTE: Duration = Duration::from_mins(1);
/// A message and a take need 3 ms on the simulated network. Another call may be in flight.
const IMMEDIATELY: Duration = ms(7);

/// An instance with idle workers on some queues, and another one that pushes.
struct Service {
    sim: Sim,
    pushers: Vec<JobQueue<u32>>,
    stop: CancellationToken,
    runs: Vec<Task<()>>,
}

impl Service {
    fn start(sim: &Sim, world: &World, stores: impl IntoIterator<Item = RedisJobs>) -> Self {
        let (stop, pusher) = (CancellationToken::new(), RedisJobs::new(&world.client()));
        let mut service = Self { sim: sim.clone(), pushers: Vec::new(), stop, runs: Vec::new() };
        for (number, store) in stores.into_iter().enumerate() {
            let build = |store| JobQueue::builder(number.to_string()).build(sim, store).unwrap();
            let (queue, stop): (JobQueue<u32>, _) = (build(store), service.stop.clone());
            service.pushers.push(build(pusher.clone()));
            service.runs.push(sim.spawn(async move {
                let run = queue.run(2, async |job: Job<u32>| job.set_result(&job.age()));
                run.until(&stop).await.into_result().unwrap();
            }));
        }
        service
    }

    /// Pushes a job, and returns how long it waited for a worker.
    async fn pickup(&self, queue: usize) -> Duration {
        let queue = &self.pushers[queue];
        let id = queue.push(&0).await.unwrap().id;
        queue.wait(&id).await.unwrap().result().unwrap().unwrap()
    }

    /// Returns the slowest of several pickups at random times.
    async fn slowest_pickup(&self, max_pause: Duration) -> Duration {
        let mut slowest = Duration::ZERO;
        for number in 0..10 {
            self.sim.sleep(max_pause.mul_f64((self.sim.entropy() % 1_000) as f64 / 1e3)).await;
            slowest = slowest.max(self.pickup(number % self.pushers.len()).await);
        }
        slowest
    }

    async fn stop(self) {
        self.stop.cancel();
        assert!(join_all(self.runs).await.iter().all(Result::is_ok));
    }
}

/// Counts the commands that clients send in a minute.
async fn commands_per_minute(sim: &Sim, world: &World) -> u64 {
    let count = Arc::new(AtomicU64::new(0));
    let counted = Arc::clone(&count);
    world.redis.intercept(move |_| {
        counted.fetch_add(1, Ordering::Relaxed);
        None
    });
    sim.sleep(MINUTE).await;
    count.load(Ordering::Relaxed)
}

/// The pushes race with takes, with the first connections and with the subscription.
#[test]
fn a_push_wakes_the_workers_of_another_instance() {
    Sim::explore(Explore::new().seeds(0..30), |sim| async move {
        let world = World::new(&sim);
        let service = Service::start(&sim, &world, [RedisJobs::new(&world.client())]);
        let queue = &service.pushers[0];
        let mut ids = Vec::new();
        for _ in 0..8 {
            sim.sleep(Duration::from_micros(sim.entropy() % 8_000)).await;
            ids.push(queue.push(&0).await.unwrap().id);
        }
        for id in ids {
            let waited: Duration = queue.wait(&id).await.unwrap().result().unwrap().unwrap();
            assert!(waited <= ms(20), "{waited:?}");
        }
        assert!(service.slowest_pickup(ms(3_000)).await <= IMMEDIATELY);
        service.stop().await;
    });
}

#[test]
fn idle_queues_share_one_subscription_and_cost_little() {
    Sim::run(0, |sim| async move {
        let world = World::new(&sim);
        let node = world.client();
        // The last queue has its own store.
        let stores = vec![RedisJobs::new(&node); 7].into_iter().chain([RedisJobs::new(&node)]);
        let service = Service::start(&sim, &world, stores);
        sim.sleep(ms(1_000)).await;
        // A take per queue, a poll per store every 5 s, and some pings.
        let commands = commands_per_minute(&sim, &world).await;
        assert!(commands <= 8 + 2 * 12 + 20, "{commands}");
        assert!(service.slowest_pickup(ms(3_000)).await <= IMMEDIATELY);
        assert_eq!(node.stats().connections, 2);
        service.stop().await;
    });
}

#[derive(serde::Serialize, serde::Deserialize)]
struct Mail;

impl JobKind for Mail {
    const NAME: &'static str = "mail";
}

#[test]
fn the_metrics_of_an_idle_kind_cost_no_calls_and_stay_current() {
    Sim::run(0, |sim| async move {
        let world = World::new(&sim);
        let jobs = Jobs::builder(&sim, RedisJobs::new(&world.client()));
        let jobs =
            jobs.register(async |_: Job<Mail>, (): ()| Ok::<(), String>(())).build().unwrap();
        let _workers = sim.spawn(jobs.workers(2, ()).into_future());
        sim.sleep(ms(1_000)).await;
        let unwatched = commands_per_minute(&sim, &world).await;

        let registry = Registry::new();
        jobs.watch(&registry).unwrap();
        assert!(registry.render().contains(r#"mtaio_jobs_delayed{name="mail"} 0"#));
        let watched = commands_per_minute(&sim, &world).await;
        assert!(watched <= unwatched + 2, "{watched} commands, and {unwatched} without metrics");

        let other = JobQueue::builder("mail").build(&sim, RedisJobs::new(&world.client())).unwrap();
        other.push(&Mail).delay(60 * MINUTE).await.unwrap();
        sim.sleep(ms(5_000) + IMMEDIATELY).await;
        assert!(registry.render().contains(r#"mtaio_jobs_delayed{name="mail"} 1"#));
    });
}

#[test]
fn a_resume_and_a_free_slot_wake_the_workers_of_another_instance() {
    Sim::run(0, |sim| async move {
        let world = World::new(&sim);
        let [first, second] = [(); 2].map(|()| {
            let builder = JobQueue::<u32>::builder("jobs").max_running_per_group(1);
            builder.build(&sim, RedisJobs::new(&world.client())).unwrap()
        });
        first
            .push_all([1, 2].iter().map(|job| first.push(job).id(job).group("ada")))
            .await
            .unwrap();
        let stops = [(); 2].map(|()| CancellationToken::new());
        // The first instance stops during its job, so it doesn't take the next one.
        let leaving = first.run(1, async |_| {
            stops[0].cancel();
            sim.sleep(ms(1_300)).await;
            Ok::<(), String>(())
        });
        let starts = std::sync::Mutex::new(Vec::new());
        let staying = async {
            stops[0].cancelled().await;
            let run = second.run(1, async |_| {
                starts.lock().unwrap().push(sim.now());
                Ok::<(), String>(())
            });
            run.until(&stops[1]).await.into_result().unwrap();
        };
        let operating = async {
            leaving.until(&stops[0]).await.into_result().unwrap();
            let mut freed = vec![sim.now()];
            first.wait("2").await.unwrap().into_result().unwrap();
            first.pause().await.unwrap();
            first.push(&3).id(3).await.unwrap();
            sim.sleep(ms(1_300)).await;
            freed.push(sim.now());
            first.resume().await.unwrap();
            first.wait("3").await.unwrap().into_result().unwrap();
            stops[1].cancel();
            freed
        };
        let (freed, ()) = futures_util::future::join(operating, staying).await;
        let starts = starts.into_inner().unwrap();
        assert_eq!(starts.len(), 2);
        for (freed, started) in freed.into_iter().zip(starts) {
            assert!(freed <= started && started <= freed + IMMEDIATELY, "{freed:?} {started:?}");
        }
    });
}

/// The same happens to the pushes of a release that doesn't publish.
#[test]
fn a_lost_wakeup_only_delays() {
    for (interval, limit) in [(None, ms(5_000)), (Some(ms(200)), ms(200))] {
        Sim::run(0, |sim| async move {
            let world = World::new(&sim);
            world.redis.intercept(|command| {
                let [b"SUBSCRIBE", channel] = command else { return None };
                let words = [&b"subscribe"[..], channel].map(|word| Reply::Bulk(word.into()));
                Some(Reply::Array([&words[..], &[Reply::Integer(1)]].concat()))
            });
            let mut store = RedisJobs::new(&world.client());
            if let Some(interval) = interval {
                store = store.with_max_poll_interval(interval).unwrap();
            }
            let service = Service::start(&sim, &world, [store]);
            let slowest = service.slowest_pickup(limit).await;
            assert!(limit / 2 < slowest && slowest <= limit + IMMEDIATELY, "{slowest:?}");
            service.stop().await;
        });
    }
}

#[test]
fn workers_poll_while_subscriptions_are_refused() {
    Sim::run(0, |sim| async move {
        let world = World::new(&sim);
        world.redis.intercept(|command| {
            (command[0] == b"SUBSCRIBE").then(|| Reply::Error("NOPERM no permissions".into()))
        });
        let service = Service::start(&sim, &world, [RedisJobs::new(&world.client())]);
        let slowest = service.slowest_pickup(ms(8_000)).await;
        assert!(IMMEDIATELY < slowest && slowest <= ms(100) + IMMEDIATELY, "{slowest:?}");

        world.redis.intercept(|_| None);
        sim.sleep(ms(31_000)).await;
        assert!(service.slowest_pickup(ms(3_000)).await <= IMMEDIATELY);
        service.stop().await;
    });
}

#[test]
fn wakeups_resume_after_a_restart_and_after_a_partition() {
    Sim::explore(Explore::new().seeds(0..5), |sim| async move {
        let world = World::new(&sim);
        let node = world.node(&sim, world.net.host("worker"));
        let service = Service::start(&sim, &world, [RedisJobs::new(&node)]);
        service.pickup(0).await;
        world.restart_server();
        sim.sleep(ms(10)).await;
        assert!(service.pickup(0).await <= ms(250));
        sim.sleep(ms(500)).await;
        assert!(service.slowest_pickup(ms(1_000)).await <= IMMEDIATELY);

        world.net.partition(["worker"], ["redis"]);
        sim.sleep(ms(20_000)).await;
        world.net.heal();
        sim.sleep(ms(4_000)).await;
        assert!(service.slowest_pickup(ms(1_000)).await <= IMMEDIATELY);
        service.stop().await;
    });
}

/// A client that can't subscribe. As a cluster, it rejects calls for several queues.
#[derive(Clone)]
struct PollingNode {
    node: RedisNode,
    is_cluster: bool,
}

impl ScriptNode for PollingNode {
    fn run_script<'a>(
        &'a self,
        script: &'a Script,
        key: &'a [u8],
        arguments: &'a [&'a [u8]],
    ) -> NodeFuture<'a, Vec<i64>> {
        self.node.run_script(script, key, arguments)
    }

    fn run_text_script<'a>(
        &'a self,
        script: &'a Script,
        keys: &'a [&'a [u8]],
        arguments: &'a [&'a [u8]],
    ) -> NodeFuture<'a, Vec<Vec<u8>>> {
        if self.is_cluster && !keys.iter().all(|key| key.starts_with(keys[0])) {
            let error = "CROSSSLOT Keys in request don't hash to the same slot";
            return Box::pin(async move { Err(NodeError::refused(error)) });
        }
        self.node.run_text_script(script, keys, arguments)
    }
}

#[test]
fn a_node_that_cannot_subscribe_backs_off_and_polls_once_for_all_queues() {
    for (is_cluster, calls_per_poll) in [(false, 1), (true, 4)] {
        Sim::run(0, |sim| async move {
            let world = World::new(&sim);
            let store = RedisJobs::new(&PollingNode { node: world.client(), is_cluster });
            let service = Service::start(&sim, &world, vec![store; 4]);
            sim.sleep(ms(10_000)).await;
            // A poll every 0.5 to 1 s, and a take per queue.
            let commands = commands_per_minute(&sim, &world).await;
            let expected = 60 * calls_per_poll..=100 * calls_per_poll + 4 + 6;
            assert!(expected.contains(&commands), "{commands}");
            assert!(service.slowest_pickup(ms(8_000)).await <= ms(1_000) + IMMEDIATELY);
            service.pickup(0).await;
            assert!(service.pickup(0).await <= ms(150), "a busy queue should be polled often");
            service.stop().await;
        });
    }
}

#[test]
fn an_invalid_poll_interval_is_rejected() {
    Sim::run(0, |sim| async move {
        let store = RedisJobs::new(&World::new(&sim).client());
        for (interval, value) in [(Duration::ZERO, "0ns"), (MINUTE, "60s")] {
            let error = store.clone().with_max_poll_interval(interval).unwrap_err();
            let expected = format!("invalid `max_poll_interval`: {value}, expected 1 ms to 10 s");
            assert_eq!(error.to_string(), expected);
        }
    });
}
