//! Clocks that are ahead, according to "Job operations", "Jobs" and "Leases".

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, SystemTime};

use anyhow::Result;
use mtaio::cache::{DistributedCache, LayeredCache, MemoryNode};
use mtaio::lease::Lease;
use mtaio::limit::Rate;
use mtaio::{Runtime, RuntimeExt, Task};
use mtaio_jobs::store::JobStore;
use mtaio_jobs::{
    FileStore, Job, JobQueue, JobQueueBuilder, JobState, MemoryDisk, MemoryStore, Overlap,
    Priority, RunReport, Schedule,
};
use mtaio_redis::RedisNode;
use mtaio_redis::jobs::RedisJobs;
use mtaio_sim::Sim;
use mtaio_sim::net::{Host, Link, Net};
use mtaio_sim::redis::Redis;
use mtaio_test::log::{Recorder, set_subscriber};
use mtaio_test::{Hooked, Hooks, ms};

use crate::support::{MINUTE, SECOND};

const HOUR: Duration = Duration::from_hours(1);
const DAY: Duration = Duration::from_hours(24);

/// A wall clock that can be set ahead.
#[derive(Clone, Default)]
struct Clock(Arc<AtomicU64>);

impl Clock {
    fn set_ahead(&self, time: Duration) {
        self.0.store(time.as_secs(), Ordering::Relaxed);
    }

    fn on<R: Clone>(&self, rt: &R) -> Hooked<R, Self> {
        Hooked { rt: rt.clone(), hooks: self.clone() }
    }
}

impl Hooks for Clock {
    fn wall_clock(&self, rt: &impl Runtime) -> SystemTime {
        rt.wall_clock() + Duration::from_secs(self.0.load(Ordering::Relaxed))
    }
}

/// A Redis server, and a host that uses it. Each has its own clock.
struct World {
    net: Net,
    redis: Redis,
    server_clock: Clock,
    host_clock: Clock,
    host: Hooked<Host, Clock>,
    node: RedisNode,
}

impl World {
    fn new(rt: &Sim) -> Result<Self> {
        let net = Net::new(rt);
        net.set_all_links(Link::new().latency(ms(1)));
        let server_clock = Clock::default();
        let redis = Redis::new(&server_clock.on(rt));
        redis.listen(&net.host("redis"), 6379)?;

        let host_clock = Clock::default();
        let host = host_clock.on(&net.host("api"));
        let node = RedisNode::builder("redis://redis".parse()?).connect(&host)?;
        Ok(Self { net, redis, server_clock, host_clock, host, node })
    }

    fn queue(&self, builder: JobQueueBuilder<u32>) -> Result<JobQueue<u32>> {
        Ok(builder.build(&self.host, RedisJobs::new(&self.node))?)
    }
}

fn reports() -> JobQueueBuilder<u32> {
    JobQueue::builder("reports")
}

/// One worker, whose jobs take a second each.
struct Worker {
    started: Arc<Mutex<Vec<u32>>>,
    _task: Task<RunReport>,
}

impl Worker {
    fn start(rt: &Sim, queue: &JobQueue<u32>) -> Self {
        let started = Arc::new(Mutex::new(Vec::new()));
        let log = Arc::clone(&started);
        let queue = queue.clone();
        let timer = rt.clone();
        let handler = move |job: Job<u32>| {
            log.lock().unwrap().push(*job);
            let work = timer.sleep(SECOND);
            async move {
                work.await;
                anyhow::Ok(())
            }
        };
        Self { started, _task: rt.spawn(async move { queue.run(1, handler).await }) }
    }

    fn started(&self) -> Vec<u32> {
        self.started.lock().unwrap().clone()
    }
}

/// Runs a scenario, and returns how many minutes each of its warnings about a clock reports.
fn warnings(scenario: impl AsyncFnOnce(&Sim, World) -> Result<()>) -> Result<Vec<u64>> {
    let log = Recorder::warnings();
    let _guard = set_subscriber(log.clone());
    Sim::run(0, async |rt| scenario(&rt, World::new(&rt)?).await)?;

    let minutes = |lead: &str| (lead.trim_end_matches('s').parse::<f64>().unwrap() / 60.0).round();
    Ok(log.events().iter().filter_map(|event| Some(minutes(event.field("lead")?) as u64)).collect())
}

