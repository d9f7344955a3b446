//! Scenarios that every store passes in the simulator. The tests of `mtaio-redis` run them, too.

use std::future::pending;
use std::pin::pin;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures_util::future::{Either, join, join_all, select};
use mtaio::CancellationToken;
use mtaio::pipeline::{Batch, Outcome, Parallel, Source, pipeline};
use mtaio_jobs::store::StoreError;
use mtaio_jobs::{GiveUp, Job, JobQueue, JobState};
use mtaio_runtime::{Runtime, RuntimeExt};
use mtaio_sim::Sim;
use mtaio_sim::net::Net;

use crate::support::proxy::Proxy;

/// Defines a test for each scenario. `$open` creates a store from a `&Sim`.
macro_rules! run_scenarios {
    ($open:expr) => {
        $crate::support::scenarios::run_scenarios! { $open;
            only_the_job_that_crashes_its_process_dies
            jobs_with_the_same_due_time_run_in_push_order
            a_new_job_does_not_overtake_a_backlog_of_due_jobs
            gauges_follow_the_store_on_an_instance_that_only_pushes
            gauges_follow_the_store_while_all_workers_are_busy
            a_removed_job_frees_its_key_when_it_ends
            an_older_attempt_does_not_free_the_key_of_a_removed_job
            a_push_reports_the_state_of_the_job_that_holds_the_id
            workers_and_pipelines_outlast_rejected_calls
            slow_renewals_do_not_hold_up_takes
            a_pipeline_takes_as_many_jobs_as_it_has_room_for
            a_slow_first_stage_leaves_jobs_to_others
        }
    };
    ($open:expr; $($scenario:ident)+) => {$(
        #[test]
        fn $scenario() {
            mtaio_sim::Sim::run(0, |sim| async move {
                let store = $crate::support::proxy::Proxy::new($open(&sim));
                $crate::support::scenarios::$scenario(&sim, store).await;
            });
        }
    )+};
}
pub(crate) use run_scenarios;

const SECOND: Duration = Duration::from_secs(1);
const MILLISECOND: Duration = Duration::from_millis(1);

fn queue(sim: &Sim, store: &Proxy) -> JobQueue<u32> {
    JobQueue::builder("jobs").build(sim, store.clone()).unwrap()
}

async fn push_all(queue: &JobQueue<u32>, values: std::ops::Range<u32>) {
    join_all(values.map(|value| async move { queue.push(&value).await.unwrap() })).await;
}

/// Runs `count` jobs with one worker, and returns their values in order.
async fn run_in_order(queue: &JobQueue<u32>, count: usize) -> Vec<u32> {
    let (stop, values) = (CancellationToken::new(), Mutex::new(Vec::new()));
    let run = queue.run(1, async |job: Job<u32>| {
        let mut values = values.lock().unwrap();
        values.push(*job);
        if values.len() == count {
            stop.cancel();
        }
        Ok::<(), String>(())
    });
    run.until(&stop).await.into_result().unwrap();
    values.into_inner().unwrap()
}

/// Runs `test` while workers run, and stops them afterwards.
async fn beside<F: IntoFuture>(
    workers: impl FnOnce(&CancellationToken) -> F,
    test: impl Future<Output = ()>,
) -> F::Output {
    let stop = CancellationToken::new();
    let test = async {
        test.await;
        stop.cancel();
    };
    join(workers(&stop).into_future(), test).await.0
}

async fn hang(_: Job<u32>) -> Result<(), String> {
    pending().await
}

/// Job 0 crashes its process after 50 ms, and the others take a second. Returns the values of the dead jobs.
pub(crate) async fn crash_loop(
    sim: &Sim,
    store: &Proxy,
    jobs: u32,
    max_attempts: u32,
    lease: Duration,
) -> Vec<u32> {
    let (observer, mut host) = (queue(sim, store), Net::new(sim).host("worker"));
    push_all(&observer, 0..jobs).await;
    loop {
        let builder = JobQueue::builder("jobs").max_attempts(max_attempts).lease(lease);
        let queue = builder.build(&host, store.clone()).unwrap();
        let (crash, rt) = (CancellationToken::new(), host.clone());
        let crashed = crash.clone();
        let work = async move |job: Job<u32>| {
            if *job == 0 {
                rt.sleep(50 * MILLISECOND).await;
                crash.cancel();
            }
            rt.sleep(SECOND).await;
            Ok::<(), String>(())
        };
        host.spawn(async move { queue.run(20, work).await }).detach();
        let drained = async {
            while observer.counts().await.unwrap().jobs() > 0 {
                sim.sleep(lease).await;
            }
        };
        let ended =
            matches!(select(pin!(drained), pin!(crashed.cancelled())).await, Either::Left(_));
        host = host.restart();
        if ended {
            let dead = observer.dead(0, 100).await.unwrap();
            return dead.iter().map(|job| observer.decode(job).unwrap()).collect();
        }
    }
}

pub(crate) async fn only_the_job_that_crashes_its_process_dies(sim: &Sim, store: Proxy) {
    assert_eq!(crash_loop(sim, &store, 4, 4, SECOND).await, [0]);
}

