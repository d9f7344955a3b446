//! Overlap policies and cron syntax of schedules.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use futures_util::future::join;
use mtaio::CancellationToken;
use mtaio::time::Backoff;
use mtaio_jobs::store::{JobStore, QueueInfo, StoreFuture};
use mtaio_jobs::{GiveUp, Job, JobQueue, JobState, MemoryStore, Overlap, Schedule};
use mtaio_runtime::{Runtime, RuntimeExt};
use mtaio_sim::{Explore, Sim};

use crate::support::clock::{WallClock, day};
use crate::support::proxy::{Call, Hook, Proxy};
use crate::support::stores::{Notes, builder, stores};

const SECOND: Duration = Duration::from_secs(1);
const MINUTE: Duration = Duration::from_mins(1);

/// An instance whose clock shows this many seconds after midnight. Failed jobs wait an hour for their retry.
fn instance(rt: &Sim, store: &Arc<dyn JobStore>, seconds: u64) -> JobQueue<String> {
    let queue = builder("reports").backoff(Backoff::constant(60 * MINUTE));
    queue.build(&WallClock::wrap(rt, day(0, seconds)), Arc::clone(store)).unwrap()
}

fn every_five_minutes(queue: &JobQueue<String>, overlap: Overlap) -> Schedule {
    queue.schedule("*/5 * * * *", "s", |_| String::new()).overlap(overlap).start().unwrap()
}

/// Runs workers for some minutes, and returns the scheduled times of the runs that succeeded.
async fn work<F: Future<Output = Result<(), &'static str>> + Send>(
    rt: &Sim,
    queue: &JobQueue<String>,
    minutes: u32,
    handler: impl Fn(String) -> F + Send + Sync,
) -> Vec<String> {
    let (stop, succeeded) = (CancellationToken::new(), Notes::default());
    let run = queue.run(4, async |job: Job<String>| {
        let time = &job.id()["s 2025-01-01T".len()..][.."00:00".len()];
        handler(time.to_owned()).await.inspect(|()| succeeded.add(time))
    });
    let timer = async {
        rt.sleep(minutes * MINUTE).await;
        stop.cancel();
    };
    let (report, ()) = join(run.until(&stop).drain_within(SECOND).into_future(), timer).await;
    assert!(report.error.is_none(), "{report:?}");
    succeeded.all()
}

/// Runs a scenario on each store, and compares the result for each of `Queue`, `Skip` and `Replace`.
fn check(
    expected: [&'static [&'static str]; 3],
    scenario: impl AsyncFn(&Sim, &JobQueue<String>) -> Vec<String>,
) {
    let (policies, scenario) = ([Overlap::Queue, Overlap::Skip, Overlap::Replace], &scenario);
    Sim::run(0, |rt| async move {
        for (overlap, expected) in policies.into_iter().zip(expected) {
            for store in stores() {
                let queue = instance(&rt, &store, 60);
                let _schedule = every_five_minutes(&queue, overlap);
                assert_eq!(scenario(&rt, &queue).await, expected, "{overlap:?}");
                assert_eq!(queue.stats().schedule_errors, 0);
            }
        }
    });
}

#[test]
fn a_run_awaiting_its_retry_yields_to_the_next() {
    check([&[], &["00:10", "00:15"], &["00:10", "00:15"]], async |rt, queue| {
        work(rt, queue, 16, async |time| if time == "00:05" { Err("down") } else { Ok(()) }).await
    });
}

#[test]
fn runs_do_not_pile_up_without_workers() {
    check([&["00:05", "00:10", "00:15"], &["00:05"], &["00:15"]], async |rt, queue| {
        rt.sleep(15 * MINUTE).await;
        work(rt, queue, 1, async |_| Ok(())).await
    });
}

#[test]
fn a_slow_run_delays_skips_or_yields_to_the_next() {
    let expected: [&[_]; 3] =
        [&["00:05", "00:10", "00:15"], &["00:05", "00:15"], &["00:10", "00:15"]];
    check(expected, async |rt, queue| {
        work(rt, queue, 16, async |time| {
            rt.sleep(if time == "00:05" { 7 * MINUTE } else { SECOND }).await;
            Ok(())
        })
        .await
    });
}

#[test]
fn a_restart_does_not_bring_back_a_skipped_run() {
    Sim::run(0, |rt| async move {
        let store: Arc<dyn JobStore> = Arc::new(MemoryStore::new());
        let queue = instance(&rt, &store, 60);
        let before = every_five_minutes(&queue, Overlap::Skip);
        rt.sleep(10 * MINUTE).await;
        drop(before);
        assert_eq!(work(&rt, &queue, 1, async |_| Ok(())).await, ["00:05"]);
        let _after = every_five_minutes(&queue, Overlap::Skip);
        assert_eq!(work(&rt, &queue, 4, async |_| Ok(())).await, ["00:15"]);
    });
}

