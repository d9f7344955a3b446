//! The failures and hangs that the page lists under "Needs attention", beside the problems.

use std::future::{pending, ready};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures::StreamExt;
use mtaio::batch::BatcherStats;
use mtaio::executor::TaskExecutor;
use mtaio::monitor::{Counter, Gauge, Monitor, Page, Registry};
use mtaio::queue::{Overflow, Queue};
use mtaio::supervisor::Supervisor;
use mtaio::{CancellationToken, EventEmitter, RuntimeExt};
use mtaio_sim::Sim;
use serde_json::Value;

const SECOND: Duration = Duration::from_secs(1);
const MINUTE: Duration = Duration::from_mins(1);
const NOTHING: [&str; 0] = [];

struct Service {
    rt: Sim,
    registry: Registry,
    monitor: Monitor,
}

impl Service {
    fn new(rt: &Sim) -> Self {
        let registry = Registry::new();
        let monitor = Monitor::builder(rt).registry(&registry).without_system().start().unwrap();
        Self { rt: rt.clone(), registry, monitor }
    }

    fn new_tab(&self) -> Page {
        Page::new(&self.rt, "shop", &self.registry).monitor(&self.monitor)
    }

    /// What a new tab lists, with each symptom's age in whole minutes.
    fn symptoms(&self) -> Vec<String> {
        let data: Value = serde_json::from_str(&self.new_tab().json()).unwrap();
        let describe = |it: &Value| {
            let text = |key: &str| it[key].as_str().unwrap().to_owned();
            let minutes = (-it["since"].as_f64().unwrap() / 60.0).floor();
            format!("{} {} for {minutes} min", text("severity"), text("text"))
        };
        data["symptoms"].as_array().unwrap().iter().map(describe).collect()
    }
}

/// The metrics of a job queue.
struct Jobs {
    rt: Sim,
    failed: Counter,
    succeeded: Counter,
    delayed: Gauge,
}

impl Jobs {
    fn new(Service { rt, registry, .. }: &Service) -> Self {
        Self {
            rt: rt.clone(),
            failed: registry.counter("mtaio_jobs_failed_total", "Failures.").unwrap(),
            succeeded: registry.counter("mtaio_jobs_succeeded_total", "Successes.").unwrap(),
            delayed: registry.gauge("mtaio_jobs_delayed", "Delayed jobs.").unwrap(),
        }
    }

    /// Counts an attempt every second.
    async fn run(&self, outcome: &Counter, time: Duration) {
        for _ in 0..time.as_secs() {
            self.rt.sleep(SECOND).await;
            outcome.inc();
        }
    }
}

#[test]
fn lasting_failures_are_listed_with_their_start_until_they_end() {
    Sim::run(0, async |rt| {
        let service = Service::new(&rt);
        let jobs = Jobs::new(&service);
        for _incident in 0..2 {
            jobs.run(&jobs.succeeded, 10 * MINUTE).await;
            assert_eq!(service.symptoms(), NOTHING);

            jobs.run(&jobs.failed, 7 * MINUTE + 30 * SECOND).await;
            assert_eq!(service.symptoms(), ["warning has attempts that fail for 7 min"]);
            assert!(service.new_tab().problems().is_empty(), "a health check should pass");

            jobs.run(&jobs.succeeded, 130 * SECOND).await;
            assert_eq!(service.symptoms(), NOTHING);
        }
    });
}

#[test]
fn a_bad_minute_is_no_symptom_whenever_it_begins() {
    for offset in (0..60).step_by(10) {
        Sim::run(0, async |rt| {
            let service = Service::new(&rt);
            let jobs = Jobs::new(&service);
            jobs.run(&jobs.failed, SECOND).await;
            jobs.run(&jobs.succeeded, MINUTE + offset * SECOND).await;
            jobs.run(&jobs.failed, MINUTE).await;
            for _ in 0..20 {
                rt.sleep(30 * SECOND).await;
                assert_eq!(service.symptoms(), NOTHING);
            }
        });
    }
}

#[test]
fn a_few_failures_among_scheduled_jobs_are_no_symptom() {
    Sim::run(0, async |rt| {
        let service = Service::new(&rt);
        let jobs = Jobs::new(&service);
        jobs.delayed.set(50.0);
        jobs.run(&jobs.failed, 5 * SECOND).await;
        rt.sleep(10 * MINUTE).await;
        assert_eq!(service.symptoms(), NOTHING);
    });
}

#[test]
fn a_rebuilt_component_is_judged_by_its_own_counters() {
    Sim::run(0, async |rt| {
        let service = Service::new(&rt);
        let stats = Arc::new(Mutex::new(BatcherStats::default()));
        stats.lock().unwrap().batches = 2_000;
        let watched = Arc::clone(&stats);
        service.registry.watch("users", move || *watched.lock().unwrap()).unwrap();
        rt.sleep(MINUTE + SECOND).await;

        for count in 1..=270 {
            let mut new = BatcherStats::default();
            new.batches = count;
            new.failed = count;
            *stats.lock().unwrap() = new;
            rt.sleep(SECOND).await;
        }
        assert_eq!(service.symptoms(), ["warning has batches that fail for 4 min"]);
    });
}

#[test]
fn an_error_a_minute_on_a_quiet_route_is_not_yet_a_symptom() {
    Sim::run(0, async |rt| {
        let service = Service::new(&rt);
        let labels = ["route", "status"];
        let requests = service.registry.counters("http_server_requests_total", "Requests.", labels);
        let requests = requests.unwrap();
        for _ in 0..6 {
            requests.with(["/", "200"]).add(9);
            requests.with(["/", "500"]).inc();
            rt.sleep(MINUTE).await;
            assert_eq!(service.symptoms(), NOTHING);
        }
    });
}

