//! The push options of schedules, and expressions with six fields.

use std::time::{Duration, SystemTime};

use mtaio::{CancellationToken, ConfigError};
use mtaio_jobs::{JobKind, Jobs, MemoryStore, Overlap, Priority, Push, ScheduleBuilder, testing};
use mtaio_runtime::RuntimeExt;
use mtaio_sim::Sim;
use serde::{Deserialize, Serialize};

use super::{App, K, eight_kinds, push, work};
use crate::support::clock::{WallClock, day};
use crate::support::simulated::secs;

#[derive(Serialize, Deserialize)]
struct Report;

impl JobKind for Report {
    const NAME: &str = "report";

    fn prepare<'a>(&self, push: Push<'a, Self>) -> Push<'a, Self> {
        push.id("latest").replace().group("prepared").header("from", "prepare")
    }
}

#[test]
fn runs_are_prepared_and_get_the_options_of_their_schedule() {
    Sim::run(0, async |sim| {
        let (clock, store) = (WallClock::wrap(&sim, day(0, 1)), MemoryStore::new());
        let instance = || Jobs::<()>::builder(&clock, store.clone()).declare::<Report>().build();
        let (first, second) = (instance().unwrap(), instance().unwrap());
        let schedule = |jobs: &Jobs| {
            jobs.schedule("*/10 * * * * *", |_| Report).unwrap().overlap(Overlap::Queue)
        };
        let urgent = schedule(&first).name("urgent").group("ops").priority(Priority::High);
        let _schedules = [schedule(&first), schedule(&second), urgent.timeout(secs(7))]
            .map(|schedule| schedule.start().unwrap());
        sim.sleep(secs(25)).await;

        let mut jobs = testing::pushed(first.queue::<Report>().unwrap()).await.unwrap();
        jobs.sort_by_key(|job| job.status.id.clone());
        let ids: Vec<_> = jobs.iter().map(|job| job.status.id.replace("2025-01-01T", "")).collect();
        let expected =
            ["report 00:00:10Z", "report 00:00:20Z", "urgent 00:00:10Z", "urgent 00:00:20Z"];
        assert_eq!(ids, expected);
        let options = |index: usize| {
            let status = &jobs[index].status;
            assert_eq!(status.headers["from"], "prepare");
            (status.group.as_deref(), status.priority, status.timeout)
        };
        assert_eq!(options(0), (Some("prepared"), Priority::Normal, None));
        assert_eq!(options(2), (Some("ops"), Priority::High, Some(secs(7))));
    });
}

#[test]
fn a_push_or_a_schedule_on_the_queue_of_a_kind_is_prepared() {
    Sim::run(0, async |sim| {
        let jobs =
            Jobs::<()>::builder(&sim, MemoryStore::new()).declare::<Report>().build().unwrap();
        let queue = jobs.queue::<Report>().unwrap().clone();
        jobs.push(&Report).await.unwrap();
        queue.push(&Report).await.unwrap();
        queue.push_all([queue.push(&Report)]).await.unwrap();
        queue.push(&Report).id("own").await.unwrap();
        let schedule = queue.schedule("* * * * *", "s", |_| Report).overlap(Overlap::Queue);
        let _schedule = schedule.start().unwrap();
        sim.sleep(secs(61)).await;

        let jobs = testing::pushed(&queue).await.unwrap();
        let mut ids = Vec::from_iter(jobs.iter().map(|job| job.status.id.as_str()));
        ids.sort_unstable();
        assert_eq!(ids, ["latest", "own", "s 2025-01-01T00:01:00Z"]);
        assert!(jobs.iter().all(|job| job.status.group.as_deref() == Some("prepared")));
    });
}

