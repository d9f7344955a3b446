//! The job store on the simulated Redis, which runs the real script.

mod control;
mod formats;
mod leftovers;
mod marks;
mod old_release;
mod outages;
mod plain;
mod policies;
mod process;
mod promises;
mod stored;
mod substitute;
mod wakeups;

use std::assert_matches;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, UNIX_EPOCH};

use futures_util::FutureExt;
use futures_util::future::{join, join_all, lazy};
use mtaio::cache::CacheNode;
use mtaio::time::{Backoff, Deadline, timeout};
use mtaio::{CancellationToken, RuntimeExt};
use mtaio_jobs::conformance::Suite;
use mtaio_jobs::store::{JobStore, StoreError};
use mtaio_jobs::{Job, JobQueue, Overlap, PushError, PushReceipt};
use mtaio_redis::jobs::RedisJobs;
use mtaio_redis::{Address, Endpoint, RedisNode};
use mtaio_runtime::Runtime;
use mtaio_sim::net::{Host, Link, Net};
use mtaio_sim::redis::{Redis, Reply};
use mtaio_sim::{Explore, Faults, Sim};
use mtaio_test::ms;

use crate::support::instance::{Instance, Outages};
use crate::support::witness::{Witness, below, millis, push, push_all, work};

/// `MTAIO_SIM_SEEDS=5` makes it a thousand, which takes a few minutes in a debug build.
const SEEDS: u64 = 50;
const JOBS: u32 = 12;
const INSTANCES: usize = 3;
const LEASE: Duration = Duration::from_secs(1);

/// A network with a server. Confirmed writes survive restarts, as with an append-only file that is synced on every
/// write.
struct World {
    net: Net,
    redis: Redis,
}

impl World {
    fn new(sim: &Sim) -> Self {
        let (net, redis) = (Net::new(sim), Redis::new(sim));
        net.set_all_links(Link::new().latency(ms(1)));
        redis.listen(&net.host("redis"), 6379).unwrap();
        Self { net, redis }
    }

    fn restart_server(&self) {
        self.redis.listen(&self.net.host("redis").restart(), 6379).unwrap();
    }

    fn node<R: Runtime>(&self, rt: &R, host: Host) -> RedisNode {
        let connect = async move |to: Address| host.connect(&to.to_string()).await;
        let builder = RedisNode::builder(Endpoint::new("redis", 6379)).timeout(ms(300));
        builder.backoff(Backoff::constant(ms(50))).build(rt, connect).unwrap()
    }

    fn client(&self) -> RedisNode {
        self.node(&self.net.host("client"), self.net.host("client"))
    }

    /// Counts script calls from now on.
    fn count(&self) -> Arc<Calls> {
        let calls = Arc::<Calls>::default();
        let counted = Arc::clone(&calls);
        self.redis.intercept(move |command| {
            counted.by_hash.fetch_add(u64::from(command[0] == b"EVALSHA"), Ordering::Relaxed);
            counted.by_text.fetch_add(u64::from(command[0] == b"EVAL"), Ordering::Relaxed);
            None
        });
        calls
    }
}

#[derive(Debug, Default)]
struct Calls {
    by_hash: AtomicU64,
    by_text: AtomicU64,
}

fn queue(rt: &impl Runtime, store: impl JobStore) -> JobQueue<String> {
    let builder = JobQueue::builder("jobs").lease(LEASE).max_attempts(1_000);
    builder.backoff(Backoff::constant(ms(10))).build(rt, store).unwrap()
}

#[test]
fn it_passes_the_suite_for_stores() {
    Sim::explore(Explore::new().seeds(0..60), |sim| async move {
        let world = World::new(&sim);
        let node = world.client();
        let open = async || {
            world.restart_server();
            while node.ping().await.is_err() {
                sim.sleep(ms(10)).await;
            }
            RedisJobs::new(&node)
        };
        Suite::new(&world.net.host("client")).steps(60).check_random(open).await;
    });
}

#[test]
fn it_follows_the_rules_for_stores() {
    Sim::run(0, |sim| async move {
        Suite::new(&sim).check_rules(RedisJobs::new(&World::new(&sim).client())).await;
    });
}

crate::support::scenarios::run_scenarios!(|sim| RedisJobs::new(&World::new(sim).client()));
crate::together::run_together!(|sim| RedisJobs::new(&World::new(sim).client()));

