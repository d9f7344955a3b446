//! Metrics, warnings, the admin service, and what they cost.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use http::Request;
use mtaio::monitor::{Page, Registry};
use mtaio_jobs::admin::Admin;
use mtaio_jobs::store::{QueueInfo, StoreError, StoreFuture};
use mtaio_jobs::{Job, Jobs, MemoryStore, Overlap};
use mtaio_runtime::RuntimeExt;
use mtaio_sim::Sim;
use mtaio_test::log::set_subscriber;
use tower_service::Service;

use super::{App, Fault, HIGH, K, Work, eight_kinds, handle, push, work};
use crate::running::spans::spans_to;
use crate::support::proxy::{Call, Hook, Proxy};
use crate::support::simulated::secs;
use crate::support::stores::{Notes, stores};

async fn send(admin: &Admin, request: http::request::Builder) -> String {
    let request = request.header("content-type", "application/json").body(()).unwrap();
    let Ok(response) = admin.clone().call(request).await;
    assert_eq!(response.status(), 200, "{}", response.body());
    response.into_body()
}

#[test]
fn histograms_show_how_long_each_kind_waited_and_ran() {
    Sim::run(0, async |sim| {
        let jobs = eight_kinds(&sim, MemoryStore::new()).defaults(|queue| queue.timeout(secs(20)));
        let (jobs, registry) = (jobs.build().unwrap(), Registry::new());
        jobs.watch(&registry).unwrap();
        assert!(jobs.watch(&registry).is_err());
        push(&jobs, 0, work(2), 2).await;
        jobs.push(&K::<1>(Work(secs(0), Some(Fault::Hangs)))).delay(secs(600)).await.unwrap();
        jobs.workers(1, App::new(&sim)).until_empty().await.into_result().unwrap();

        let text = registry.render();
        for line in [
            r#"mtaio_jobs_succeeded_total{name="k0"} 2"#,
            r#"mtaio_jobs_wait_seconds_sum{name="k0"} 2"#,
            r#"mtaio_jobs_run_seconds_sum{name="k0"} 4"#,
            // Neither the delay nor the backoff is a wait, and the attempt that timed out has run.
            r#"mtaio_jobs_wait_seconds_bucket{name="k1",le="0.005"} 2"#,
            r#"mtaio_jobs_run_seconds_sum{name="k1"} 20"#,
            r#"mtaio_jobs_run_seconds_count{name="k1"} 2"#,
        ] {
            assert!(text.lines().any(|found| found == line), "expected {line} in {text}");
        }
    });
}

#[test]
fn the_live_page_names_the_kind_that_fills_the_pool() {
    Sim::run(0, async |sim| {
        let jobs = eight_kinds(&sim, MemoryStore::new()).build().unwrap();
        let registry = Registry::new();
        jobs.watch(&registry).unwrap();
        let page = Page::new(&sim, "app", &registry);
        let problems = || page.problems().iter().map(ToString::to_string).collect::<Vec<_>>();
        push(&jobs, 1, work(600), 4).await;
        let _workers = sim.spawn(jobs.workers(4, App::new(&sim)).into_future());
        sim.sleep(secs(60)).await;
        assert_eq!(problems(), [""; 0]);

        push(&jobs, HIGH, work(0), 1).await;
        sim.sleep(secs(50)).await;
        let problems = problems();
        let expected = "k1 holds the workers: 4 of 4, while k6 has waited for 4";
        assert!(problems.len() == 1 && problems[0].starts_with(expected), "{problems:?}");
    });
}

#[test]
fn an_outage_is_logged_once_per_pool() {
    let notes = Notes::default();
    let _guard = set_subscriber(spans_to(&notes));
    Sim::run(0, async |sim| {
        let store = Proxy::new(MemoryStore::new());
        let (jobs, app) = (eight_kinds(&sim, store.clone()).build().unwrap(), App::new(&sim));
        push(&jobs, 3, work(0), 1).await;
        store.state().error = Some(|| StoreError::unavailable("down"));
        let workers = sim.spawn(jobs.workers(4, app).until_idle().into_future());
        sim.sleep(secs(9)).await;
        assert_eq!(notes.all(), ["WARN a call to the job store failed and will be retried"]);
        store.state().error = None;
        assert_eq!(workers.await.unwrap().succeeded, 1);
    });
}

const OUTAGE: [&str; 2] =
    ["WARN a call to the job store failed and will be retried", "INFO the job store has recovered"];

/// Returns the lines about outages, after the store has been down and then up for these times.
fn log_of_outages(is_pool: bool, outages: &[(Duration, Duration)]) -> Vec<String> {
    let notes = Notes::default();
    let _guard = set_subscriber(spans_to(&notes));
    Sim::run(0, async |sim| {
        let store = Proxy::new(MemoryStore::new());
        let (jobs, app) = (eight_kinds(&sim, store.clone()).build().unwrap(), App::new(&sim));
        let queue = jobs.queue::<K<3>>().unwrap().clone();
        let _workers = if is_pool {
            sim.spawn(jobs.workers(4, app).into_future())
        } else {
            sim.spawn(async move { queue.run(4, async |_: Job<K<3>>| anyhow::Ok(())).await })
        };

        for &(down, up) in outages {
            // The workers call the store for this job, but only once it is down.
            let push = jobs.push(&K::<3>(work(0))).delay(down / 2).await;
            push.unwrap();
            store.state().error = Some(|| StoreError::unavailable("down"));
            sim.sleep(down).await;
            store.state().error = None;
            sim.sleep(up).await;
        }
        sim.sleep(secs(30)).await;
    });
    notes.all().into_iter().filter(|note| note.contains("the job store")).collect()
}