#[test]
fn a_pool_runs_its_schedules_until_its_shutdown_begins() {
    Sim::run(0, async |sim| {
        let clock = WallClock::wrap(&sim, day(0, 1));
        let jobs = eight_kinds(&clock, MemoryStore::new()).build().unwrap();
        let (app, stop) = (App::new(&clock), CancellationToken::new());
        push(&jobs, 1, work(100), 1).await;
        let schedule =
            jobs.schedule("*/10 * * * * *", |_| K::<0>(work(0))).unwrap().overlap(Overlap::Queue);
        let workers = jobs.workers(2, app.clone()).schedule(schedule).until(&stop);
        let workers = sim.spawn(workers.into_future());
        sim.sleep(secs(25)).await;
        stop.cancel();
        workers.await.unwrap().into_result().unwrap();
        assert_eq!(app.started_kinds(), [1, 0, 0]);
        assert_eq!(jobs.queue::<K<0>>().unwrap().counts().await.unwrap().jobs(), 0);
    });
}

#[test]
fn a_run_that_becomes_due_during_a_slow_push_is_not_lost() {
    Sim::run(0, async |sim| {
        let clock = WallClock::wrap(&sim, day(0, 0));
        let store = MemoryStore::with_sync_time(Duration::from_millis(1_400));
        let jobs = Jobs::<()>::builder(&clock, store).declare::<Report>().build().unwrap();
        let _schedule = jobs
            .schedule("30-32 * * * * *", |_| Report)
            .unwrap()
            .overlap(Overlap::Queue)
            .start()
            .unwrap();
        sim.sleep(secs(20 * 60)).await;
        assert_eq!(jobs.queue::<Report>().unwrap().counts().await.unwrap().jobs(), 20 * 3);
    });
}

/// Returns the first match after 2025 begins, which is on a Wednesday.
fn first_match(expression: &str) -> Result<Duration, ConfigError> {
    next_match(expression, day(0, 0))
}

fn next_match(expression: &str, start: SystemTime) -> Result<Duration, ConfigError> {
    Sim::run(0, async |sim| {
        let clock = WallClock::wrap(&sim, start);
        let jobs = Jobs::<()>::builder(&clock, MemoryStore::new()).declare::<Report>().build()?;
        let next =
            jobs.schedule(expression, |_| Report)?.overlap(Overlap::Queue).start()?.next().unwrap();
        Ok(next.duration_since(start).unwrap())
    })
}

#[test]
fn six_fields_start_with_the_second() {
    for (expression, days, seconds) in [
        ("1/7 * * * * *", 0, 1),
        ("30 5 9 * * *", 0, 9 * 3_600 + 330),
        ("0 0 0 * * Mon-Tue", 5, 0),
        ("0 0 0 ? * SUN", 4, 0),
        ("0 0 0 * * 0", 4, 0),
        ("0 0 0 * * 0,6", 3, 0),
        ("0 0 0 * * */2", 1, 0),
        ("0 0 0 * * MON-SAT/2", 2, 0),
        ("0 0 0 * * MON#2", 12, 0),
        ("0 0 0 15 * ?", 14, 0),
        ("CRON_TZ=Europe/Berlin 5 0 3 * * *", 0, 2 * 3_600 + 5),
    ] {
        assert_eq!(first_match(expression), Ok(secs(days * 86_400 + seconds)), "{expression}");
    }
}

#[test]
fn six_fields_that_could_mean_two_things_are_rejected() {
    for (expression, message) in [
        (
            "0 0 9 * * 1-5",
            "invalid `day of the week`: 1-5, expected names such as MON-FRI, because",
        ),
        ("0 0 9 * * 7", "invalid `day of the week`: 7, expected names"),
        ("0 0 9 * * SUN,2#1", "invalid `day of the week`: SUN,2#1, expected names"),
        ("0 0 9 * * MON/2", "invalid `day of the week`: MON/2, expected a range such as"),
        ("0 0 9 1 * MON", "invalid `expression`: 0 0 9 1 * MON, expected * or ? in one of the day"),
        ("60 0 9 * * *", "invalid `second`: 60, expected 0 to 59"),
        ("0 0 24 * * *", "invalid `hour`: 24, expected 0 to 23"),
    ] {
        let error = first_match(expression).unwrap_err().to_string();
        assert!(error.starts_with(message), "{error}");
    }
    assert!(first_match("0 9 * * 1-5").is_ok());
}