#[test]
fn scheduled_runs_do_not_pile_up() {
    Sim::run(0, |sim| async move {
        let store = RedisJobs::new(&World::new(&sim).client());
        let builder = JobQueue::builder("jobs").backoff(Backoff::constant(ms(3_600_000)));
        let queue: JobQueue<String> = builder.build(&sim, store).unwrap();
        let _schedules = [Overlap::Skip, Overlap::Replace].map(|overlap| {
            let schedule = queue.schedule("* * * * *", &format!("{overlap:?}"), |_| String::new());
            schedule.overlap(overlap).start().unwrap()
        });
        // A simulation starts at midnight. Each run fails, and is then displaced by the next one.
        for (seconds, displaced, expected) in
            [(210, 0, ["01:00Z", "03:00Z"]), (60, 2, ["04:00Z", "04:00Z"])]
        {
            sim.sleep(Duration::from_secs(seconds)).await;
            assert_eq!(queue.counts().await.unwrap().jobs(), 2 + displaced);
            let (stop, ids) = (CancellationToken::new(), std::sync::Mutex::new(Vec::new()));
            let run = queue.run(2, async |job: Job<String>| {
                let mut ids = ids.lock().unwrap();
                ids.push(job.id().to_owned());
                if ids.len() == 2 {
                    stop.cancel();
                }
                Err::<(), _>("down")
            });
            run.until(&stop).await.into_result().unwrap();
            let counts = queue.counts().await.unwrap();
            assert_eq!((counts.delayed, counts.dead), (2, displaced));
            let mut ids = ids.into_inner().unwrap();
            ids.sort();
            let [skip, replace] = expected.map(|time| format!("2025-01-01T00:{time}"));
            assert_eq!(ids, [format!("Replace {replace}"), format!("Skip {skip}")]);
        }
    });
}

#[test]
fn any_number_of_pushes_can_wait() {
    Sim::run(0, |sim| async move {
        let queue = queue(&sim, RedisJobs::new(&World::new(&sim).client()));
        let push = async |id: u32| queue.push(&String::new()).id(id % 3).await.unwrap().is_new;
        // `join_all` would poll only some of them before the first call.
        let mut pushes: Vec<_> = (0..11_000).map(|id| Box::pin(push(id))).collect();
        assert!(pushes.iter_mut().all(|push| push.now_or_never().is_none()));
        assert_eq!(join_all(pushes).await.into_iter().filter(|is_new| *is_new).count(), 3);
    });
}

#[test]
fn many_leases_are_renewed_in_one_round_trip() {
    Sim::run(0, |sim| async move {
        let world = World::new(&sim);
        world.net.set_all_links(Link::new().latency(ms(30)));
        let store = crate::support::proxy::Proxy::new(RedisJobs::new(&world.client()));
        let queue = JobQueue::<u32>::builder("jobs").build(&sim, store.clone()).unwrap();
        join_all((0..500).map(|_| async { queue.push(&0).await.unwrap() })).await;
        let run = queue.run(500, async |_| std::future::pending::<Result<(), String>>().await);
        timeout(&sim, ms(6_000), run.into_future()).await.unwrap_err();
        assert_eq!(store.state().slowest_renewal, ms(60));
        sim.sleep(ms(200)).await;
        assert_eq!(queue.counts().await.unwrap().waiting, 500, "all jobs should be released");
    });
}

#[test]
fn boxing_does_not_change_the_verdict() {
    use mtaio::Retryable;
    use mtaio::lease::LeaseError;

    let boxed: Box<dyn std::error::Error> = LeaseError::Lost.into();
    assert!(boxed.is_retryable());
}

/// A worker that finishes a job gets the next one in the same call.
#[test]
fn a_job_takes_two_round_trips() {
    Sim::run(0, |sim| async move {
        let world = World::new(&sim);
        let queue = queue(&sim, RedisJobs::new(&world.client()));
        queue.push(&"the server loads the script".to_owned()).await.unwrap();
        let calls = world.count();
        for number in 0..500_u32 {
            queue.push(&number.to_string()).await.unwrap();
        }
        let stop = CancellationToken::new();
        let run = queue.run(1, async |job: Job<String>| {
            if *job == "499" {
                stop.cancel();
            }
            Ok::<(), String>(())
        });
        assert_eq!(run.until(&stop).await.succeeded, 501);
        assert_eq!(calls.by_text.load(Ordering::Relaxed), 0, "the script was sent again");
        let calls = calls.by_hash.load(Ordering::Relaxed);
        // Leases are renewed occasionally.
        assert!(calls <= 2 * 500 + 10, "{calls} calls for 500 jobs");
    });
}