#[test]
fn a_recovery_is_logged_once_and_the_next_outage_is_logged_again() {
    let outages = [(secs(1), secs(4)); 2];
    assert_eq!(log_of_outages(true, &outages), OUTAGE.repeat(2));

    // A run that has no pool logs each of its failed calls.
    let mut lines = log_of_outages(false, &outages);
    lines.dedup();
    assert_eq!(lines, OUTAGE.repeat(2));
    assert_eq!(log_of_outages(false, &[]), [""; 0]);
}

#[test]
fn a_flapping_store_does_not_flood_the_log_of_a_pool() {
    let lines = log_of_outages(true, &[(secs(1) / 10, secs(1) / 5); 100]);
    assert!(lines.len() <= 16, "expected up to four lines in 10 s: {lines:?}");
    assert_eq!(lines.last().unwrap(), OUTAGE[1]);
}

#[test]
fn the_jobs_of_a_renamed_kind_are_reported() {
    let notes = Notes::default();
    let _guard = set_subscriber(spans_to(&notes));
    let warnings = || notes.all().iter().filter(|note| note.contains("nothing runs")).count();
    Sim::run(0, async |sim| {
        for store in stores() {
            let before = eight_kinds(&sim, store.clone()).build().unwrap();
            let _schedule = before
                .schedule("@yearly", |_| K::<3>(work(0)))
                .unwrap()
                .overlap(Overlap::Skip)
                .start();
            push(&before, 1, work(0), 1).await;
            push(&before, 2, work(0), 1).await;
            let after = Jobs::builder(&sim, store).register(handle::<0>).declare::<K<2>>();
            let (after, earlier) = (after.build().unwrap(), warnings());
            let _workers = sim.spawn(after.workers(1, App::new(&sim)).into_future());
            sim.sleep(secs(130)).await;
            assert_eq!(warnings() - earlier, 1);
        }
    });
}

#[test]
fn the_admin_service_lists_all_kinds_and_shows_an_action_immediately() {
    Sim::run(0, async |sim| {
        let store = MemoryStore::new();
        push(&eight_kinds(&sim, store.clone()).build().unwrap(), 1, work(0), 3).await;
        let jobs = eight_kinds(&sim, store).build().unwrap();
        let admin = jobs.admin().authorize(|_| true).allow_actions().build().unwrap();
        let before = send(&admin, Request::get("/queues")).await;
        assert!(before.contains("\"k7\"") && before.contains("\"waiting\":3"), "{before}");
        assert!(!before.contains("paused\":true"), "{before}");
        send(&admin, Request::post("/queues/k1/pause")).await;
        assert!(send(&admin, Request::get("/queues")).await.contains("paused\":true"));
    });
}

/// Counts all calls but pushes.
#[derive(Clone, Default)]
struct Calls(Arc<AtomicU64>);

impl Hook for Calls {
    fn around<'a, T: Send + 'a>(
        &'a self,
        call: Call,
        _: &'a QueueInfo,
        next: StoreFuture<'a, T>,
    ) -> StoreFuture<'a, T> {
        self.0
            .fetch_add((!matches!(call, Call::Push | Call::PushAll(_))).into(), Ordering::Relaxed);
        next
    }
}

#[test]
fn thirty_three_kinds_with_metrics_and_an_open_admin_page_make_few_calls() {
    macro_rules! register {
        ($builder:expr; $($kind:literal)*) => { $builder$(.register(handle::<$kind>))* };
    }
    Sim::run(0, async |sim| {
        let calls = Calls::default();
        let jobs = eight_kinds(&sim, Proxy::with_hook(MemoryStore::new(), calls.clone()));
        let jobs = register!(jobs; 8 9 10 11 12 13 14 15 16 17 18 19 20 21 22 23 24 25 26 27 28 29 30 31 32);
        let (jobs, registry) = (jobs.build().unwrap(), Registry::new());
        jobs.watch(&registry).unwrap();
        let (admin, rt) = (jobs.admin().authorize(|_| true).build().unwrap(), sim.clone());
        let _workers = sim.spawn(jobs.workers(16, App::new(&sim)).into_future());
        let _page = sim.spawn(async move {
            loop {
                send(&admin, Request::get("/queues")).await;
                rt.sleep(secs(2)).await;
            }
        });
        sim.sleep(secs(5)).await;

        calls.0.store(0, Ordering::Relaxed);
        sim.sleep(secs(30)).await;
        let idle = calls.0.swap(0, Ordering::Relaxed);
        for job in 0..300 {
            push(&jobs, job % 8, Work(Duration::from_millis(20), None), 1).await;
            sim.sleep(Duration::from_millis(100)).await;
        }
        let busy = calls.0.load(Ordering::Relaxed);
        println!("{idle} calls in 30 idle seconds, {busy} for 300 jobs");
        assert!(idle <= 4 * 30 && busy <= 750);
    });
}