/// Returns the days of a week on which a field for the day of the week matches, with Sunday as 0.
fn weekdays(field: &str) -> Result<Vec<u64>, ConfigError> {
    let mut days = Vec::new();
    for weekday in 0..7 {
        // The fifth day of 2025 is a Sunday.
        let midnight = day(0, 0) + secs((4 + weekday) * 86_400);
        if next_match(&format!("0 3 * * {field}"), midnight)? == secs(3 * 3_600) {
            days.push(weekday);
        }
    }
    Ok(days)
}

#[test]
fn each_form_of_a_weekday_keeps_its_days() {
    let forms: [(&str, &[u64]); 22] = [
        ("*", &[0, 1, 2, 3, 4, 5, 6]),
        ("0", &[0]),
        ("7", &[0]),
        ("sun", &[0]),
        ("1-5", &[1, 2, 3, 4, 5]),
        ("5-7", &[0, 5, 6]),
        ("FRI-SUN", &[0, 5, 6]),
        ("SAT,SUN", &[0, 6]),
        ("*/2", &[0, 2, 4, 6]),
        ("*/3", &[0, 3, 6]),
        ("/2", &[0, 2, 4, 6]),
        ("0/1", &[0, 1, 2, 3, 4, 5, 6]),
        ("0/2", &[0, 2, 4, 6]),
        ("SUN/3", &[0, 3, 6]),
        ("7/2", &[0]),
        ("2/2", &[2, 4, 6]),
        ("MON/4", &[1, 5]),
        ("1-6/2", &[1, 3, 5]),
        ("1-7/2", &[0, 1, 3, 5]),
        ("1-7/1", &[0, 1, 2, 3, 4, 5, 6]),
        ("MON-SAT/2", &[1, 3, 5]),
        ("MON-SUN/2", &[0, 1, 3, 5]),
    ];
    let mut expected = Vec::new();
    let mut found = Vec::new();
    for (field, days) in forms {
        expected.push((field, Ok(days.to_vec())));
        found.push((field, weekdays(field)));
    }
    assert_eq!(found, expected);
}

#[test]
fn a_step_from_a_weekday_that_could_reach_sunday_is_rejected() {
    for field in ["1/1", "1/2", "1/3", "1/6", "6/1", "mon/2", "THU/3", "2,5/2", "5/2#L", "5/2L"] {
        let error = first_match(&format!("0 3 * * {field}")).unwrap_err();
        assert_eq!(error.field(), "day of the week", "{field}");
    }

    let error = first_match("TZ=Europe/Berlin 0 3 * * MON/2").unwrap_err().to_string();
    assert!(error.contains("MON/2, expected a range such as 1-7/2 with Sunday"), "{error}");
}

#[test]
fn invalid_options_are_rejected_before_the_first_run() {
    Sim::run(0, async |sim| {
        let jobs = eight_kinds(&sim, MemoryStore::new()).build().unwrap();
        let schedule =
            || jobs.schedule("@daily", |_| K::<0>(work(0))).unwrap().overlap(Overlap::Queue);
        let error = |schedule: ScheduleBuilder<_>| schedule.start().unwrap_err().to_string();
        assert!(error(schedule().group("")).starts_with("invalid `group`"));
        assert!(error(schedule().timeout(secs(0))).starts_with("invalid `timeout`: 0"));
        let workers = jobs.workers(1, App::new(&sim)).schedule(schedule()).schedule(schedule());
        assert!(workers.await.error.unwrap().to_string().starts_with("invalid `name`: k0"));
    });
}