#[test]
fn failed_jobs_stay_listed_through_long_backoffs() {
    Sim::run(0, async |rt| {
        let service = Service::new(&rt);
        let jobs = Jobs::new(&service);
        rt.sleep(15 * SECOND).await;
        jobs.failed.add(430);
        jobs.delayed.set(430.0);

        rt.sleep(15 * SECOND).await;
        for minutes in 1..40 {
            rt.sleep(MINUTE).await;
            let expected = format!("warning has attempts that fail for {minutes} min");
            assert_eq!(service.symptoms(), [expected]);
        }

        jobs.succeeded.inc();
        rt.sleep(20 * SECOND).await;
        assert_eq!(service.symptoms(), NOTHING);
    });
}

#[test]
fn a_rare_task_is_listed_between_its_failed_runs() {
    Sim::run(0, async |rt| {
        let service = Service::new(&rt);
        let tasks = Arc::new(Supervisor::new(&rt, &CancellationToken::new()));
        let results = [Ok(()), Err("down"), Err("down"), Ok(())];
        let results = Arc::new(Mutex::new(results.into_iter()));
        let run = move || ready(results.lock().unwrap().next().unwrap());
        tasks.try_spawn_every("export", 10 * MINUTE, run).unwrap();
        service.registry.watch("background", move || tasks.stats()).unwrap();

        rt.sleep(5 * MINUTE).await;
        let expected = [
            &[][..],
            &["info has runs that fail for 5 min"],
            &["warning has runs that fail for 15 min"],
        ];
        for symptoms in expected {
            assert_eq!(service.symptoms(), symptoms);
            rt.sleep(10 * MINUTE).await;
        }
        assert_eq!(service.symptoms(), NOTHING);
    });
}

#[test]
fn a_queue_is_stalled_only_while_it_has_items_and_none_is_taken() {
    Sim::run(0, async |rt| {
        let service = Service::new(&rt);
        let queue = Arc::new(Queue::unbounded());
        let watched = Arc::clone(&queue);
        service.registry.watch("mails", move || watched.stats()).unwrap();
        rt.sleep(10 * MINUTE + 5 * SECOND).await;
        assert_eq!(service.symptoms(), NOTHING, "it is idle");

        for _ in 0..3 {
            queue.try_put(()).unwrap();
            queue.try_put(()).unwrap();
            queue.try_get().unwrap();
            rt.sleep(4 * MINUTE).await;
            assert_eq!(service.symptoms(), NOTHING, "it is slow");
        }
        rt.sleep(150 * SECOND).await;
        assert_eq!(service.symptoms(), ["info has items, but none is taken for 6 min"]);

        queue.try_get().unwrap();
        rt.sleep(20 * SECOND).await;
        assert_eq!(service.symptoms(), NOTHING);
    });
}

#[test]
fn tasks_that_run_forever_are_a_symptom_only_if_they_pile_up() {
    Sim::run(0, async |rt| {
        let service = Service::new(&rt);
        let executor = Arc::new(TaskExecutor::new(&rt));
        let watched = Arc::clone(&executor);
        service.registry.watch("requests", move || watched.stats()).unwrap();
        let hang = || executor.spawn(pending::<()>());

        let _loops = [(); 3].map(|()| hang());
        rt.sleep(10 * MINUTE + 30 * SECOND).await;
        assert_eq!(service.symptoms(), NOTHING);

        let _requests = [(); 10].map(|()| hang());
        rt.sleep(10 * SECOND).await;
        assert_eq!(service.symptoms(), ["info gets more and more tasks, but none ends for 10 min"]);
    });
}

#[test]
fn a_hang_is_listed_at_the_first_reading() {
    Sim::run(0, async |rt| {
        let tasks = Arc::new(Supervisor::new(&rt, &CancellationToken::new()));
        tasks.try_spawn_every("export", MINUTE, pending::<anyhow::Result<()>>).unwrap();
        rt.sleep(12 * MINUTE).await;

        let service = Service::new(&rt);
        service.registry.watch("background", move || tasks.stats()).unwrap();
        assert_eq!(service.symptoms(), ["info has a run that hasn't ended for 12 min"]);
    });
}

#[test]
fn an_emitter_whose_stream_is_not_read_is_listed_until_its_reader_resumes() {
    Sim::run(0, async |rt| {
        let service = Service::new(&rt);
        let emitter = EventEmitter::new();
        let mut readings = emitter.named::<u32>("reading").stream(Overflow::Block(2)).unwrap();
        let watched = emitter.clone();
        service.registry.watch("intake", move || watched.stats()).unwrap();
        let producer = emitter.clone();
        let producer = rt.spawn(async move {
            loop {
                producer.emit_named("reading", 0_u32).await;
            }
        });

        // An emit is always waiting for the slow reader, but it isn't the same one.
        for _ in 0..10 {
            rt.sleep(MINUTE).await;
            readings.next().await.unwrap();
        }
        assert_eq!(service.symptoms(), NOTHING);

        rt.sleep(6 * MINUTE + 30 * SECOND).await;
        let symptoms = service.symptoms();
        let text = "has emits that wait for a handler or a full stream";
        assert!(symptoms.len() == 1 && symptoms[0].contains(text), "{symptoms:?}");
        assert!(service.registry.render().contains("mtaio_emitter_in_flight{name=\"intake\"} 1"));

        readings.next().await.unwrap();
        rt.sleep(MINUTE).await;
        assert_eq!(service.symptoms(), NOTHING);

        drop(producer);
        rt.sleep(SECOND).await;
        assert_eq!(emitter.stats().in_flight, 0, "a cancelled emit should not count");
    });
}