/// A cancelled call doesn't affect the others, and neither does a job that is too large.
#[test]
fn pushes_at_the_same_time_share_calls() {
    Sim::run(0, |sim| async move {
        let world = World::new(&sim);
        let host = world.net.host("client");
        let connect = async move |to: Address| host.connect(&to.to_string()).await;
        let node = RedisNode::builder(Endpoint::new("redis", 6379)).max_size(1_000);
        let node = node.build(&sim, connect).unwrap();
        let builder = JobQueue::<String>::builder("jobs").max_jobs(90);
        let queue = builder.build(&sim, RedisJobs::new(&node)).unwrap();
        queue.push(&"the server loads the script".to_owned()).await.unwrap();
        let calls = world.count();
        let push = async |id: u32, job: &str| queue.push(&job.to_owned()).id(id % 95).await;

        let first = timeout(&sim, Duration::from_micros(500), push(0, "job"));
        let (first, pushed) = join(first, join_all((1..100).map(|id| push(id, "job")))).await;
        first.unwrap_err();
        let count = |is_so: fn(&Result<PushReceipt, PushError>) -> bool| {
            pushed.iter().filter(|pushed| is_so(pushed)).count()
        };
        assert!(calls.by_hash.load(Ordering::Relaxed) <= 2, "{calls:?}");
        assert_eq!(queue.counts().await.unwrap().jobs(), 90);
        let is_full = |pushed: &Result<PushReceipt, PushError>| {
            matches!(
                pushed,
                Err(PushError::Store { source: StoreError::Full { found: 90, .. }, .. })
            )
        };
        assert_eq!(count(is_full), 6);
        assert_eq!(count(|pushed| pushed.as_ref().is_ok_and(|pushed| !pushed.is_new)), 5);

        queue.remove("1").await.unwrap();
        let large = "x".repeat(2_000);
        let (refused, pushed) = join(push(93, &large), push(94, "job")).await;
        assert!(mtaio::with_causes(&refused.unwrap_err()).contains("too large"));
        assert!(pushed.unwrap().is_new);
    });
}

#[test]
fn a_push_that_is_not_polled_holds_up_no_other() {
    Sim::run(0, |sim| async move {
        let world = World::new(&sim);
        let queue = queue(&sim, RedisJobs::new(&world.client()));
        let (mut first, second) = (Box::pin(push(&sim, &queue, 1)), push(&sim, &queue, 2));
        assert!(first.as_mut().now_or_never().is_none());
        timeout(&sim, ms(100), second)
            .await
            .expect("the second call should not wait for the first");
        first.await;
        assert_eq!(queue.counts().await.unwrap().jobs(), 2);
    });
}

/// There are more of them than fit in one call.
#[test]
fn pushes_to_a_server_that_does_not_answer_end_together() {
    Sim::run(0, |sim| async move {
        let world = World::new(&sim);
        let queue = queue(&sim, RedisJobs::new(&world.client()));
        queue.push(&"job".to_owned()).await.unwrap();
        world.net.partition(["client"], ["redis"]);
        let began = sim.now();
        let pushes = join_all((0..1_000).map(|_| async { queue.push(&"job".to_owned()).await }));
        let late = async {
            // A task inherits the deadline, and ends on its own.
            let (queue, job) = (queue.clone(), "job".to_owned());
            let spawn = lazy(|_| sim.spawn(async move { queue.push(&job).await }));
            let pushed = Deadline::after(&sim, ms(50)).run(&sim, spawn).await.unwrap().await;
            (pushed.unwrap(), sim.now() - began)
        };
        let (pushed, (late, after)) = join(pushes, late).await;
        assert!(pushed.iter().all(|pushed| matches!(pushed, Err(PushError::Store { .. }))));
        assert!(sim.now() - began < ms(700), "{:?}", sim.now() - began);
        assert_matches!(late, Err(PushError::Store { .. }));
        assert!(after < ms(60), "{after:?}");
    });
}

#[test]
fn idle_workers_call_the_server_at_most_20_times_a_second() {
    Sim::run(0, |sim| async move {
        let world = World::new(&sim);
        let ours = queue(&sim, RedisJobs::new(&world.client()));
        let theirs = queue(&sim, RedisJobs::new(&world.client()));
        let stop = CancellationToken::new();
        let calls = world.count();
        let working = sim.spawn({
            let (sim, stop) = (sim.clone(), stop.clone());
            async move {
                let run = ours.run(8, async |job: Job<String>| {
                    assert!(job.age() <= ms(110), "{:?}", job.age());
                    sim.sleep(ms(10)).await;
                    Ok::<(), String>(())
                });
                run.until(&stop).await.succeeded
            }
        });
        sim.sleep(Duration::from_secs(10)).await;
        assert!(calls.by_hash.load(Ordering::Relaxed) <= 200, "{calls:?}");
        for _ in 0..20 {
            theirs.push(&"from another process".to_owned()).await.unwrap();
            sim.sleep(ms(333)).await;
        }
        stop.cancel();
        assert_eq!(working.await.unwrap(), 20);
    });
}

