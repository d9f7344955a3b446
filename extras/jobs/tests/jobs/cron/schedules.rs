//! Cron schedules.

use std::time::{Duration, SystemTime};

use mtaio::CancellationToken;
use mtaio::supervisor::Supervisor;
use mtaio_jobs::{Job, JobQueue, MemoryStore, Overlap, Schedule, ScheduleBuilder};
use mtaio_runtime::{Runtime, RuntimeExt};
use mtaio_sim::net::Net;
use mtaio_sim::{Explore, Faults, Sim};
use mtaio_test::in_virtual_time;

use crate::support::clock::{WallClock, day};
use crate::support::instance::Outages;
use crate::support::proxy::Proxy;
use crate::support::stores::{Notes, builder, push, run_calls, stores};

const MINUTE: Duration = Duration::from_mins(1);
const HOUR: Duration = Duration::from_hours(1);

fn queue<R: Runtime>(rt: &R, store: &MemoryStore) -> JobQueue<String> {
    builder("reports").build(rt, store.clone()).unwrap()
}

fn schedule(queue: &JobQueue<String>, expression: &str, name: &str) -> ScheduleBuilder<String> {
    queue.schedule(expression, name, |_time| String::new()).overlap(Overlap::Queue)
}

/// Runs jobs for a while, and returns their ids without `name`, the year and the seconds.
async fn ran<R: Runtime>(
    rt: &R,
    queue: &JobQueue<String>,
    name: &str,
    time: Duration,
) -> Vec<String> {
    let (stop, notes) = (CancellationToken::new(), Notes::default());
    let run = queue.run(4, async |job: Job<String>| {
        let time = job.id().strip_prefix(name).and_then(|time| time.strip_prefix(" 2025-"));
        notes.add(time.and_then(|time| time.strip_suffix(":00Z")).unwrap_or(job.id()));
        Ok::<(), String>(())
    });
    let end = async {
        rt.sleep(time).await;
        stop.cancel();
    };
    futures_util::future::join(run.until(&stop).into_future(), end).await.0.into_result().unwrap();
    notes.all()
}

async fn a_job_runs_in_time<R: Runtime>(rt: R) {
    for store in stores() {
        let clock = WallClock::wrap(&rt, day(0, 3_599) + Duration::from_millis(900));
        let queue: JobQueue<String> = builder("tests").build(&clock, store).unwrap();
        let hourly = queue.schedule("0 * * * *", "hourly", |time| format!("{time:?}"));
        let hourly = hourly.overlap(Overlap::Queue).start().unwrap();
        assert_eq!(hourly.next(), Some(day(0, 3_600)));
        run_calls(&queue, 1, 1, async |job| {
            assert_eq!((job.id(), job.key()), ("hourly 2025-01-01T01:00:00Z", Some("hourly")));
            assert_eq!(*job, format!("{:?}", day(0, 3_600)));
            assert!(clock.wall_clock() >= day(0, 3_600));
            Ok(())
        })
        .await;
        assert_eq!(hourly.next(), Some(day(0, 7_200)));
    }
}

in_virtual_time!(seeds = 10; a_job_runs_in_time);

/// Instances whose clocks are wrong by up to 2 s start late, are replaced, and lose the store.
#[test]
fn one_of_five_instances_runs_each_job() {
    let faults = Faults::new().late_timers(Duration::from_millis(3));
    let explore =
        Explore::new().seeds(0..mtaio_test::scaled(8)).faults(faults.wall_clock_jumps(MINUTE));
    Sim::explore(explore.allow_leaks(), |rt| async move {
        let below = |end: u64| rt.entropy() % end;
        let store = MemoryStore::with_sync_time(Duration::from_millis(5));
        rt.sleep(5 * MINUTE).await;
        let start = || {
            let clock = WallClock::wrap(&rt, rt.wall_clock() + Duration::from_millis(below(4_000)));
            let own = queue(&clock, &store);
            schedule(&own, "*/10 * * * *", "often").start().unwrap()
        };
        // Give the first instance time to reach the store.
        let mut instances = vec![start()];
        rt.sleep(MINUTE).await;
        let work = queue(&rt, &store);
        let trouble = async {
            for _ in 0..40 {
                rt.sleep(Duration::from_secs(below(180))).await;
                match below(4) {
                    0 => store.crash(),
                    1 => drop(instances.pop()),
                    _ if instances.len() < 5 => instances.push(start()),
                    _ => drop(instances.swap_remove(below(5) as usize)),
                }
            }
            instances.push(start());
        };
        let (jobs, ()) =
            futures_util::future::join(ran(&rt, &work, "often", 3 * HOUR), trouble).await;
        assert!(jobs.is_sorted(), "{jobs:?}");
        let mut once = jobs.clone();
        once.dedup();
        assert_eq!(once, jobs, "a job ran twice");
        // The clock's jumps can add or take away a run at either end.
        assert!((17..=19).contains(&jobs.len()), "{jobs:?}");
    });
}

