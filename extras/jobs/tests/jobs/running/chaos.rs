//! The guarantees hold under crashes, frozen processes, partitions and slow handlers: no job is lost, jobs with the
//! same key run in order, and two attempts of a job overlap only after a freeze.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use mtaio_jobs::{FileStore, MemoryDisk, MemoryStore};
use mtaio_runtime::{Runtime, RuntimeExt};
use mtaio_sim::net::Net;
use mtaio_sim::{Explore, Faults, Sim};

use crate::support::instance::{Instance, Outages};
use crate::support::operated::{self, Audit};
use crate::support::proxy::Proxy;
use crate::support::stores::builder;
use crate::support::witness::{Witness, below, millis, push_all, work};

const SEEDS: u64 = 200;
const JOBS: u32 = 12;
const INSTANCES: usize = 3;
const LEASE: Duration = Duration::from_secs(1);

fn start(number: usize, instance: &Instance, store: &MemoryStore, witness: &Witness) {
    let remote = Proxy::with_hook(store.clone(), instance.clone());
    let queue = builder("jobs").lease(LEASE).max_attempts(1_000).build(instance, remote).unwrap();
    work(number, instance, queue, witness);
}

async fn scenario(sim: Sim, struck: &AtomicU64) {
    let (net, witness) = (Net::new(&sim), Witness::default());
    let store = MemoryStore::with_sync_time(Duration::from_millis(5));
    let mut instances: Vec<Instance> = (0..INSTANCES)
        .map(|number| Outages::wrap(&sim, net.host(&format!("api {number}"))))
        .collect();
    for (number, instance) in instances.iter().enumerate() {
        start(number, instance, &store, &witness);
    }
    let queue = builder("jobs").build(&sim, store.clone()).unwrap();
    let pushing = push_all(&sim, &queue, &witness, JOBS);

    let mut has_struck = false;
    for _ in 0..5 {
        sim.sleep(millis(&sim, 1_500)).await;
        let number = below(&sim, INSTANCES as u64) as usize;
        has_struck |= witness.runs_on(number);
        match below(&sim, 3) {
            0 => {
                instances[number] = instances[number].crash();
                start(number, &instances[number], &store, &witness);
            }
            1 => instances[number].hooks.cut_off.set(sim.now() + millis(&sim, 3_000)),
            _ => store.crash(),
        }
    }
    has_struck |= witness.has_seen_a_freeze();
    struck.fetch_add(has_struck.into(), Ordering::Relaxed);

    pushing.await.unwrap();
    let end = sim.now() + Duration::from_mins(10);
    while queue.counts().await.unwrap().jobs() > 0 {
        assert!(sim.now() < end, "jobs are stuck: {:?}", queue.counts().await);
        sim.sleep(Duration::from_millis(100)).await;
    }
    assert!(witness.check(JOBS).is_empty());
    for instance in instances {
        let _ended = instance.crash();
    }
}

#[test]
fn no_job_is_lost_and_order_is_kept() {
    let struck = AtomicU64::new(0);
    let faults = Faults::new()
        .late_timers(Duration::from_millis(3))
        .wall_clock_jumps(Duration::from_mins(1));
    let explore = Explore::new().seeds(0..mtaio_test::scaled(SEEDS)).faults(faults).allow_leaks();
    let explored = Sim::explore(explore, |sim| scenario(sim, &struck));
    let (struck, runs) = (struck.into_inner(), explored.runs());
    println!("a fault struck while a job ran in {struck} of {runs} runs");
    assert!(struck * 2 >= runs, "{struck} of {runs} runs had a fault while a job ran");
}

async fn operated_scenario(sim: Sim, struck: &AtomicU64) {
    let (net, audit) = (Net::new(&sim), Audit::default());
    let store = MemoryStore::with_sync_time(Duration::from_millis(5));
    let start = |instance: Instance| {
        let remote = Proxy::with_hook(store.clone(), instance.clone());
        audit.work(&instance, operated::builder().build(&instance, remote).unwrap());
        instance
    };
    let mut instances = ["a", "b", "c"].map(|name| start(Outages::wrap(&sim, net.host(name))));
    let operator = audit.operate(&sim, operated::builder().build(&sim, store.clone()).unwrap());
    let mut has_struck = false;
    for _ in 0..5 {
        sim.sleep(millis(&sim, 1_500)).await;
        let instance = &mut instances[below(&sim, 3) as usize];
        has_struck |= audit.has_running_jobs();
        match below(&sim, 3) {
            0 => *instance = start(instance.crash()),
            1 => instance.hooks.cut_off.set(sim.now() + millis(&sim, 3_000)),
            _ => store.crash(),
        }
    }
    struck.fetch_add(has_struck.into(), Ordering::Relaxed);
    operator.await.unwrap();
}

#[test]
fn caps_order_steps_and_statuses_hold_while_jobs_are_operated() {
    let struck = AtomicU64::new(0);
    let faults = Faults::new().late_timers(Duration::from_millis(3));
    let explore = Explore::new()
        .seeds(0..mtaio_test::scaled(40))
        .faults(faults)
        .max_time(Duration::from_mins(10));
    let runs = Sim::explore(explore.allow_leaks(), |sim| operated_scenario(sim, &struck)).runs();
    assert!(struck.into_inner() * 2 >= runs, "few runs had a fault while a job ran");
}

#[test]
fn the_promises_hold() {
    crate::promises::check(mtaio_test::scaled(40), &|_, _| {
        let store = MemoryStore::with_sync_time(Duration::from_millis(3));
        Box::new(move |_| Arc::new(store.clone()))
    });
}

#[test]
fn the_promises_hold_on_a_file() {
    crate::promises::check(mtaio_test::scaled(10), &|_, _| {
        let store = FileStore::open_on(&MemoryDisk::new()).unwrap();
        Box::new(move |_| Arc::new(store.clone()))
    });
}