/// The jobs become due while pushes are still in progress.
pub(crate) async fn jobs_with_the_same_due_time_run_in_push_order(sim: &Sim, store: Proxy) {
    store.state().push_jitter = 10 * MILLISECOND;
    let (queue, time) = (queue(sim, &store), sim.wall_clock() + Duration::from_micros(600_500));
    for value in 0..150 {
        queue.push(&value).key("same").at(time).await.unwrap();
    }
    assert!(sim.wall_clock() > time);
    assert_eq!(run_in_order(&queue, 150).await, Vec::from_iter(0..150));
}

pub(crate) async fn a_new_job_does_not_overtake_a_backlog_of_due_jobs(sim: &Sim, store: Proxy) {
    let queue = queue(sim, &store);
    for value in 0..300 {
        let key = if value == 299 { "same" } else { "other" };
        queue.push(&value).id(value).key(key).delay(SECOND).await.unwrap();
    }
    queue.push(&1_000).delay(3_600 * SECOND).await.unwrap();
    sim.sleep(2 * SECOND).await;
    let counts = queue.counts().await.unwrap();
    assert_eq!((counts.waiting, counts.delayed), (300, 1));
    assert_eq!(queue.push(&300).key("same").await.unwrap().state, JobState::Waiting);
    assert!(queue.remove("298").await.unwrap());
    let counts = queue.counts().await.unwrap();
    assert_eq!((counts.waiting, counts.delayed), (300, 1));
    let mut order = run_in_order(&queue, 300).await;
    order.retain(|value| *value >= 299);
    assert_eq!(order, [299, 300]);
    let counts = queue.counts().await.unwrap();
    assert_eq!((counts.waiting, counts.delayed), (0, 1));
}

pub(crate) async fn gauges_follow_the_store_on_an_instance_that_only_pushes(
    sim: &Sim,
    store: Proxy,
) {
    let (pusher, worker) = (queue(sim, &store), queue(sim, &store));
    // As `Registry::watch` does.
    pusher.stats();
    push_all(&pusher, 0..1).await;
    sim.sleep(60 * SECOND).await;
    assert_eq!(pusher.stats().delay.as_secs_f64().round(), 60.0);
    run_in_order(&worker, 1).await;
    sim.sleep(60 * SECOND).await;
    let stats = pusher.stats();
    assert_eq!((stats.counts.waiting, stats.delay), (0, Duration::ZERO));
}

pub(crate) async fn gauges_follow_the_store_while_all_workers_are_busy(sim: &Sim, store: Proxy) {
    let (pusher, worker) = (queue(sim, &store), queue(sim, &store));
    worker.stats();
    push_all(&pusher, 0..1).await;
    let test = async {
        sim.sleep(SECOND).await;
        push_all(&pusher, 0..100).await;
        sim.sleep(10 * SECOND).await;
        let stats = worker.stats();
        assert_eq!((stats.counts.waiting, stats.delay.as_secs_f64().round()), (100, 10.0));
    };
    let _report = beside(|stop| worker.run(1, hang).until(stop).drain_within(SECOND), test).await;
}

/// Job 0 ends by itself, and job 1 is dropped.
pub(crate) async fn a_removed_job_frees_its_key_when_it_ends(sim: &Sim, store: Proxy) {
    let queue = JobQueue::builder("jobs").lease(60 * SECOND).build(sim, store).unwrap();
    for value in 0..3_u32 {
        queue.push(&value).id(value).key("same").await.unwrap();
    }
    let started = Mutex::new(Vec::new());
    let work = async |job: Job<u32>| {
        started.lock().unwrap().push(*job);
        sim.sleep(if *job == 1 { 3_600 * SECOND } else { 2 * SECOND }).await;
        Ok::<(), String>(())
    };
    let test = async {
        sim.sleep(SECOND).await;
        assert!(queue.remove("0").await.unwrap());
        sim.sleep(SECOND / 2).await;
        assert_eq!(*started.lock().unwrap(), [0], "the key should be held while the job runs");
        sim.sleep(SECOND).await;
        assert_eq!(*started.lock().unwrap(), [0, 1]);
        assert!(queue.remove("1").await.unwrap());
        sim.sleep(11 * SECOND).await;
        assert_eq!(*started.lock().unwrap(), [0, 1, 2]);
    };
    let _report = beside(|stop| queue.run(2, &work).until(stop), test).await;
}

pub(crate) async fn an_older_attempt_does_not_free_the_key_of_a_removed_job(
    sim: &Sim,
    store: Proxy,
) {
    let stalled = Proxy::new(store.clone());
    stalled.state().renewal_delay = 60 * SECOND;
    let stalled = JobQueue::<u32>::builder("jobs").lease(SECOND).build(sim, stalled).unwrap();
    let queue = queue(sim, &store);
    queue.push(&0).id(0).await.unwrap();
    let (_, older) = stalled.take().await.unwrap().unwrap();
    let (_, newer) = queue.take().await.unwrap().unwrap();
    assert!(queue.remove("0").await.unwrap());
    stalled.settle(&older, &Outcome::Finish).await.unwrap();
    assert_eq!(queue.counts().await.unwrap().running, 1);
    queue.settle(&newer, &Outcome::GiveBack).await.unwrap();
    assert_eq!(queue.counts().await.unwrap().jobs(), 0);
}

