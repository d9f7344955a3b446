//! The same with every fault that the simulator can inject.

use std::time::Duration;

use mtaio::{Runtime, RuntimeExt};
use mtaio_sim::{Cancel, Explore, Faults, Schedule, Sim};
use mtaio_test::first_seeds;

use super::Case;

/// The name of the task that is dropped.
const WORKER: &str = "worker";

const FAULTS: Faults = Faults::new().spurious_polls(0.1).late_timers(Duration::from_millis(3));

/// Several concurrent runs in their own tasks, with closes that hang.
async fn side_by_side(rt: Sim) {
    let mut cases = Vec::new();
    for _ in 0..3 {
        let (case, scope) = Case::new(&rt, rt.entropy(), Some(Duration::from_millis(20)));
        let task = rt.spawn_named(WORKER, case.work(&rt, scope));
        cases.push((case, task));
    }
    for (case, task) in cases {
        let outcome = task.await.ok();
        case.settle(&rt, outcome, "timed out").await;
    }
}

#[test]
fn in_any_order() {
    Sim::explore(Explore::new().seeds(first_seeds(300)), side_by_side);
    Sim::explore(Explore::new().seeds(first_seeds(100)).schedule(Schedule::Pct(3)), side_by_side);
    Sim::explore(Explore::new().seeds(first_seeds(100)).schedule(Schedule::Fifo), side_by_side);
}

#[test]
fn with_faults() {
    Sim::explore(Explore::new().seeds(first_seeds(300)).faults(FAULTS), side_by_side);
    let patient = Explore::new().seeds(first_seeds(100)).faults(FAULTS).rescue_before_time();
    Sim::explore(patient.schedule(Schedule::Pct(2)), side_by_side);
}

#[test]
#[ignore = "slow"]
fn dropped_wherever_it_can_be() {
    let cancel = Cancel::AtEveryAwait(WORKER);
    Sim::explore(Explore::new().seeds(0..30).cancel(cancel), side_by_side);
    let faulty = Explore::new().seeds(0..15).cancel(cancel).faults(FAULTS);
    Sim::explore(faulty.schedule(Schedule::Pct(2)), side_by_side);
    Sim::explore(Explore::new().seeds(0..10).cancel(cancel).rescue_before_time(), side_by_side);
}