/// An id that leaves the deduplication window creates no work.
#[test]
fn forgotten_ids_wake_no_worker() {
    Sim::run(0, |sim| async move {
        let world = World::new(&sim);
        let queue = JobQueue::builder("jobs").remember(Duration::from_secs(5), 1_000);
        let queue = queue.build(&sim, RedisJobs::new(&world.client())).unwrap();
        let stop = CancellationToken::new();
        let working = sim.spawn({
            let (sim, queue, stop) = (sim.clone(), queue.clone(), stop.clone());
            async move {
                let run = queue.run(1, async |_: Job<String>| {
                    sim.sleep(ms(5)).await;
                    Ok::<(), String>(())
                });
                run.until(&stop).await.succeeded
            }
        });
        for id in 0..400_u32 {
            queue.push(&"job".to_owned()).id(id).await.unwrap();
        }
        while queue.counts().await.unwrap().jobs() > 0 {
            sim.sleep(ms(10)).await;
        }
        let calls = world.count();
        sim.sleep(Duration::from_secs(10)).await;
        let calls = calls.by_hash.load(Ordering::Relaxed);
        assert!(calls <= 200, "{calls} calls in 10 s without a job");
        assert_eq!(queue.counts().await.unwrap().remembered, 0);
        stop.cancel();
        assert_eq!(working.await.unwrap(), 400);
    });
}

/// A server that refuses to hand out jobs may still accept their outcomes.
#[test]
fn work_that_succeeds_after_a_refusal_is_reported() {
    Sim::run(0, |sim| async move {
        let world = World::new(&sim);
        let queue = queue(&sim, RedisJobs::new(&world.client()));
        queue.push(&"job".to_owned()).await.unwrap();
        let refuse = |is_refused: bool| {
            world.redis.intercept(move |command| {
                let is_call = is_refused && command[0].starts_with(b"EVAL");
                is_call.then(|| Reply::Error("NOPERM no permissions".into()))
            });
        };
        let stop = CancellationToken::new();
        let report = queue.run(2, async |_: Job<String>| {
            refuse(true);
            sim.sleep(ms(500)).await;
            refuse(false);
            stop.cancel();
            Ok::<(), String>(())
        });
        let report = report.until(&stop).await.into_result().unwrap();
        assert_eq!((report.succeeded, report.unconfirmed), (1, 0), "{report:?}");
        assert_eq!(queue.counts().await.unwrap().jobs(), 0, "the job should be finished");
    });
}

/// Job names and keys that contain the separators used in Redis keys.
#[test]
fn queues_with_odd_names_are_apart() {
    Sim::run(0, |sim| async move {
        let world = World::new(&sim);
        let stores = ["", "a", "a:", "{a}"]
            .map(|prefix| RedisJobs::new(&world.client()).with_prefix(prefix));
        let names = ["}", "{}", "a", "a}", "a}:jobs", "a%7D", "a%7D:jobs"];
        for store in &stores {
            for name in names {
                let queue = JobQueue::<String>::builder(name).build(&sim, store.clone()).unwrap();
                for key in ["a", "a\0", "a:", "aa", "\u{10ffff}"] {
                    queue.push(&key.to_owned()).id(key).key(key).await.unwrap();
                }
                let counts = queue.counts().await.unwrap();
                assert_eq!(counts.jobs(), 5, "{name}");
            }
        }
        let Reply::Array(keys) = world.redis.call(&[b"KEYS", b"*"]) else {
            panic!("expected an array of keys")
        };
        for key in keys {
            let Reply::Bulk(key) = key else { panic!("expected a key") };
            let key = String::from_utf8(key).unwrap();
            let tag = key.split_once('{').and_then(|(_, rest)| rest.split_once('}')).unwrap().0;
            assert!(!tag.is_empty(), "{key} should have a hash tag");
        }
    });
}