fn nightly(queue: &JobQueue<u32>) -> Result<Schedule> {
    Ok(queue.schedule("0 3 * * *", "nightly", |_| 0).overlap(Overlap::Queue).start()?)
}

#[test]
fn a_fast_host_starts_no_run_early_and_is_warned() -> Result<()> {
    for is_fast_at_startup in [true, false] {
        let warned = warnings(async |rt, world| {
            let queue = world.queue(reports())?;
            world.host_clock.set_ahead(if is_fast_at_startup { 8 * HOUR } else { Duration::ZERO });
            let _fast = nightly(&queue)?;
            rt.sleep(MINUTE).await;
            world.host_clock.set_ahead(8 * HOUR);

            rt.sleep(179 * MINUTE - SECOND).await;
            assert_eq!(queue.counts().await?.jobs(), 0);
            rt.sleep(2 * SECOND).await;
            let run = queue.status("nightly 2025-01-01T03:00:00Z").await?;
            assert_eq!(run.state, JobState::Waiting, "it should be pushed at 03:00");
            Ok(())
        })?;
        assert_eq!(warned, [480; 3], "expected a warning for each hour");
    }
    Ok(())
}

/// Both wall clocks step, as when the monotonic clock stops while a machine sleeps.
#[test]
fn a_host_that_has_slept_is_not_taken_for_a_fast_one() -> Result<()> {
    let warned = warnings(async |rt, world| {
        let queue = world.queue(reports())?;
        let _nightly = nightly(&queue)?;
        rt.sleep(SECOND).await;
        world.host_clock.set_ahead(8 * HOUR);
        world.server_clock.set_ahead(8 * HOUR);
        rt.sleep(11 * SECOND).await;
        assert_eq!(queue.counts().await?.jobs(), 1);
        Ok(())
    })?;
    assert_eq!(warned, [0; 0]);
    Ok(())
}

#[test]
fn a_clock_that_goes_wrong_later_is_reported_hourly() -> Result<()> {
    for overlap in [Overlap::Skip, Overlap::Replace, Overlap::Queue] {
        let warned = warnings(async |rt, world| {
            let schedule = world.queue(reports())?.schedule("*/10 * * * *", "often", |_| 0);
            let _schedule = schedule.overlap(overlap).start()?;
            rt.sleep(15 * MINUTE).await;
            world.host_clock.set_ahead(5 * MINUTE);
            rt.sleep(90 * MINUTE).await;
            Ok(())
        })?;
        assert_eq!(warned, [5; 2], "{overlap:?}");
    }
    Ok(())
}

#[test]
fn a_small_difference_or_a_slow_clock_is_not_reported() -> Result<()> {
    for (host, server) in [(50 * SECOND, Duration::ZERO), (Duration::ZERO, DAY)] {
        let warned = warnings(async |rt, world| {
            world.host_clock.set_ahead(host);
            world.server_clock.set_ahead(server);
            let queue = world.queue(reports())?;
            let schedule = queue.schedule("* * * * *", "often", |_| 0);
            let _schedule = schedule.overlap(Overlap::Skip).start()?;
            rt.sleep(3 * MINUTE).await;
            assert_eq!(queue.counts().await?.waiting, 1);
            Ok(())
        })?;
        assert_eq!(warned, [0; 0]);
    }
    Ok(())
}

#[test]
fn a_stall_at_any_point_is_not_reported_as_a_wrong_clock() -> Result<()> {
    // A round trip takes 2 ms, so these are all calls of the registration and of the first run.
    for stall_at in (0..20).chain(60_000..60_020) {
        let warned = warnings(async |rt, world| {
            // With this timeout, a reply still counts after the stall.
            let node = RedisNode::builder("redis://redis".parse()?).timeout(HOUR);
            let queue =
                reports().build(&world.host, RedisJobs::new(&node.connect(&world.host)?))?;
            let schedule = queue.schedule("* * * * *", "often", |_| 0);
            let _schedule = schedule.overlap(Overlap::Skip).start()?;
            rt.sleep(ms(stall_at)).await;
            world.net.host("api").stall(5 * MINUTE);
            rt.sleep(7 * MINUTE).await;
            assert_eq!(queue.counts().await?.waiting, 1);
            Ok(())
        })?;
        assert_eq!(warned, [0; 0], "a stall at {stall_at} ms");
    }
    Ok(())
}

