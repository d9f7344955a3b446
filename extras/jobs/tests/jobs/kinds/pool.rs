//! How the kinds share the workers.

use std::time::Duration;

use mtaio::CancellationToken;
use mtaio::time::Backoff;
use mtaio_jobs::store::StoreError;
use mtaio_jobs::{Jobs, MemoryStore};
use mtaio_runtime::{Runtime, RuntimeExt};
use mtaio_sim::net::Net;
use mtaio_sim::{Explore, Sim};
use mtaio_test::on_every_real_runtime;

use super::{App, Fault, HIGH, K, LOW, Work, eight_kinds, handle, push, work};
use crate::support::instance::{Instance, Outages};
use crate::support::proxy::Proxy;
use crate::support::simulated::secs;
use crate::support::stores::stores;

const MILLISECOND: Duration = Duration::from_millis(1);

/// A store whose calls take time, so that they overlap with other events.
fn slow_store() -> MemoryStore {
    MemoryStore::with_sync_time(5 * MILLISECOND)
}

fn explore(seeds: u64, scenario: impl AsyncFn(Sim)) {
    Sim::explore(Explore::new().seeds(0..seeds).allow_leaks(), |sim| scenario(sim));
}

async fn all_kinds_run_on_each_store<R: Runtime>(rt: R) {
    for store in stores() {
        let jobs = Jobs::builder(&rt, store).register(handle::<0>).register(handle::<1>);
        let (jobs, app) = (jobs.build().unwrap(), App::new(&rt));
        push(&jobs, 0, work(0), 3).await;
        push(&jobs, 1, work(0), 3).await;
        let summary = jobs.workers(2, app.clone()).until_idle().await.into_result().unwrap();
        assert_eq!(summary.succeeded, 6);
        assert!(app.log().peak <= 2);
    }
}

on_every_real_runtime! { all_kinds_run_on_each_store }

#[test]
fn the_pool_is_never_exceeded_and_no_worker_leaks() {
    explore(mtaio_test::scaled(200), async |sim| {
        let random = |below: u64| sim.entropy() % below;
        let (size, store) = (1 + random(4) as usize, slow_store());
        let start = |instance: &Instance| {
            let jobs = Jobs::builder(instance, Proxy::with_hook(store.clone(), instance.clone()))
                .defaults(|queue| queue.timeout(secs(2)).backoff(Backoff::constant(secs(1))))
                .defaults(|queue| queue.lease(secs(3)))
                .register(handle::<0>)
                .register(handle::<HIGH>)
                .register(handle::<LOW>);
            let app = App::new(instance);
            instance.spawn(jobs.build().unwrap().workers(size, app.clone()).into_future()).detach();
            app
        };
        let client = eight_kinds(&sim, store.clone()).build().unwrap();
        let mut instance = Outages::wrap(&sim, Net::new(&sim).host("worker"));
        let mut apps = vec![start(&instance)];
        let faults = [None, Some(Fault::Fails), Some(Fault::Panics), Some(Fault::Hangs)];
        for _ in 0..8 {
            let work = Work(MILLISECOND * random(300) as u32, faults[random(4) as usize]);
            push(&client, [0, HIGH, LOW][random(3) as usize], work, 1 + random(2) as usize).await;
            sim.sleep(MILLISECOND * random(4).pow(5) as u32).await;
            match random(8) {
                0 => {
                    instance = instance.crash();
                    apps.push(start(&instance));
                }
                1 => instance.hooks.cut_off.set(sim.now() + MILLISECOND * random(4_000) as u32),
                2 => store.crash(),
                _ => {}
            }
        }
        sim.sleep(secs(60)).await;
        let counts = [
            client.queue::<K<0>>().unwrap().counts().await.unwrap(),
            client.queue::<K<HIGH>>().unwrap().counts().await.unwrap(),
            client.queue::<K<LOW>>().unwrap().counts().await.unwrap(),
        ];
        assert!(counts.iter().all(|counts| counts.jobs() + counts.dead == 0), "{counts:?}");

        push(&client, 0, work(1), size + 1).await;
        sim.sleep(500 * MILLISECOND).await;
        assert_eq!(apps.last().unwrap().log().running[0], size, "a worker has leaked");
        assert!(apps.iter().all(|app| app.log().peak <= size));
    });
}

