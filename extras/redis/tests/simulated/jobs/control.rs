//! Jobs with groups and steps that an operator controls, while instances crash or are partitioned and the server
//! restarts.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use mtaio::RuntimeExt;
use mtaio_redis::jobs::RedisJobs;
use mtaio_sim::{Explore, Faults, Sim};
use mtaio_test::ms;

use super::World;
use crate::support::instance::{Instance, Outages};
use crate::support::operated::{Audit, builder};
use crate::support::witness::{below, millis};

const HOSTS: [&str; 3] = ["a", "b", "c"];

async fn chaos(sim: Sim, struck: &AtomicU64) {
    let (world, audit) = (World::new(&sim), Audit::default());
    let start = |host: &str, instance: Instance| {
        let store = RedisJobs::new(&world.node(&instance, world.net.host(host)));
        audit.work(&instance, builder().build(&instance, store).unwrap());
        instance
    };
    let mut instances = HOSTS.map(|host| start(host, Outages::wrap(&sim, world.net.host(host))));
    let queue = builder().build(&sim, RedisJobs::new(&world.client())).unwrap();
    let operator = audit.operate(&sim, queue);
    let mut has_struck = false;
    for _ in 0..5 {
        sim.sleep(millis(&sim, 1_500)).await;
        let number = below(&sim, 3) as usize;
        has_struck |= audit.has_running_jobs();
        match below(&sim, 3) {
            0 => instances[number] = start(HOSTS[number], instances[number].crash()),
            1 => {
                world.net.partition([HOSTS[number]], ["redis"]);
                sim.sleep(millis(&sim, 3_000)).await;
                world.net.heal();
            }
            _ => {
                world.net.host("redis").crash();
                sim.sleep(millis(&sim, 1_000)).await;
                world.restart_server();
            }
        }
    }
    struck.fetch_add(has_struck.into(), Ordering::Relaxed);
    operator.await.unwrap();
}

#[test]
fn caps_order_steps_and_statuses_hold() {
    let struck = AtomicU64::new(0);
    let explore = Explore::new().seeds(0..15).faults(Faults::new().late_timers(ms(3)));
    let explore = explore.max_time(Duration::from_mins(10)).allow_leaks();
    let runs = Sim::explore(explore, |sim| chaos(sim, &struck)).runs();
    assert!(struck.into_inner() * 2 >= runs, "few runs had a fault while a job ran");
}
