//! What a schedule does about the runs that it has missed, according to "Jobs".
//!
//! An outage is a step of all wall clocks, since an idle connection would send days of pings.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use anyhow::Result;
use mtaio::{Runtime, RuntimeExt};
use mtaio_jobs::store::{JobStore, NewJob};
use mtaio_jobs::{
    FileStore, Job, JobQueue, MemoryDisk, MemoryStore, Overlap, Schedule, ScheduleBuilder,
};
use mtaio_redis::RedisNode;
use mtaio_redis::jobs::RedisJobs;
use mtaio_sim::Sim;
use mtaio_sim::net::{Link, Net};
use mtaio_sim::redis::Redis;
use mtaio_test::log::{Recorder, set_subscriber};
use mtaio_test::{Hooked, Hooks, ms};

const SECOND: Duration = Duration::from_secs(1);
const MINUTE: u64 = 60;
const HOUR: u64 = 60 * MINUTE;
const DAY: u64 = 24 * HOUR;

/// Midnight on 1 January 2025, when a simulation begins.
const START: u64 = 1_735_689_600;

/// The seconds by which all wall clocks have stepped.
#[derive(Clone, Default)]
struct Steps(Arc<AtomicU64>);

impl Hooks for Steps {
    fn wall_clock(&self, rt: &impl Runtime) -> SystemTime {
        rt.wall_clock() + Duration::from_secs(self.0.load(Ordering::Relaxed))
    }
}

#[derive(Clone, Copy, Debug)]
enum Store {
    Memory,
    File,
    Redis,
}

const STORES: [Store; 3] = [Store::Memory, Store::File, Store::Redis];

struct World {
    rt: Hooked<Sim, Steps>,
    net: Net,
    store: Arc<dyn JobStore>,
    memory: MemoryStore,
    _redis: Redis,
}

impl World {
    /// Runs a scenario that begins at 00:01.
    fn run(seed: u64, kind: Store, scenario: impl AsyncFnOnce(Self) -> Result<()>) -> Result<()> {
        Sim::run(seed, async |sim| {
            let rt = Hooked { rt: sim.clone(), hooks: Steps::default() };
            let net = Net::new(&sim);
            net.set_all_links(Link::new().latency(ms(1)));
            let redis = Redis::new(&rt);
            redis.listen(&net.host("redis"), 6379)?;

            let memory = MemoryStore::with_sync_time(ms(2));
            let store: Arc<dyn JobStore> = match kind {
                Store::Memory => Arc::new(memory.clone()),
                Store::File => Arc::new(FileStore::open_on(&MemoryDisk::new())?),
                Store::Redis => {
                    let node = RedisNode::builder("redis://redis".parse()?);
                    Arc::new(RedisJobs::new(&node.connect(&net.host("api"))?))
                }
            };
            let world = Self { rt, net, store, memory, _redis: redis };
            world.skip(MINUTE);
            scenario(world).await
        })
    }

    fn skip(&self, seconds: u64) {
        self.rt.hooks.0.fetch_add(seconds, Ordering::Relaxed);
    }

    /// Gives the instances time to notice a step, and to catch up.
    async fn settle(&self) {
        self.rt.sleep(40 * SECOND).await;
    }

    fn instance(&self) -> Result<JobQueue<u64>> {
        Ok(JobQueue::builder("invoices").build(&self.rt, Arc::clone(&self.store))?)
    }

    /// Runs the jobs in the queue, and returns their hours.
    async fn billed(&self) -> Result<Vec<u64>> {
        let hours = Mutex::new(Vec::new());
        let queue = self.instance()?;
        let run = queue.run(2, async |job: Job<u64>| {
            hours.lock().unwrap().push(*job / HOUR);
            anyhow::Ok(())
        });
        run.until_empty().await.into_result()?;
        Ok(hours.into_inner()?)
    }

    /// Bills hour 1, and then has no instance for this long.
    async fn bill_and_go_down(&self, overlap: Overlap, seconds: u64) -> Result<()> {
        let schedule = hourly(&self.instance()?, overlap).start()?;
        self.settle().await;
        self.skip(HOUR);
        self.settle().await;
        drop(schedule);

        assert_eq!(self.billed().await?, [1]);
        self.skip(seconds);
        Ok(())
    }
}

fn seconds(time: SystemTime) -> u64 {
    time.duration_since(UNIX_EPOCH).unwrap().as_secs() - START
}

fn hourly(queue: &JobQueue<u64>, overlap: Overlap) -> ScheduleBuilder<u64> {
    queue.schedule("0 * * * *", "bill", seconds).overlap(overlap)
}