#[test]
fn no_job_times_out_while_it_waits_for_a_worker() {
    explore(2, async |sim| {
        let jobs = eight_kinds(&sim, slow_store()).defaults(|queue| queue.timeout(secs(30)));
        let (jobs, app) = (jobs.build().unwrap(), App::new(&sim));
        for kind in 0..8 {
            push(&jobs, kind, work(10), 50).await;
        }
        let began = sim.now();
        let summary = jobs.workers(16, app.clone()).until_empty().await.into_result().unwrap();
        assert_eq!((summary.succeeded, summary.failed, summary.lost), (400, 0, 0));
        assert_eq!(app.log().peak, 16);
        assert!(sim.now() - began < secs(400 * 10 / 16 + 5), "workers were idle");
    });
}

#[test]
fn a_rare_kind_gets_the_next_free_worker_behind_a_flood() {
    explore(mtaio_test::scaled(200), async |sim| {
        let size = 1 + sim.entropy() as usize % 4;
        let jobs = Jobs::builder(&sim, slow_store()).register(handle::<0>).register(handle::<1>);
        let (jobs, app) = (jobs.build().unwrap(), App::new(&sim));
        push(&jobs, 0, work(1), 3 * size).await;
        let _workers = sim.spawn(jobs.workers(size, app.clone()).into_future());
        sim.sleep(secs(1) + MILLISECOND * (200 + sim.entropy() % 600) as u32).await;
        push(&jobs, 1, work(1), 1).await;
        sim.sleep(secs(1)).await;
        // Workers that become free together start their jobs in any order.
        assert!(app.started_kinds()[2 * size..].contains(&1), "{:?}", app.started_kinds());
    });
}

#[test]
fn the_next_job_of_a_key_keeps_its_worker_during_a_flood() {
    explore(10, async |sim| {
        let (jobs, app) = (eight_kinds(&sim, slow_store()).build().unwrap(), App::new(&sim));
        for _ in 0..10 {
            jobs.push(&K::<1>(work(1))).key("ada").await.unwrap();
        }
        push(&jobs, 0, work(60), 10).await;
        let _workers = sim.spawn(jobs.workers(4, app.clone()).into_future());
        sim.sleep(secs(12)).await;
        assert_eq!(jobs.queue::<K<1>>().unwrap().stats().succeeded, 10);
    });
}

#[test]
fn priorities_weight_the_shares_and_starve_no_kind() {
    explore(2, async |sim| {
        for size in [21, 1] {
            let (jobs, app) = (eight_kinds(&sim, slow_store()).build().unwrap(), App::new(&sim));
            for kind in [LOW, 0, HIGH] {
                push(&jobs, kind, work(10), 80).await;
            }
            let _workers = sim.spawn(jobs.workers(size, app.clone()).into_future());
            if size == 1 {
                sim.sleep(secs(105)).await;
                let started = app.started_kinds();
                let count = |kind| started.iter().filter(|started| **started == kind).count();
                assert!(count(HIGH) > count(0) && count(0) > 0 && count(LOW) > 0, "{started:?}");
            } else {
                // The first jobs, and those that follow them.
                for wait in [5, 20] {
                    sim.sleep(secs(wait)).await;
                    assert_eq!([HIGH, 0, LOW].map(|kind| app.log().running[kind]), [16, 4, 1]);
                }
            }
        }
    });
}

#[test]
fn a_low_kind_needs_a_worker_for_each_busy_kind_to_get_its_share() {
    explore(2, async |sim| {
        // In 100 s, it starts a job about every 30 s, or keeps one worker busy.
        for (size, expected) in [(4, 2..=4), (5, 48..=50)] {
            let (jobs, app) = (eight_kinds(&sim, slow_store()).build().unwrap(), App::new(&sim));
            for kind in [0, 1, 2, 3, LOW] {
                push(&jobs, kind, work(2), 60).await;
            }
            let _workers = sim.spawn(jobs.workers(size, app.clone()).into_future());
            sim.sleep(secs(100)).await;
            let started = app.started_kinds().iter().filter(|kind| **kind == LOW).count();
            assert!(expected.contains(&started), "{started} jobs with {size} workers");
        }
    });
}

#[test]
fn an_old_release_leaves_a_new_kind_alone() {
    explore(mtaio_test::scaled(200), async |sim| {
        let (store, app) = (slow_store(), App::new(&sim));
        let old = Jobs::builder(&sim, store.clone()).register(handle::<0>).build().unwrap();
        let new = Jobs::builder(&sim, store).register(handle::<0>).register(handle::<1>);
        let new = new.build().unwrap();
        let _old_workers = sim.spawn(old.workers(2, app.clone()).into_future());
        let id = new.push(&K::<1>(work(0))).await.unwrap().id;
        push(&new, 0, work(0), 1).await;
        sim.sleep(secs(30)).await;
        assert_eq!(app.started_kinds(), [0]);
        assert_eq!(new.queue::<K<1>>().unwrap().status(&id).await.unwrap().attempts, 0);
        assert_eq!(new.workers(2, app).until_idle().await.succeeded, 1);
    });
}