/// Clock skew alone loses no job.
#[test]
fn no_job_is_missing_while_an_instance_runs() {
    Sim::explore(Explore::new().seeds(0..10), |rt| async move {
        let store = MemoryStore::with_sync_time(Duration::from_millis(5));
        let start = |wrong: u64| {
            let clock = WallClock::wrap(&rt, day(0, 300) + Duration::from_millis(wrong));
            schedule(&queue(&clock, &store), "*/10 * * * *", "often").start().unwrap()
        };
        let _instances = [0, 500, 1_000, 1_500, 2_000].map(start);
        let jobs = ran(&rt, &queue(&rt, &store), "often", HOUR).await;
        let expected = ["10", "20", "30", "40", "50"].map(|minute| format!("01-01T00:{minute}"));
        assert_eq!(jobs[..5], expected);
        assert_eq!(jobs[5..], ["01-01T01:00"]);
    });
}

#[test]
fn under_skip_the_latest_missed_run_is_pushed_unless_it_is_too_late() {
    Sim::run(0, |rt| async move {
        for (skip_after, expected) in [(None, vec!["01-01T01:40"]), (Some(MINUTE), vec![])] {
            let clock = WallClock::wrap(&rt, day(0, 60));
            let queue = queue(&clock, &MemoryStore::new());
            let start = || {
                let often = schedule(&queue, "*/10 * * * *", "often").overlap(Overlap::Skip);
                match skip_after {
                    Some(late) => often.skip_after(late).start().unwrap(),
                    None => often.start().unwrap(),
                }
            };
            let before = start();
            assert_eq!(ran(&rt, &queue, "often", 10 * MINUTE).await, ["01-01T00:10"]);
            drop(before);
            clock.set(day(0, 6_300));
            let _after = start();
            assert_eq!(ran(&rt, &queue, "often", MINUTE).await, expected);
            assert_eq!(ran(&rt, &queue, "often", 5 * MINUTE).await, ["01-01T01:50"]);
        }
    });
}

/// A deployment at noon doesn't run the nightly job.
#[test]
fn a_new_schedule_and_a_new_expression_have_missed_nothing() {
    Sim::run(0, |rt| async move {
        let clock = WallClock::wrap(&rt, day(0, 43_200));
        let queue = queue(&clock, &MemoryStore::new());
        let night = schedule(&queue, "0 3 * * *", "daily").start().unwrap();
        assert!(ran(&rt, &queue, "daily", 5 * MINUTE).await.is_empty());
        drop(night);
        let morning = schedule(&queue, "0 9 * * *", "daily").start().unwrap();
        assert!(ran(&rt, &queue, "daily", 5 * MINUTE).await.is_empty());
        clock.set(day(1, 32_395));
        assert_eq!(ran(&rt, &queue, "daily", MINUTE).await, ["01-02T09:00"]);
        drop(morning);
        // Restart the same schedule, whose latest job has already run.
        let _morning = schedule(&queue, "0 9 * * *", "daily").start().unwrap();
        assert!(ran(&rt, &queue, "daily", 5 * MINUTE).await.is_empty());
    });
}

#[test]
fn a_full_queue_and_a_store_out_of_reach_delay_the_job() {
    Sim::run(0, |rt| async move {
        let store = MemoryStore::new();
        let instance = Outages::wrap(&rt, Net::new(&rt).host("api"));
        let remote = Proxy::with_hook(store.clone(), instance.clone());
        let queue: JobQueue<String> =
            builder("reports").max_jobs(1).build(&instance, remote).unwrap();
        let _often = schedule(&queue, "*/10 * * * *", "often").start().unwrap();
        rt.sleep(5 * MINUTE).await;
        push(&queue, &["in the way"]).await;
        rt.sleep(6 * MINUTE).await;
        assert!(queue.stats().schedule_errors > 0, "{:?}", queue.stats());
        run_calls(&queue, 1, 1, async |_| Ok(())).await;
        assert_eq!(ran(&rt, &queue, "often", MINUTE).await, ["01-01T00:10"]);

        instance.hooks.cut_off.set(rt.now() + 10 * MINUTE);
        rt.sleep(9 * MINUTE).await;
        assert_eq!(ran(&rt, &queue, "often", 5 * MINUTE).await, ["01-01T00:20"]);
    });
}