/// Returns the number, the first time and the last time from each warning about skipped runs.
fn skipped(log: &Recorder) -> Vec<String> {
    let events = log.events();
    let gaps = events.iter().filter_map(|event| {
        Some(format!("{} {} {}", event.field("runs")?, event.field("first")?, event.field("last")?))
    });
    gaps.map(|gap| gap.replace('"', "").replace("2025-", "").replace(":00Z", "")).collect()
}

#[test]
fn every_period_is_billed_once_and_in_order_despite_crashes_and_outages() -> Result<()> {
    for (kind, seeds) in [(Store::Memory, 40), (Store::File, 5), (Store::Redis, 10)] {
        for seed in 0..mtaio_test::scaled(seeds) {
            World::run(seed, kind, async |world| {
                let below = |end: u64| world.rt.entropy() % end;
                let start = || anyhow::Ok(hourly(&world.instance()?, Overlap::Queue).start()?);
                let mut instances: Vec<Schedule> = vec![start()?];
                world.settle().await;

                let mut billed = Vec::new();
                for _ in 0..12 {
                    world.skip(below([2 * HOUR, 2 * HOUR, DAY, 4 * DAY][below(4) as usize]));
                    instances.extend([start()?, start()?]);

                    // This is often in the middle of catching up, or just before `done` is stored.
                    world.rt.sleep(ms(below([30, 300][below(2) as usize]))).await;
                    instances.truncate(below(3) as usize);
                    if below(3) == 0 {
                        world.memory.crash();
                        world.net.partition(["api"], ["redis"]);
                        world.settle().await;
                        world.net.heal();
                    }
                    world.settle().await;
                    billed.extend(world.billed().await?);
                }

                instances.push(start()?);
                let last = seconds(world.rt.wall_clock()) / HOUR;
                world.settle().await;
                drop(instances);
                billed.extend(world.billed().await?);
                let last = last.max(billed.last().copied().unwrap_or(0));
                assert_eq!(billed, Vec::from_iter(1..=last), "{kind:?}, seed {seed}");
                Ok(())
            })?;
        }
    }
    Ok(())
}

#[test]
fn the_policy_and_skip_after_decide_and_one_instance_reports_what_is_skipped() -> Result<()> {
    let all_but_the_latest = Some("4 01-01T02:00 01-01T05:00");
    for (overlap, skip_after, pushed, warning) in [
        (Overlap::Queue, None, vec![2, 3, 4, 5, 6], None),
        (Overlap::Skip, None, vec![6], all_but_the_latest),
        (Overlap::Replace, None, vec![6], all_but_the_latest),
        (Overlap::Queue, Some(2 * HOUR), vec![5, 6], Some("3 01-01T02:00 01-01T04:00")),
        (Overlap::Skip, Some(MINUTE), vec![], Some("5 01-01T02:00 01-01T06:00")),
    ] {
        for kind in STORES {
            let log = Recorder::warnings();
            let _guard = set_subscriber(log.clone());
            World::run(0, kind, async |world| {
                world.bill_and_go_down(overlap, 5 * HOUR).await?;
                let queues = [world.instance()?, world.instance()?, world.instance()?];
                let _schedules = queues.each_ref().map(|queue| {
                    let mut schedule = hourly(queue, overlap);
                    if let Some(late) = skip_after {
                        schedule = schedule.skip_after(Duration::from_secs(late));
                    }
                    schedule.start().unwrap()
                });
                world.settle().await;

                assert_eq!(world.billed().await?, pushed, "{overlap:?} on {kind:?}");
                let counted: u64 = queues.iter().map(|queue| queue.stats().schedule_skipped).sum();
                assert_eq!(counted, 5 - pushed.len() as u64);
                Ok(())
            })?;
            assert_eq!(skipped(&log), Vec::from_iter(warning), "{overlap:?} on {kind:?}");
        }
    }
    Ok(())
}

#[test]
fn a_gap_of_over_45_days_adds_one_run() -> Result<()> {
    for (days, expected) in [(44, 44 * 24), (46, 1)] {
        World::run(0, Store::Memory, async |world| {
            world.bill_and_go_down(Overlap::Queue, days * DAY).await?;
            let queue = world.instance()?;
            let _schedule = hourly(&queue, Overlap::Queue).start()?;
            world.settle().await;

            assert_eq!(queue.counts().await?.jobs(), expected);
            assert_eq!(queue.stats().schedule_skipped, days * 24 - expected);
            Ok(())
        })?;
    }
    Ok(())
}

