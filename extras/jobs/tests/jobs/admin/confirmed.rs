//! A bulk action changes no more jobs than were counted. PostgreSQL's tests include this file.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use http::Request;
use mtaio_jobs::admin::Admin;
use mtaio_jobs::store::JobStore;
use mtaio_jobs::{GiveUp, Job, JobExt, JobQueue, JobState};
use mtaio_runtime::{DynRuntime, Instant, Runtime, RuntimeExt};
use serde_json::Value;
use tower_service::Service;

const HOUR: Duration = Duration::from_hours(1);

/// How long the operator reads the question before more jobs arrive.
const HESITATION: Duration = Duration::from_millis(100);

pub(super) async fn check(rt: DynRuntime, store: Arc<dyn JobStore>) {
    for action in ["remove", "cancel", "retry"] {
        for has_undo in [false, true] {
            let shop = Shop::open(&rt, &store, format!("{action}-{has_undo}"), has_undo);
            later_deaths_are_spared(&shop, action).await;
        }
    }
    later_pushes_are_spared(&Shop::open(&rt, &store, "pushes".to_owned(), false)).await;
    more_matches_change_nothing(&Shop::open(&rt, &store, "matches".to_owned(), true)).await;
    one_dead_job_is_removed(&Shop::open(&rt, &store, "single".to_owned(), true)).await;
}

async fn later_deaths_are_spared(shop: &Shop, action: &str) {
    shop.push(0..7, Duration::ZERO).await;
    shop.run().await;
    // These are older than the count, and only their death is newer.
    shop.push(7..27, Duration::ZERO).await;
    let count = shop.count("dead").await;
    assert_eq!(count.jobs, 7);
    shop.run().await;

    assert_eq!(shop.insist(action, &count).await["changed"], 7, "{action}");
    assert_eq!(shop.ids(JobState::Dead).await, Vec::from_iter(7..27), "{action}");

    shop.run().await;
    let undone = if shop.has_undo && action == "cancel" { 7 } else { 0 };
    assert_eq!(shop.undone(), Vec::from_iter(0..undone), "{action}");
}

async fn later_pushes_are_spared(shop: &Shop) {
    shop.push(0..34, Duration::ZERO).await;
    let count = shop.count("waiting").await;
    shop.push(34..36, Duration::ZERO).await;

    assert_eq!(shop.insist("cancel", &count).await["changed"], 34);
    assert_eq!(shop.ids(JobState::Waiting).await, [34, 35]);
}

/// Jobs that become due, or have to be undone, are waiting although they are older than the count.
async fn more_matches_change_nothing(shop: &Shop) {
    shop.push(0..1, Duration::ZERO).await;
    shop.run().await;
    shop.push(1..2, HOUR).await;
    shop.push(2..5, Duration::ZERO).await;
    let count = shop.count("waiting").await;
    assert!(shop.queue.cancel("0").await.unwrap() && shop.queue.run_now("1").await.unwrap());

    for action in ["remove", "cancel"] {
        let bulk = shop.confirm(action, &count).await;
        assert_eq!(bulk["state"], "refused", "{bulk}");
        assert_eq!(bulk["error"], "5 jobs match, expected at most the 3 that were counted");
        assert_eq!(shop.ids(JobState::Waiting).await, [0, 1, 2, 3, 4]);
    }

    let count = shop.count("waiting").await;
    assert_eq!(shop.confirm("cancel", &count).await["changed"], 4);
    shop.run().await;
    assert_eq!(shop.undone(), [0]);
}