#[test]
fn a_corrected_clock_neither_repeats_nor_stops_runs() {
    Sim::run(0, |rt| async move {
        let clock = WallClock::wrap(&rt, day(10, 43_000));
        let queue = queue(&clock, &MemoryStore::new());
        let _noon = schedule(&queue, "0 12 * * *", "noon").start().unwrap();
        assert_eq!(ran(&rt, &queue, "noon", 5 * MINUTE).await, ["01-11T12:00"]);
        clock.set(day(11, 43_300));
        assert_eq!(ran(&rt, &queue, "noon", MINUTE).await, ["01-12T12:00"]);
        clock.set(day(10, 43_100));
        assert!(
            ran(&rt, &queue, "noon", 5 * MINUTE).await.is_empty(),
            "the run should not be repeated"
        );
        clock.set(day(11, 43_100));
        assert!(
            ran(&rt, &queue, "noon", 5 * MINUTE).await.is_empty(),
            "a run that came early should not be repeated"
        );
        clock.set(day(300, 100));
        assert_eq!(ran(&rt, &queue, "noon", MINUTE).await, ["10-27T12:00"]);
        clock.set(day(12, 43_100));
        assert_eq!(ran(&rt, &queue, "noon", 5 * MINUTE).await, ["01-13T12:00"]);
    });
}

#[test]
fn days_on_which_the_clock_jumps() {
    const BERLIN: &str = "Europe/Berlin";
    // By half an hour: at 2:00 on 5 October and back on 6 April.
    const LORD_HOWE: &str = "Australia/Lord_Howe";
    // A day of 2025, a time zone, an expression, and when it is due on that day and the next one, in UTC.
    let cases: [(u64, &str, &str, &[&str]); 10] = [
        // 2:30 doesn't exist on 30 March: it is 3:00.
        (88, BERLIN, "30 2 * * *", &["03-30T01:00", "03-31T00:30"]),
        (88, BERLIN, "30 2,3 * * *", &["03-30T01:00", "03-30T01:30", "03-31T00:30", "03-31T01:30"]),
        (
            88,
            BERLIN,
            "30 */4 30 * *",
            &["03-30T02:30", "03-30T06:30", "03-30T10:30", "03-30T14:30", "03-30T18:30"],
        ),
        // 2:30 comes twice on 26 October.
        (298, BERLIN, "30 2 * * *", &["10-26T00:30", "10-27T01:30"]),
        // An hourly job runs every hour, even when the local time repeats.
        (
            298,
            BERLIN,
            "0 * 26 10 *",
            &[
                "10-26T00:00",
                "10-26T01:00",
                "10-26T02:00",
                "10-26T03:00",
                "10-26T04:00",
                "10-26T05:00",
                "10-26T06:00",
                "10-26T07:00",
                "10-26T08:00",
                "10-26T09:00",
                "10-26T10:00",
                "10-26T11:00",
                "10-26T12:00",
                "10-26T13:00",
                "10-26T14:00",
                "10-26T15:00",
                "10-26T16:00",
                "10-26T17:00",
                "10-26T18:00",
                "10-26T19:00",
                "10-26T20:00",
                "10-26T21:00",
                "10-26T22:00",
            ],
        ),
        (276, LORD_HOWE, "15 2 * * *", &["10-04T15:30", "10-05T15:15"]),
        (94, LORD_HOWE, "45 1 * * *", &["04-05T14:45", "04-06T15:15"]),
        // Friday, 3 January, or the 2nd.
        (1, "UTC", "0 8 2 * FRI", &["01-02T08:00", "01-03T08:00"]),
        (0, "UTC", "@daily", &["01-01T00:00", "01-02T00:00"]),
        (0, "Asia/Kolkata", "0 9 * * MON-FRI", &["01-01T03:30", "01-02T03:30"]),
    ];
    Sim::run(0, |rt| async move {
        for (number, zone, expression, expected) in cases {
            // Start just before that day, and let an hour pass each minute.
            let clock = WallClock::fast(&rt, day(number, 0) - Duration::from_secs(1), 60);
            let queue = queue(&clock, &MemoryStore::new());
            let schedule = schedule(&queue, expression, "s").time_zone(zone).start().unwrap();
            let jobs = ran(&rt, &queue, "s", 48 * MINUTE - Duration::from_secs(1)).await;
            assert_eq!(jobs, expected, "{expression} in {zone}");
            drop(schedule);
        }
    });
}