#[test]
fn one_outage_adds_at_most_the_latest_10_000_runs() -> Result<()> {
    World::run(0, Store::Memory, async |world| {
        let queue = JobQueue::builder("invoices").build(&world.rt, MemoryStore::new())?;
        let _schedule =
            queue.schedule("* * * * *", "bill", seconds).overlap(Overlap::Queue).start()?;
        world.rt.sleep(SECOND).await;
        world.skip(10_007 * MINUTE);
        world.settle().await;

        assert_eq!((queue.counts().await?.jobs(), queue.stats().schedule_skipped), (10_000, 7));
        assert!(!queue.push(&0).id("bill 2025-01-01T00:09:00Z").await?.is_new);
        assert!(queue.push(&0).id("bill 2025-01-01T00:08:00Z").await?.is_new);
        Ok(())
    })
}

#[test]
fn catching_up_waits_for_room_in_a_full_queue() -> Result<()> {
    World::run(0, Store::Memory, async |world| {
        world.bill_and_go_down(Overlap::Queue, 5 * HOUR).await?;
        let queue = JobQueue::builder("invoices").max_jobs(2);
        let queue = queue.build(&world.rt, Arc::clone(&world.store))?;
        let _schedule = hourly(&queue, Overlap::Queue).start()?;

        let mut billed = Vec::new();
        for _ in 0..3 {
            world.settle().await;
            billed.extend(world.billed().await?);
        }
        assert_eq!(billed, [2, 3, 4, 5, 6]);
        Ok(())
    })
}

#[test]
fn the_runs_that_a_changed_expression_leaves_behind_are_reported() -> Result<()> {
    let log = Recorder::warnings();
    let _guard = set_subscriber(log.clone());
    World::run(0, Store::Memory, async |world| {
        world.bill_and_go_down(Overlap::Queue, 3 * HOUR).await?;
        let queue = world.instance()?;
        let _later =
            queue.schedule("30 * * * *", "bill", seconds).overlap(Overlap::Queue).start()?;
        world.settle().await;

        assert_eq!((queue.counts().await?.jobs(), queue.stats().schedule_skipped), (0, 3));
        Ok(())
    })?;
    assert_eq!(skipped(&log), ["3 01-01T02:00 01-01T04:00"]);
    Ok(())
}

#[test]
fn runs_that_overlap_are_counted() -> Result<()> {
    for (overlap, expected) in [(Overlap::Queue, 0), (Overlap::Skip, 2), (Overlap::Replace, 2)] {
        World::run(0, Store::Memory, async |world| {
            let queue = world.instance()?;
            let _schedule = hourly(&queue, overlap).start()?;
            world.rt.sleep(Duration::from_secs(3 * HOUR)).await;
            assert_eq!(queue.stats().schedule_skipped, expected, "{overlap:?}");
            Ok(())
        })?;
    }
    Ok(())
}

/// Commit 11c11361 registers a schedule without `done`, and the ids of its runs are forgotten.
#[test]
fn an_upgrade_repeats_no_run_and_catches_up_from_then_on() -> Result<()> {
    for kind in STORES {
        World::run(0, kind, async |world| {
            let internal = JobQueue::builder("invoices (schedule bill)");
            let internal = internal.build(&world.rt, Arc::clone(&world.store))?;
            let (info, _) = internal.push(&0_u64).into_new_job()?;
            world.store.push(info, NewJob::new("registration", "0 * * * * UTC")).await?;
            world.skip(10 * DAY);

            for (outage, expected) in [(3 * HOUR, vec![240]), (0, vec![241, 242, 243])] {
                let schedule = hourly(&world.instance()?, Overlap::Queue).start()?;
                world.settle().await;
                drop(schedule);
                assert_eq!(world.billed().await?, expected, "{kind:?}");
                world.skip(outage);
            }
            Ok(())
        })?;
    }
    Ok(())
}

/// Commit 11c11361 leaves `done` as it is, and remembers only its latest runs.
#[test]
fn an_upgrade_after_a_rollback_repeats_no_run() -> Result<()> {
    for kind in STORES {
        World::run(0, kind, async |world| {
            world.bill_and_go_down(Overlap::Queue, 10 * DAY).await?;
            let queue = world.instance()?;
            queue.push(&(241 * HOUR)).id("bill 2025-01-11T01:00:00Z").await?;
            assert_eq!(world.billed().await?, [241]);

            world.skip(2 * HOUR);
            let _schedule = hourly(&queue, Overlap::Queue).start()?;
            world.settle().await;
            assert_eq!(world.billed().await?, [242, 243], "{kind:?}");
            assert_eq!(queue.stats().schedule_skipped, 0);
            Ok(())
        })?;
    }
    Ok(())
}