#[test]
fn errors_say_what_to_do() {
    Sim::run(0, |sim| async move {
        let world = World::new(&sim);
        let queue = queue(&sim, RedisJobs::new(&world.client()));
        let refusal = async |text: &'static str| {
            world.redis.intercept(move |command| {
                command[0].starts_with(b"EVAL").then(|| Reply::Error(text.into()))
            });
            match queue.push(&"job".to_owned()).id("1").await {
                Err(PushError::Store { source, .. }) => source,
                other => panic!("{other:?}"),
            }
        };
        let error = refusal("OOM command not allowed when used memory > 'maxmemory'.").await;
        assert_matches!(error, StoreError::NoSpace { .. });
        let error = refusal("READONLY You can't write against a read only replica.").await;
        assert_matches!(error, StoreError::Unavailable { .. });
        let error =
            refusal("NOPERM this user has no permissions to run the 'evalsha' command").await;
        assert_matches!(&error, StoreError::Refused { reason } if reason.starts_with("NOPERM"));
        // The queue's slot moves to another server in the cluster.
        let error =
            refusal("ERR Script attempted to access a non local key in a cluster node").await;
        assert_matches!(error, StoreError::Unavailable { .. });
        let error = refusal("EVICTS allkeys-lru").await;
        assert!(error.to_string().contains("`maxmemory-policy` to `noeviction`"), "{error}");
    });
}

fn start(number: usize, instance: &Instance, world: &World, witness: &Witness) {
    let node = world.node(instance, world.net.host(&format!("api {number}")));
    work(number, instance, queue(instance, RedisJobs::new(&node)), witness);
}

async fn chaos(sim: Sim, struck: &AtomicU64) {
    let (mut world, witness) = (World::new(&sim), Witness::default());
    let name = |number: usize| format!("api {number}");
    let mut instances: Vec<Instance> =
        (0..INSTANCES).map(|number| Outages::wrap(&sim, world.net.host(&name(number)))).collect();
    for (number, instance) in instances.iter().enumerate() {
        start(number, instance, &world, &witness);
    }
    let queue = queue(&sim, RedisJobs::new(&world.client()));
    let pushing = push_all(&sim, &queue, &witness, JOBS);

    let mut has_struck = false;
    for _ in 0..5 {
        sim.sleep(millis(&sim, 1_500)).await;
        let number = below(&sim, INSTANCES as u64) as usize;
        match below(&sim, 4) {
            0 => {
                has_struck |= witness.runs_on(number);
                instances[number] = instances[number].crash();
                start(number, &instances[number], &world, &witness);
            }
            1 => {
                has_struck |= witness.runs_on(number);
                world.net.partition([name(number).as_str()], ["redis"]);
                sim.sleep(millis(&sim, 3_000)).await;
                world.net.heal();
            }
            2 => {
                has_struck |= (0..INSTANCES).any(|number| witness.runs_on(number));
                world.net.host("redis").crash();
                sim.sleep(millis(&sim, 2_000)).await;
                world.restart_server();
            }
            _ => {
                // The replica gets no changes from here on.
                let (replica, pushed) = (world.redis.snapshot(), witness.pushed());
                sim.sleep(millis(&sim, 500)).await;
                has_struck |= (0..INSTANCES).any(|number| witness.runs_on(number));
                world.net.host("redis").crash();
                sim.sleep(ms(10) + millis(&sim, 2_000)).await;
                let time = sim.wall_clock().duration_since(UNIX_EPOCH).unwrap();
                witness.fail_over(pushed, time.as_micros() as u64, LEASE);
                world.redis = replica;
                world.restart_server();
            }
        }
    }
    has_struck |= witness.has_seen_a_freeze();
    struck.fetch_add(has_struck.into(), Ordering::Relaxed);

    pushing.await.unwrap();
    let end = sim.now() + Duration::from_mins(10);
    while queue.counts().await.map_or(1, |counts| counts.jobs()) > 0 {
        assert!(sim.now() < end, "jobs are stuck: {:?}", queue.counts().await);
        sim.sleep(ms(100)).await;
    }
    for job in witness.check(JOBS) {
        assert!(push(&sim, &queue, job).await.is_new, "job {job} was not run");
    }
    for instance in instances {
        let _ended = instance.crash();
    }
}

/// Instances crash, freeze or are partitioned, and the server restarts or fails over to a lagging replica.
#[test]
fn no_job_is_lost_and_order_is_kept() {
    let struck = AtomicU64::new(0);
    let faults = Faults::new().late_timers(ms(3));
    let explore = Explore::new().seeds(0..SEEDS).faults(faults).allow_leaks();
    let explored = Sim::explore(explore, |sim| chaos(sim, &struck));
    let (struck, runs) = (struck.into_inner(), explored.runs());
    println!("a fault struck while a job ran in {struck} of {runs} runs");
    assert!(struck * 2 >= runs, "{struck} of {runs} runs had a fault while a job ran");
}