/// Runs a scenario on each store, with the clock that the store follows.
fn on_each_store(
    builder: fn() -> JobQueueBuilder<u32>,
    scenario: impl AsyncFn(&Sim, JobQueue<u32>, &Clock) -> Result<()>,
) -> Result<()> {
    Sim::run(0, async |rt| {
        let world = World::new(&rt)?;
        scenario(&rt, world.queue(builder())?, &world.server_clock).await?;

        let file = FileStore::open_on(&MemoryDisk::new())?;
        for store in [Arc::new(MemoryStore::new()) as Arc<dyn JobStore>, Arc::new(file)] {
            let clock = Clock::default();
            scenario(&rt, builder().build(&clock.on(&rt), store)?, &clock).await?;
        }
        Ok(())
    })
}

#[test]
fn a_forward_step_runs_delayed_jobs_expires_others_and_forgets_ids() -> Result<()> {
    let builder = || reports().expire_after(2 * HOUR);
    on_each_store(builder, async |rt, queue, clock| {
        queue.push(&1).id("done").await?;
        let worker = Worker::start(rt, &queue);
        rt.sleep(5 * SECOND).await;
        queue.push(&2).delay(DAY).await?;
        queue.push(&3).id("soon").delay(HOUR).await?;
        assert!(!queue.push(&4).id("done").await?.is_new);

        clock.set_ahead(DAY + HOUR);
        rt.sleep(2 * MINUTE).await;
        assert_eq!(worker.started(), [1, 2]);
        assert_eq!(queue.status("soon").await?.state, JobState::Dead);
        assert!(queue.push(&4).id("done").await?.is_new);
        Ok(())
    })
}

#[test]
fn run_now_starts_a_job_that_was_delayed_while_the_clock_was_ahead() -> Result<()> {
    on_each_store(reports, async |rt, queue, clock| {
        clock.set_ahead(DAY);
        queue.push(&1).id("late").delay(SECOND).await?;
        clock.set_ahead(Duration::ZERO);
        let worker = Worker::start(rt, &queue);
        rt.sleep(MINUTE).await;
        assert_eq!(worker.started(), [0; 0]);

        queue.run_now("late").await?;
        rt.sleep(SECOND).await;
        assert_eq!(worker.started(), [1]);
        Ok(())
    })
}

#[test]
fn resume_releases_the_jobs_that_wait_for_a_rate_after_the_clock_was_ahead() -> Result<()> {
    let builder = || reports().rate_per_group(Rate::per_minute(6).unwrap());
    on_each_store(builder, async |rt, queue, clock| {
        assert!(!queue.group("").resume().await?, "nothing should be blocked yet");
        let worker = Worker::start(rt, &queue);
        let push_and_wait = async |value| {
            queue.push(&value).await?;
            queue.push(&(value + 1)).group("acme").await?;
            rt.sleep(30 * SECOND).await;
            anyhow::Ok(())
        };

        clock.set_ahead(DAY);
        queue.push(&0).await?;
        queue.push(&0).group("acme").await?;
        rt.sleep(3 * SECOND).await;
        clock.set_ahead(Duration::ZERO);

        push_and_wait(1).await?;
        assert_eq!(worker.started(), [0, 0]);

        assert!(queue.group("").resume().await?);
        rt.sleep(ms(500)).await;
        assert_eq!(worker.started()[2..], [1], "the idle worker should be woken");
        let blocked = queue.blocked_groups(10).await?;
        assert_eq!(Vec::from_iter(blocked.iter().map(|group| &group.name)), ["acme"]);
        assert!(queue.group("acme").resume().await?);

        push_and_wait(3).await?;
        assert_eq!(worker.started().len(), 6);
        Ok(())
    })
}