pub(crate) async fn a_push_reports_the_state_of_the_job_that_holds_the_id(sim: &Sim, store: Proxy) {
    let queue = queue(sim, &store);
    let push =
        async || queue.push(&0).id("a").delay(SECOND).await.map(|r| (r.is_new, r.state)).unwrap();
    assert_eq!(push().await, (true, JobState::Delayed));
    assert_eq!(push().await, (false, JobState::Delayed));
    sim.sleep(2 * SECOND).await;
    assert_eq!(push().await, (false, JobState::Waiting));
    let stop = CancellationToken::new();
    let run = queue.run(1, async |_| {
        stop.cancel();
        Err::<(), _>(GiveUp::new(format!("{:?}", push().await)))
    });
    assert_eq!(run.until(&stop).await.given_up, 1);
    assert_eq!(queue.dead(0, 1).await.unwrap()[0].error, "(false, Running)");
    assert_eq!(push().await, (false, JobState::Dead));
    assert!(queue.retry("a").await.unwrap());
    run_in_order(&queue, 1).await;
    let (is_new, state) = push().await;
    assert!(!is_new && matches!(state, JobState::Succeeded | JobState::Ended), "{state:?}");
}

pub(crate) async fn workers_and_pipelines_outlast_rejected_calls(sim: &Sim, store: Proxy) {
    let queue = queue(sim, &store);
    let outage = async || {
        store.state().error = Some(|| StoreError::refused("WRONGPASS"));
        push_all(&queue, 0..3).await;
        sim.sleep(SECOND).await;
        store.state().error = None;
        sim.sleep(2 * SECOND).await;
    };
    let work = async |_: Job<u32>| Ok::<(), String>(());
    let report = beside(|stop| queue.run(2, work).until(stop), outage()).await;
    assert_eq!(report.into_result().unwrap().succeeded, 3);
    let stages = pipeline::<String>().then(work).build().unwrap();
    let report = beside(|stop| stages.serve(sim, &queue).until(stop), outage()).await;
    assert_eq!(report.into_result().unwrap().finished, 3);
    assert!(
        (2..=12).contains(&queue.stats().store_errors),
        "the workers should back off: {queue:?}"
    );
}

/// Each renewal takes longer than the interval between renewals.
pub(crate) async fn slow_renewals_do_not_hold_up_takes(sim: &Sim, store: Proxy) {
    store.state().renewal_delay = 6 * SECOND;
    let queue = queue(sim, &store);
    push_all(&queue, 0..1).await;
    let test = async {
        sim.sleep(6 * SECOND).await;
        for running in 2..10 {
            push_all(&queue, 0..1).await;
            sim.sleep(SECOND).await;
            assert_eq!(queue.counts().await.unwrap().running, running);
        }
    };
    let report = beside(|stop| queue.run(20, hang).until(stop).drain_within(SECOND), test).await;
    assert_eq!((report.given_back, report.lost), (9, 0));
}

pub(crate) async fn a_pipeline_takes_as_many_jobs_as_it_has_room_for(sim: &Sim, store: Proxy) {
    let queue = queue(sim, &store);
    push_all(&queue, 0..400).await;
    store.state().take_delay = 20 * MILLISECOND;
    let (rt, stop, done) = (sim.clone(), CancellationToken::new(), Arc::new(Mutex::new(0)));
    let (stopping, observed) = (stop.clone(), queue.clone());
    let work = async move |_: Job<u32>| {
        assert!(observed.stats().counts.running <= 32);
        rt.sleep(MILLISECOND).await;
        let mut done = done.lock().unwrap();
        *done += 1;
        if *done == 400 {
            stopping.cancel();
        }
        Ok::<(), String>(())
    };
    let stages = pipeline::<String>().map_async(Parallel::unordered(32), work).build().unwrap();
    let report = stages.serve(sim, &queue).until(&stop).await;
    assert_eq!((report.taken, report.finished), (400, 400));
    let takes = store.state().takes;
    assert!(takes <= 60, "{takes} calls for 400 jobs");
}

pub(crate) async fn a_slow_first_stage_leaves_jobs_to_others(sim: &Sim, store: Proxy) {
    let (queue, rt) = (queue(sim, &store), sim.clone());
    push_all(&queue, 0..100).await;
    let stages = pipeline::<String>()
        .then(async move |_: Job<u32>| {
            rt.sleep(SECOND).await;
            Ok::<(), String>(())
        })
        .batch(Batch::size(100).within(60 * SECOND), async |_: Vec<()>| Ok::<(), String>(()))
        .build()
        .unwrap();
    let test = sim.sleep(10 * SECOND + SECOND / 2);
    let report = beside(|stop| stages.serve(sim, &queue).until(stop), test).await;
    assert_eq!((report.taken, report.finished), (11, 11));
}