#[test]
fn dead_runs_that_are_retried_and_keep_failing_are_displaced() {
    for overlap in [Overlap::Skip, Overlap::Replace] {
        Sim::run(0, |rt| async move {
            let queue = instance(&rt, &(Arc::new(MemoryStore::new()) as _), 60);
            let _schedule = every_five_minutes(&queue, overlap);
            for _ in 0..5 {
                rt.sleep(5 * MINUTE).await;
                let give_up = async |_: Job<String>| Err::<(), _>(GiveUp::new("down"));
                assert_eq!(queue.run(1, give_up).until_idle().await.given_up, 1);
            }
            assert_eq!(queue.retry_all().await.unwrap(), 5);

            let handler = async |time: String| if &*time < "00:30" { Err("down") } else { Ok(()) };
            assert_eq!(work(&rt, &queue, 180, handler).await.len(), 36, "{overlap:?}");
            let dead = queue.list(JobState::Dead).await.unwrap().jobs;
            assert_eq!(dead.iter().filter(|run| run.is_displaced).count(), 5);
        });
    }
}

/// Counts the calls other than pushes, takes, updates and lookups.
#[derive(Default)]
struct Listings(AtomicUsize);

impl Hook for Listings {
    fn around<'a, T: Send + 'a>(
        &'a self,
        call: Call,
        _: &'a QueueInfo,
        next: StoreFuture<'a, T>,
    ) -> StoreFuture<'a, T> {
        let is_counted = matches!(call, Call::List | Call::Control | Call::Other);
        self.0.fetch_add(usize::from(is_counted), Ordering::Relaxed);
        next
    }
}

#[test]
fn runs_that_wait_for_a_worker_cause_few_searches_of_a_long_list() {
    Sim::run(0, |rt| async move {
        let store = Arc::new(Proxy::with_hook(MemoryStore::new(), Listings::default()));
        let queue = instance(&rt, &(Arc::clone(&store) as _), 59);
        let reminder = String::new();
        queue.push_all((0..9_500).map(|_| queue.push(&reminder).delay(60 * MINUTE))).await.unwrap();
        let schedule = queue.schedule("* * * * *", "s", |_| String::new()).overlap(Overlap::Skip);
        let _schedule = schedule.start().unwrap();

        for _ in 0..4 {
            rt.sleep(35 * SECOND).await;
            assert_eq!(queue.run(1, async |_| anyhow::Ok(())).until_idle().await.succeeded, 1);
            rt.sleep(25 * SECOND).await;
        }
        let pages = store.hook.0.load(Ordering::Relaxed);
        assert!((10..50).contains(&pages), "{pages} pages in four minutes");
    });
}

#[test]
fn a_job_that_only_shares_the_key_of_a_schedule_is_not_displaced() {
    check([&[], &[], &[]], async |rt, queue| {
        queue.push(&String::new()).id("r 2025-01-01T00:00:00Z").key("s").await.unwrap();
        work(rt, queue, 11, async |time| if time == "00:00" { Err("down") } else { Ok(()) }).await
    });
}

#[test]
fn a_rejected_push_replaces_nothing() {
    for is_full in [false, true] {
        Sim::run(0, |rt| async move {
            let clock = WallClock::wrap(&rt, day(0, 60));
            let queue = builder("reports").max_dead(1).build(&clock, MemoryStore::new()).unwrap();
            let make = move |time| {
                assert!(is_full || time == day(0, 300), "planted");
                String::new()
            };
            let schedule = queue.schedule("*/5 * * * *", "s", make).overlap(Overlap::Replace);
            let _schedule = schedule.start().unwrap();
            rt.sleep(5 * MINUTE).await;

            queue.push(&"dies".to_owned()).await.unwrap();
            let run = queue.run(2, async |job: Job<String>| {
                rt.sleep(if job.is_empty() { 7 * MINUTE } else { SECOND }).await;
                if job.is_empty() { Ok(()) } else { Err(GiveUp::new("down")) }
            });
            assert_eq!(run.until_idle().await.succeeded, 1);
            assert!(queue.stats().schedule_errors > 0);
        });
    }
}

#[test]
fn a_run_replaces_one_that_fills_the_queue() {
    Sim::run(0, |rt| async move {
        let queue = builder("reports").max_jobs(1).max_jobs_per_group(1);
        let queue = queue.build(&WallClock::wrap(&rt, day(0, 60)), MemoryStore::new()).unwrap();
        let _schedule = every_five_minutes(&queue, Overlap::Replace);
        rt.sleep(15 * MINUTE).await;
        assert_eq!(work(&rt, &queue, 1, async |_| Ok(())).await, ["00:15"]);
    });
}