/// The previous and the next due time are computed differently, and must agree.
#[test]
fn runs_match_the_predicted_times() {
    // The day before the clock jumps, at night or at midnight.
    const JUMPS: [(&str, u64); 8] = [
        ("Europe/Berlin", 87),
        ("Europe/Berlin", 297),
        ("Australia/Lord_Howe", 94),
        ("Australia/Lord_Howe", 276),
        ("America/Santiago", 95),
        ("America/Santiago", 249),
        ("Africa/Cairo", 113),
        ("Africa/Cairo", 302),
    ];
    const EXPRESSIONS: [&str; 5] =
        ["0 0 * * *", "30 0,1,2 * * *", "45 */1 * * *", "15 23 * * *", "30 1-3 * * SUN"];
    Sim::run(0, |rt| async move {
        for (zone, number) in JUMPS {
            let clock = WallClock::fast(&rt, day(number, 0), 60);
            let queue = queue(&clock, &MemoryStore::new());
            let foreseen = EXPRESSIONS.map(|expression| {
                let clock = WallClock::wrap(&rt, day(number, 0));
                let queue = self::queue(&clock, &MemoryStore::new());
                let schedule = schedule(&queue, expression, "s").time_zone(zone).start();
                let schedule: Schedule = schedule.unwrap();
                let mut times: Vec<SystemTime> = Vec::new();
                while let Some(next) = schedule.next().filter(|next| *next < day(number + 2, 0)) {
                    times.push(next);
                    clock.set(next);
                }
                times
            });
            let notes = Notes::default();
            let _schedules = EXPRESSIONS.map(|expression| {
                let notes = notes.clone();
                let make = move |time| {
                    notes.add(format!("{expression} {time:?}"));
                    String::new()
                };
                queue
                    .schedule(expression, expression, make)
                    .overlap(Overlap::Queue)
                    .time_zone(zone)
                    .start()
                    .unwrap()
            });
            rt.sleep(48 * MINUTE - Duration::from_secs(1)).await;
            let mut ran = notes.all();
            ran.sort();
            let foreseen = EXPRESSIONS.iter().zip(foreseen);
            let mut expected: Vec<String> = foreseen
                .flat_map(|(one, times)| {
                    times.into_iter().map(move |time| format!("{one} {time:?}"))
                })
                .collect();
            expected.sort();
            assert_eq!(ran, expected, "{zone}, day {number}");
        }
    });
}

#[test]
fn a_schedule_ends_with_its_handle_or_its_supervisor() {
    Sim::run(0, |rt| async move {
        let clock = WallClock::wrap(&rt, day(0, 0));
        let queue = queue(&clock, &MemoryStore::new());
        let start = || schedule(&queue, "* * * * *", "often").start();
        let handle = start().unwrap();
        let taken = start().unwrap_err().to_string();
        let expected =
            "invalid `name`: often, expected a name that no other schedule of the queue has";
        assert_eq!(taken, expected);
        rt.sleep(3 * MINUTE / 2).await;
        drop(handle);
        rt.sleep(5 * MINUTE).await;
        assert_eq!(queue.counts().await.unwrap().jobs(), 1);

        let stop = CancellationToken::new();
        let tasks = Supervisor::new(&rt, &stop);
        let supervised = schedule(&queue, "* * * * *", "often").until(&stop).start();
        tasks.try_spawn_once("often", supervised.unwrap());
        rt.sleep(MINUTE / 3).await;
        let jobs = queue.counts().await.unwrap().jobs();
        assert_eq!(jobs, 6, "the missed runs should be pushed");
        let report = tasks.shutdown(MINUTE).report().await;
        assert_eq!(report.cut_off, [], "the schedule should stop immediately");
        rt.sleep(5 * MINUTE).await;
        assert_eq!(queue.counts().await.unwrap().jobs(), jobs);

        // A token also stops the schedule, but its name stays taken until the handle is gone.
        let stop = CancellationToken::new();
        let held = schedule(&queue, "* * * * *", "often").until(&stop).start().unwrap();
        stop.cancel();
        assert!(start().is_err());
        held.await.unwrap();
        drop(start().unwrap());
    });
}

