//! What open pages cost the store.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use futures_util::future::{join, join_all};
use mtaio::time::timeout;
use mtaio_jobs::admin::Admin;
use mtaio_jobs::store::{QueueInfo, StoreFuture};
use mtaio_jobs::{Job, JobQueue, MemoryStore};
use mtaio_runtime::RuntimeExt;
use mtaio_sim::Sim;

use super::application::{self, Kind, Providers, Work};
use super::{HOUR, admin_of, each, get, give_up_on_all, post};
use crate::support::proxy::{Call, Hook, Proxy};

const LATENCY: Duration = Duration::from_millis(4);

/// Counts the calls, and delays their replies so that requests overlap.
#[derive(Clone, Default)]
struct Calls(Arc<AtomicU64>);

impl Calls {
    fn store(&self) -> Proxy<Self> {
        Proxy::with_hook(MemoryStore::new(), self.clone())
    }

    fn take(&self) -> u64 {
        self.0.swap(0, Ordering::Relaxed)
    }
}

impl Hook for Calls {
    fn around<'a, T: Send + 'a>(
        &'a self,
        _: Call,
        queue: &'a QueueInfo,
        next: StoreFuture<'a, T>,
    ) -> StoreFuture<'a, T> {
        self.0.fetch_add(1, Ordering::Relaxed);
        Box::pin(async move {
            let reply = next.await;
            queue.rt().sleep(LATENCY).await;
            reply
        })
    }
}

/// Counts only the calls that list jobs.
#[derive(Clone, Default)]
struct Listings(Arc<AtomicU64>);

impl Hook for Listings {
    fn around<'a, T: Send + 'a>(
        &'a self,
        call: Call,
        _: &'a QueueInfo,
        next: StoreFuture<'a, T>,
    ) -> StoreFuture<'a, T> {
        self.0.fetch_add(matches!(call, Call::List).into(), Ordering::Relaxed);
        next
    }
}

/// Makes the requests of some open pages for a minute, two of them at a time.
async fn watch(sim: &Sim, admin: &Admin, pages: u64) {
    join_all((0..pages).map(async |page| {
        sim.sleep(Duration::from_millis(400 * (page / 2))).await;
        for _ in 0..30 {
            join(get(admin, "/overview"), sim.sleep(Duration::from_secs(2))).await;
        }
    }))
    .await;
}

#[test]
fn ten_open_pages_add_little_to_an_application_in_an_outage() {
    Sim::run(0, async |sim| {
        let calls = Calls::default();
        let app = application::build(&sim, calls.store());
        application::have_bugs(&app).await;
        application::have_an_outage(&app).await;
        let _workers = sim.spawn(app.workers(8, Providers::Down).into_future());
        let calls_with = async |pages| {
            let traffic = async {
                for _ in 0..600 {
                    let push = async { app.push(&Kind::<0>(Work::Succeed)).await.unwrap() };
                    join(push, sim.sleep(Duration::from_millis(100))).await;
                }
            };
            calls.take();
            join(traffic, watch(&sim, &app.admin().authorize(|_| true).build().unwrap(), pages))
                .await;
            calls.take()
        };
        let [none, one, ten] = [calls_with(0).await, calls_with(1).await, calls_with(10).await];
        println!("calls per minute: {none} without a page, {one} with one, {ten} with ten");
        assert!(one.max(ten) < none + none / 8);
    });
}

#[test]
fn the_running_jobs_of_a_healthy_queue_are_read_once_a_minute() {
    // With short jobs, the queue is idle between them.
    for seconds in [5, 10] {
        Sim::run(0, async |sim| {
            let listings = Listings::default();
            let store = Proxy::with_hook(MemoryStore::new(), listings.clone());
            let mails = JobQueue::<String>::builder("mails").build(&sim, store).unwrap();
            let clock = sim.clone();
            let send = move |_: Job<String>| {
                let clock = clock.clone();
                async move {
                    clock.sleep(Duration::from_secs(seconds)).await;
                    anyhow::Ok(())
                }
            };
            let traffic = async {
                for _ in 0..30 {
                    mails.push(&String::new()).await.unwrap();
                    let run = async { mails.run(1, send.clone()).until_idle().await };
                    join(run, sim.sleep(Duration::from_secs(10))).await.0.into_result().unwrap();
                }
            };
            let admin = admin_of(&mails).build().unwrap();
            let pages = async {
                for _ in 0..5 {
                    watch(&sim, &admin, 2).await;
                }
            };

            join(traffic, pages).await;
            let listings = listings.0.load(Ordering::Relaxed);
            assert!((4..=5).contains(&listings), "{listings} listings in five minutes");
        });
    }
}

#[test]
fn long_lists_are_read_in_part_and_less_often() {
    Sim::run(0, async |sim| {
        let calls = Calls::default();
        let mut admin = Admin::builder().authorize(|_| true);
        for name in ["a", "b", "c", "d"] {
            let queue = JobQueue::<u32>::builder(name).build(&sim, calls.store()).unwrap();
            queue.push_all((0..6_000).map(|_| queue.push(&0).delay(HOUR))).await.unwrap();
            admin = admin.queue(&queue);
        }
        let admin = admin.build().unwrap();
        let overview = get(&admin, "/overview").await;
        assert_eq!(overview["queues"][3]["delay_reasons"]["scheduled"], 5_000);
        assert_eq!(overview["queues"][3]["scan"]["truncated"], true);

        calls.take();
        watch(&sim, &admin, 2).await;
        // The pages share 30 rounds of counts, and one call for 1,000 jobs per second.
        let calls = calls.take();
        assert!(calls <= 30 * 4 + 60, "{calls} calls");
    });
}

#[test]
fn a_request_that_is_dropped_or_overtaken_leaves_no_stale_errors() {
    for millis in 0..12 {
        Sim::run(millis, async |sim| {
            let delay = Duration::from_millis(millis);
            let mails = JobQueue::builder("mails").build(&sim, Calls::default().store()).unwrap();
            for error in ["a", "b"] {
                mails.push(&error.to_owned()).await.unwrap();
            }
            give_up_on_all(&mails).await;

            let admin = admin_of(&mails).build().unwrap();
            let _ = timeout(&sim, delay, get(&admin, "/overview")).await;
            sim.sleep(Duration::from_secs(10)).await;
            assert_eq!(each(&get(&admin, "/overview").await["errors"], "pattern"), ["a", "b"]);

            let admin = admin_of(&mails).allow_actions().build().unwrap();
            let read = async {
                sim.sleep(delay).await;
                get(&admin, "/overview").await
            };
            join(read, post(&admin, "/queues/mails/bulk/repair?error_pattern=a")).await;
            assert_eq!(each(&get(&admin, "/overview").await["errors"], "pattern"), ["b"]);
        });
    }
}