/// Instances with skewed clocks come and go, some in the middle of a decision, and the store crashes.
#[test]
fn several_instances_keep_at_most_one_run_in_the_queue() {
    Sim::explore(Explore::new().seeds(0..10).allow_leaks(), |rt| async move {
        for (overlap, expected) in [(Overlap::Skip, "00:05"), (Overlap::Replace, "00:40")] {
            let memory = MemoryStore::with_sync_time(Duration::from_millis(5));
            let store: Arc<dyn JobStore> = Arc::new(memory.clone());
            let queues = [0, 0, 0, 2].map(|skew| instance(&rt, &store, 60 + skew));
            let mut schedules: Vec<_> =
                queues.iter().map(|queue| every_five_minutes(queue, overlap)).collect();
            let start = rt.now();
            for run in 1..=8 {
                let due = start + (5 * run - 1) * MINUTE - 2 * SECOND * (rt.entropy() % 2) as u32;
                rt.sleep_until(due + Duration::from_millis(rt.entropy() % 30)).await;
                memory.crash();
                schedules.pop();
                schedules.push(every_five_minutes(&queues[3], overlap));
                rt.sleep(MINUTE).await;
                assert_eq!(queues[0].counts().await.unwrap().jobs(), 1, "{overlap:?}, run {run}");
            }
            assert_eq!(work(&rt, &queues[0], 1, async |_| Ok(())).await, [expected]);
        }
    });
}

/// Returns the times in 2025 at which an expression matches, as days since the start of the year and seconds.
fn matches(expression: &'static str) -> Vec<(u64, u64)> {
    Sim::run(0, |rt| async move {
        let clock = WallClock::wrap(&rt, day(0, 0) - SECOND);
        let queue: JobQueue<String> = builder("tests").build(&clock, MemoryStore::new()).unwrap();
        let schedule = queue
            .schedule(expression, "s", |_| String::new())
            .overlap(Overlap::Queue)
            .start()
            .unwrap();
        let mut times = Vec::new();
        while let Some(next) = schedule.next().filter(|next| *next < day(365, 0)) {
            let seconds = next.duration_since(day(0, 0)).unwrap().as_secs();
            times.push((seconds / 86_400, seconds % 86_400));
            clock.set(next);
        }
        times
    })
}

#[test]
fn a_day_field_that_starts_with_a_star_makes_both_apply() {
    // 2025 starts on a Wednesday, so day 4 is a Sunday.
    let mondays: Vec<_> = (5..365).step_by(7).map(|day| (day, 9 * 3_600)).collect();
    assert_eq!(matches("0 9 */1 * 1"), mondays);
    let first_sundays = matches("0 0 1-7 * */7");
    assert_eq!(first_sundays.len(), 12);
    assert!(first_sundays.iter().all(|(day, _)| day % 7 == 4), "{first_sundays:?}");
    assert_eq!(matches("0 0 */2 1 MON"), [(12, 0), (26, 0)]);
    // Without a star, either field is enough.
    assert_eq!(matches("0 0 1-31/30 1 MON").len(), 2 + 4);
}

#[test]
fn a_step_may_follow_a_single_number() {
    assert_eq!(matches("5/15 0 1 1 *"), [5, 20, 35, 50].map(|minute| (0, minute * 60)));
}

#[test]
fn an_expression_may_name_its_time_zone() {
    for expression in [
        "CRON_TZ=Europe/Berlin 0 3 1 1 *",
        "TZ=Europe/Berlin 0 3 1 1 *",
        "CRON_TZ=\"Europe/Berlin\"\n0 3 1 1 *",
    ] {
        assert_eq!(matches(expression), [(0, 2 * 3_600)], "{expression}");
    }
    Sim::run(0, |rt| async move {
        let queue: JobQueue<String> = builder("tests").build(&rt, MemoryStore::new()).unwrap();
        let schedule =
            |expression| queue.schedule(expression, "s", |_| String::new()).overlap(Overlap::Queue);
        let error = schedule("CRON_TZ=Asia/Tokyo @daily").time_zone("UTC").start().unwrap_err();
        let message = "invalid `time_zone`: UTC, expected the time zone that the expression names";
        assert_eq!(error.to_string(), message);
        let error = schedule("CRON_TZ=Europe/Bern @daily").start().unwrap_err().to_string();
        assert!(
            error.starts_with("invalid `time_zone`: Europe/Bern, expected a name of"),
            "{error}"
        );
        let error = schedule("CRON_TZ=Asia/Tokyo").start().unwrap_err().to_string();
        assert!(error.contains("expected 5 fields"), "{error}");
    });
}