#[test]
fn on_redis_the_delay_reads_zero_and_low_jobs_starve_until_the_clock_has_caught_up() -> Result<()> {
    // Returns the delay after a minute, and whether a low job overtakes a backlog.
    let observe = |was_ahead, wait| {
        Sim::run(0, async |rt| {
            let world = World::new(&rt)?;
            let queue = world.queue(reports().max_priority_wait(5 * SECOND))?;
            world.server_clock.set_ahead(was_ahead);
            queue.push(&0).id("first").await?;
            queue.remove("first").await?;
            world.server_clock.set_ahead(Duration::ZERO);
            rt.sleep(wait).await;

            queue.push(&1).priority(Priority::Low).await?;
            for _ in 0..20 {
                queue.push(&0).await?;
            }
            rt.sleep(MINUTE).await;
            let delay = queue.counts().await?.delay.map(|delay| delay.as_secs());
            let worker = Worker::start(&rt, &queue);
            rt.sleep(15 * SECOND).await;
            anyhow::Ok((delay, worker.started().contains(&1)))
        })
    };
    assert_eq!(observe(Duration::ZERO, SECOND)?, (Some(60), true));
    assert_eq!(observe(10 * MINUTE, SECOND)?, (Some(0), false));
    assert_eq!(observe(10 * MINUTE, 10 * MINUTE)?, (Some(60), true));
    Ok(())
}

#[test]
fn a_job_with_a_due_time_expires_early_if_the_clock_of_its_pusher_is_ahead() -> Result<()> {
    for (ahead, state) in [(Duration::ZERO, JobState::Succeeded), (2 * MINUTE, JobState::Dead)] {
        Sim::run(0, async |rt| {
            let world = World::new(&rt)?;
            world.host_clock.set_ahead(ahead);
            let queue = world.queue(reports().expire_after(MINUTE))?;
            queue.push(&0).id("at").at(rt.wall_clock() + 5 * MINUTE).await?;
            queue.push(&0).id("delay").delay(5 * MINUTE).await?;

            let _worker = Worker::start(&rt, &queue);
            rt.sleep(6 * MINUTE).await;
            assert_eq!(queue.status("at").await?.state, state);
            assert_eq!(queue.status("delay").await?.state, JobState::Succeeded);
            anyhow::Ok(())
        })?;
    }
    Ok(())
}

#[test]
fn a_fencing_token_from_a_fast_clock_is_followed_by_smaller_ones_once_its_key_is_gone() -> Result<()>
{
    for is_flushed in [true, false] {
        Sim::run(0, async |rt| {
            let world = World::new(&rt)?;
            let lease = Lease::builder(&world.node, "invoices").build(&world.host)?;
            let fence = async || lease.run(async |fence| fence).await;
            world.server_clock.set_ahead(7 * DAY);
            let ahead = fence().await?;
            world.server_clock.set_ahead(Duration::ZERO);
            assert!(fence().await? > ahead);

            if is_flushed {
                world.redis.call(&[b"FLUSHDB"]);
            } else {
                // An idle connection would send a day of pings.
                world.net.host("api").stall(DAY + MINUTE);
                rt.sleep(DAY + 2 * MINUTE).await;
            }
            assert!(fence().await? < ahead);
            anyhow::Ok(())
        })?;
    }
    Ok(())
}

#[test]
fn a_tag_that_a_fast_clock_has_invalidated_is_cached_after_another_invalidation() -> Result<()> {
    Sim::run(0, async |rt| {
        let node = MemoryNode::new(&rt, 1 << 20)?;
        let start = |clock: &Clock| {
            let builder = DistributedCache::<u32, u32>::builder()
                .namespace("mtaio")
                .node("one", node.client());
            builder.tags_of(|_, _| ["team"]).build(&clock.on(&rt))
        };
        let is_cached_by = async |shared: &DistributedCache<u32, u32>, key| {
            rt.sleep(SECOND).await;
            let cache = LayeredCache::builder(shared).local_ttl(MINUTE).build()?;
            cache.get_or_load(&key, async || std::io::Result::Ok(Some(1))).await?;
            shared.settled().await;
            anyhow::Ok(shared.get(&key).await?.is_some())
        };

        let right = start(&Clock::default())?;
        assert!(is_cached_by(&right, 1).await?);
        let fast = Clock::default();
        fast.set_ahead(8 * HOUR);
        start(&fast)?.invalidate_tag("team").await?;
        assert!(!is_cached_by(&right, 2).await?);
        assert!(is_cached_by(&right, 3).await?, "it should adopt a timestamp within a day");

        fast.set_ahead(3 * DAY);
        start(&fast)?.invalidate_tag("team").await?;
        for key in 4..8 {
            assert!(!is_cached_by(&right, key).await?);
        }

        let restarted = start(&Clock::default())?;
        restarted.invalidate_tag("team").await?;
        assert!(is_cached_by(&restarted, 8).await? && is_cached_by(&right, 9).await?);
        Ok(())
    })
}