async fn one_dead_job_is_removed(shop: &Shop) {
    shop.push(0..3, Duration::ZERO).await;
    shop.run().await;
    shop.queue.retry("2").await.unwrap();

    for changed in [true, false] {
        assert_eq!(shop.send("POST", "jobs/0/remove").await["changed"], changed);
    }
    let retried = shop.send("POST", "jobs/2/remove").await;
    assert_eq!(retried["error"], r#"job "2" has the state waiting, expected dead"#);
    assert_eq!(shop.ids(JobState::Dead).await, [1]);

    shop.run().await;
    assert_eq!(shop.undone(), [0; 0]);
}

struct Shop {
    rt: DynRuntime,
    name: String,
    queue: JobQueue<u32>,
    admin: Admin,
    has_undo: bool,
    undone: Arc<Mutex<Vec<u32>>>,
}

struct Count {
    state: &'static str,
    jobs: u64,
    at: Instant,
}

impl Shop {
    fn open(rt: &DynRuntime, store: &Arc<dyn JobStore>, name: String, has_undo: bool) -> Self {
        let undone = Arc::new(Mutex::new(Vec::new()));
        let mut builder = JobQueue::builder(name.clone()).lease(HOUR);
        if has_undo {
            let undone = Arc::clone(&undone);
            builder = builder.on_cancel(move |job: Job<u32>| {
                undone.lock().unwrap().push(*job);
                async { anyhow::Ok(()) }
            });
        }

        let queue = builder.build(rt, Arc::clone(store)).unwrap();
        let admin = Admin::builder().authorize(|_| true).queue(&queue).allow_actions();
        Self { rt: rt.clone(), name, queue, admin: admin.build().unwrap(), has_undo, undone }
    }

    async fn push(&self, orders: std::ops::Range<u32>, delay: Duration) {
        let orders = Vec::from_iter(orders);
        let pushes = orders.iter().map(|order| self.queue.push(order).id(order).delay(delay));
        self.queue.push_all(pushes).await.unwrap();
    }

    /// Undoes the cancelled jobs. The others store a step, and die.
    async fn run(&self) {
        let fulfill = async |job: Job<u32>| -> anyhow::Result<()> {
            job.step("charge", async |_| anyhow::Ok(1)).await?;
            Err(GiveUp::new("out of stock").into())
        };
        self.queue.run(8, fulfill).until_idle().await.into_result().unwrap();
    }

    fn undone(&self) -> Vec<u32> {
        let mut undone = self.undone.lock().unwrap().clone();
        undone.sort_unstable();
        undone
    }

    async fn ids(&self, state: JobState) -> Vec<u32> {
        let jobs = self.queue.list(state).await.unwrap().jobs;
        let mut ids: Vec<u32> = jobs.iter().map(|job| job.id.parse().unwrap()).collect();
        ids.sort_unstable();
        ids
    }

    async fn send(&self, method: &str, path: &str) -> Value {
        let request =
            Request::builder().method(method).uri(format!("/queues/{}/{path}", self.name));
        let request = request.header("content-type", "application/json").body(()).unwrap();
        let Ok(response) = self.admin.clone().call(request).await;
        serde_json::from_str(response.body()).unwrap()
    }

    async fn count(&self, state: &'static str) -> Count {
        let at = self.rt.now();
        let reply = self.send("GET", &format!("count?state={state}")).await;
        self.rt.sleep(HESITATION).await;
        Count { state, jobs: reply["count"].as_u64().unwrap(), at }
    }

    /// Starts an action as the page does, and waits for its end.
    async fn confirm(&self, action: &str, Count { state, jobs, at }: &Count) -> Value {
        let ago = self.rt.now().saturating_duration_since(*at).as_secs_f64();
        let path = format!("bulk/{action}?state={state}&counted={jobs}&counted_ago={ago}");
        let mut reply = self.send("POST", &path).await;
        assert!(reply["error"].is_null(), "{reply}");
        while reply["bulk"]["state"] == "running" {
            self.rt.sleep(Duration::from_millis(10)).await;
            reply = self.send("GET", "bulk").await;
        }
        reply["bulk"].take()
    }

    /// On a busy machine, a request can take longer than the operator hesitates, and be refused.
    async fn insist(&self, action: &str, count: &Count) -> Value {
        for _ in 0..100 {
            let bulk = self.confirm(action, count).await;
            if bulk["state"] != "refused" {
                return bulk;
            }
        }
        panic!("`{action}` is always refused");
    }
}