#[test]
fn a_shutdown_drains_all_kinds() {
    explore(mtaio_test::scaled(200), async |sim| {
        let jobs = Jobs::builder(&sim, slow_store());
        let jobs = jobs.register(handle::<0>).register(handle::<1>).register(handle::<2>);
        let (jobs, app, stop) = (jobs.build().unwrap(), App::new(&sim), CancellationToken::new());
        for (kind, seconds) in [1, 2, 600].into_iter().enumerate() {
            push(&jobs, kind, work(seconds), 2).await;
        }
        let workers = jobs.workers(3, app.clone()).until(&stop).drain_within(secs(3));
        let workers = sim.spawn(workers.into_future());
        sim.sleep(MILLISECOND * (sim.entropy() % 30) as u32).await;
        stop.cancel();
        let stopped_at = sim.now();
        let summary = workers.await.unwrap().into_result().unwrap();

        assert!(sim.now() - stopped_at < secs(4));
        let short = app.started_kinds().iter().filter(|kind| **kind < 2).count() as u64;
        assert_eq!((summary.succeeded, summary.failed, summary.unconfirmed), (short, 0, 0));
        assert_eq!(app.log().running, [0; 8]);
        let counts = [
            jobs.queue::<K<0>>().unwrap().counts().await.unwrap(),
            jobs.queue::<K<1>>().unwrap().counts().await.unwrap(),
            jobs.queue::<K<2>>().unwrap().counts().await.unwrap(),
        ];
        assert_eq!(counts.iter().map(|counts| counts.waiting).sum::<u64>(), 6 - short);
    });
}

#[test]
fn only_and_except_split_the_kinds_between_pools() {
    explore(1, async |sim| {
        let jobs = eight_kinds(&sim, slow_store()).build().unwrap();
        for kind in 0..3 {
            push(&jobs, kind, work(0), 1).await;
        }
        let (first, second) = (App::new(&sim), App::new(&sim));
        let workers = jobs.workers(1, first.clone()).except::<K<0>>().except::<K<2>>();
        workers.until_idle().await.into_result().unwrap();
        jobs.workers(1, second.clone()).only::<K<2>>().until_empty().await.into_result().unwrap();
        assert_eq!((first.started_kinds(), second.started_kinds()), (vec![1], vec![2]));
    });
}

#[test]
fn a_job_that_crashes_its_process_kills_no_job_of_another_kind() {
    explore(20, async |sim| {
        let (store, mut host) = (MemoryStore::new(), Net::new(&sim).host("worker"));
        let client = eight_kinds(&sim, store.clone()).build().unwrap();
        push(&client, 0, Work(secs(5), Some(Fault::Crashes)), 1).await;
        push(&client, 1, work(20), 1).await;
        loop {
            let jobs = Jobs::builder(&host, store.clone()).defaults(|queue| queue.max_attempts(2));
            let jobs = jobs.register(handle::<0>).register(handle::<1>).build().unwrap();
            let app = App::new(&host);
            let mut workers = host.spawn(jobs.workers(2, app.clone()).until_empty().into_future());
            if app.crashed.run_until_cancelled(&mut workers).await.is_some() {
                break;
            }
            host = host.restart();
        }
        assert_eq!(client.queue::<K<0>>().unwrap().counts().await.unwrap().dead, 1);
        assert_eq!(client.queue::<K<1>>().unwrap().counts().await.unwrap().dead, 0);
    });
}

#[test]
fn a_permanent_error_stops_all_kinds() {
    explore(3, async |sim| {
        let store = Proxy::new(MemoryStore::new());
        let (jobs, app) = (eight_kinds(&sim, store.clone()).build().unwrap(), App::new(&sim));
        let workers = sim.spawn(jobs.workers(4, app).into_future());
        push(&jobs, 0, work(5), 1).await;
        push(&jobs, 1, work(0), 1).await;
        sim.sleep(secs(1)).await;
        store.state().error = Some(|| StoreError::damaged("planted"));
        push(&jobs, 2, work(0), 1).await;
        sim.sleep(secs(1)).await;
        store.state().error = None;
        let report = workers.await.unwrap();
        assert_eq!(report.succeeded, 2);
        assert!(report.error.unwrap().to_string().contains("planted"));
    });
}