/// The call that panicked is retried until it produces the job.
#[test]
fn a_panic_ends_no_schedule() {
    Sim::run(0, |rt| async move {
        let clock = WallClock::wrap(&rt, day(0, 0));
        let queue = queue(&clock, &MemoryStore::new());
        let mut calls = 0;
        let make = move |_time| {
            calls += 1;
            assert!(calls > 2, "planted");
            String::new()
        };
        let _often =
            queue.schedule("*/10 * * * *", "often", make).overlap(Overlap::Queue).start().unwrap();
        assert_eq!(ran(&rt, &queue, "often", 11 * MINUTE).await, ["01-01T00:10"]);
        assert_eq!(queue.stats().schedule_errors, 2);
    });
}

#[test]
fn a_run_that_cannot_be_made_stops_no_later_one() {
    Sim::run(0, |rt| async move {
        let clock = WallClock::wrap(&rt, day(0, 0));
        let queue = queue(&clock, &MemoryStore::new());
        let make = |time| " ".repeat(if time == day(0, 1_200) { 300_000 } else { 0 });
        let _often =
            queue.schedule("*/10 * * * *", "often", make).overlap(Overlap::Queue).start().unwrap();

        let ran = ran(&rt, &queue, "often", 41 * MINUTE).await;
        assert_eq!(ran, ["01-01T00:10", "01-01T00:30", "01-01T00:40"]);
        assert_eq!(queue.stats().schedule_skipped, 1);
    });
}

#[test]
fn bad_schedules_are_refused() {
    Sim::run(0, |rt| async move {
        let queue = queue(&rt, &MemoryStore::new());
        let refused = |expression: &str| {
            schedule(&queue, expression, "s").start().map(drop).unwrap_err().to_string()
        };
        for (expression, message) in [
            ("60 3 * * *", "invalid `minute`: 60, expected 0 to 59, as in "),
            ("0 24 * * *", "invalid `hour`: 24, expected 0 to 23, as in "),
            ("0 3 0 * *", "invalid `day of the month`: 0, expected 1 to 31, as in "),
            ("0 3 * 13 *", "invalid `month`: 13, expected 1 to 12 or JAN to DEC, as in "),
            (
                "0 3 * * MUN",
                "invalid `day of the week`: MUN, expected 0 to 7 or SUN to SAT, as in ",
            ),
            ("0 17-9 * * *", "invalid `hour`: 17-9, expected 0 to 23, as in "),
            ("*/0 3 * * *", "invalid `minute`: */0, expected 0 to 59, as in "),
            ("0 3\u{1b}[31m * * *", "invalid `hour`: 3\\u{1b}[31m, expected "),
            ("0 3 * *", "invalid `expression`: 0 3 * *, expected 5 fields (minute, hour, "),
            ("0 0 3 * * * *", "invalid `expression`: 0 0 3 * * * *, expected 5 fields (minute, "),
            ("", "invalid `expression`: , expected 5 fields (minute, hour, "),
            ("@reboot", "invalid `expression`: @reboot, expected 5 fields (minute, hour, "),
            ("0 0 30 2 *", "invalid `expression`: 0 0 30 2 *, expected a day that exists"),
        ] {
            let found = refused(expression);
            assert!(found.starts_with(message), "{expression}: {found}");
        }
        assert!(
            refused(&"1,".repeat(300)).starts_with("invalid `expression`: 600 bytes, expected ")
        );

        let hourly = |name| schedule(&queue, "@hourly", name);
        let refused =
            |schedule: ScheduleBuilder<String>| schedule.start().map(drop).unwrap_err().to_string();
        assert_eq!(refused(hourly("")), "invalid `name`: 0 bytes, expected 1 to 150 bytes");
        let message = "invalid `time_zone`: Europe/Bern, expected a name of the IANA time zone database, \
                       such as Europe/Berlin";
        assert_eq!(refused(hourly("s").time_zone("Europe/Bern")), message);
        let late = refused(hourly("s").skip_after(Duration::ZERO));
        assert_eq!(late, "invalid `skip_after`: 0ns, expected 30 s or more");
        let forgetful = builder("tests").remember(HOUR, 0).build(&rt, MemoryStore::new()).unwrap();
        let message = "invalid `remember`: 0 ids, expected 1 or more for queues with a schedule";
        assert_eq!(refused(schedule(&forgetful, "@hourly", "s")), message);
    });
}
