//! A shrunk run shows the failure that was reported, and is found with a bounded amount of work.

use std::cell::{Cell, RefCell};
use std::future::pending;
use std::sync::{Arc, Mutex};

use mtaio_runtime::{Runtime, RuntimeExt};
use mtaio_sim::{Diagnosis, Explore, Failure, Sim};

use crate::guarantees::diagnoses::failed;

fn shrunk<F: Future<Output = ()>>(scenario: impl Fn(Sim) -> F) -> Failure {
    failed(Sim::try_explore(Explore::new(), scenario), Diagnosis::Panicked)
}

#[test]
fn every_run_of_a_failing_seed_has_its_random_bits() {
    let drawn = RefCell::new(Vec::new());
    let scenario = async |rt: Sim| {
        drawn.borrow_mut().push([rt.entropy(), rt.entropy()]);
        let _irrelevant = rt.buggify(1.0);
        assert!(!rt.buggify(1.0), "on purpose");
    };
    let failure =
        failed(Sim::try_explore(Explore::new().seeds(7..8), scenario), Diagnosis::Panicked);
    let replay = failure.replay().unwrap();
    assert_eq!((replay.to_string().as_str(), replay.len()), ("random=7,b1=1", 1));

    let again = Explore::new().run_replay(&"random=7,b1=1".parse().unwrap(), scenario).unwrap_err();
    assert!(!again.to_string().contains("hint"), "{again}");
    let drawn = drawn.into_inner();
    assert!(drawn.len() > 4 && drawn.iter().all(|bits| *bits == drawn[0]), "{drawn:?}");
}

#[test]
fn a_replay_without_random_bits_says_that_they_are_zero() {
    let scenario = async |rt: Sim| assert_ne!(rt.entropy(), rt.entropy());
    let replayed = Explore::new().run_replay(&"b0=1".parse().unwrap(), scenario);
    let report = failed(replayed, Diagnosis::Panicked).to_string();
    assert!(report.contains("put `random=0,` in front of the replay"), "{report}");
    for replay in ["random=0,b0=1", "random=0,"] {
        Explore::new().run_replay(&replay.parse().unwrap(), scenario).unwrap();
    }
}

/// Panics with the same message on one of two lines.
fn unwrap_either(is_rare: bool) {
    let rare = (!is_rare).then_some(());
    let common = is_rare.then_some(());
    rare.unwrap();
    common.unwrap();
}

#[test]
fn the_same_message_from_another_line_is_another_failure() {
    let in_the_scenario = shrunk(async |rt| unwrap_either(rt.buggify(1.0)));
    let in_a_detached_task = shrunk(async |rt| {
        let is_rare = rt.buggify(1.0);
        rt.spawn(async move { unwrap_either(is_rare) }).detach();
    });
    let in_an_awaited_task = shrunk(async |rt| {
        let is_rare = rt.buggify(1.0);
        rt.spawn(async move { unwrap_either(is_rare) }).await.unwrap();
    });
    for failure in [in_the_scenario, in_a_detached_task, in_an_awaited_task] {
        assert_eq!(failure.replay().unwrap().to_string(), "b0=1", "{failure}");
    }
}

#[test]
fn a_lock_that_another_schedule_poisons_is_no_nondeterminism() {
    for handles_poison in [false, true] {
        let lock = Mutex::new(());
        let run = Sim::try_explore(Explore::new(), async |rt| {
            if handles_poison && lock.is_poisoned() {
                return;
            }
            {
                let _guard = lock.lock().unwrap();
                assert!(rt.buggify(1.0), "only shrinking finds this second bug");
            }
            pending::<()>().await;
        });

        assert!(lock.is_poisoned());
        assert_eq!(failed(run, Diagnosis::Deadlock).replay().unwrap().to_string(), "b0=1");
    }
}

#[test]
fn poison_is_no_nondeterminism_if_the_scenario_observes_the_panic() {
    let runs = Arc::new(Mutex::new(0));
    let run = Sim::try_explore(Explore::new(), async |rt| {
        let (runs, is_buggy) = (Arc::clone(&runs), rt.buggify(1.0));
        let task = rt.spawn(async move {
            let mut runs = runs.lock().unwrap();
            *runs += 1;
            assert!(is_buggy, "only shrinking finds this second bug");
        });
        if task.await.is_ok() {
            pending::<()>().await;
        }
    });

    assert!(runs.is_poisoned());
    assert_eq!(failed(run, Diagnosis::Deadlock).replay().unwrap().to_string(), "b0=1");
}

#[test]
fn poison_is_no_nondeterminism_if_the_same_panic_causes_it() {
    let lock = Mutex::new(());
    let run = Sim::try_explore(Explore::new(), async |rt| {
        let guard = lock.lock().unwrap();
        // Only the shortest schedule holds the lock when it panics.
        let _guard = (!rt.buggify(1.0)).then_some(guard);
        panic!("on purpose");
    });

    assert!(lock.is_poisoned());
    assert_eq!(failed(run, Diagnosis::Panicked).replay().unwrap().to_string(), "");
}

#[test]
fn state_that_another_schedule_leaves_behind_is_no_nondeterminism() {
    let is_busy = Cell::new(false);
    let run = Sim::try_explore(Explore::new(), async |rt| {
        if is_busy.replace(true) {
            return;
        }
        if !rt.buggify(1.0) {
            pending::<()>().await;
        }
        is_busy.set(false);
        panic!("on purpose");
    });

    assert!(is_busy.get());
    assert_eq!(failed(run, Diagnosis::Panicked).replay().unwrap().to_string(), "b0=1");
}

#[test]
fn a_schedule_that_never_ends_is_abandoned_early() {
    let polls = Cell::new(0);
    let failure = shrunk(async |rt| {
        // Without the deviation, the detached panic is followed by a loop that never ends.
        rt.spawn(async { panic!("on purpose") }).detach();
        if rt.buggify(1.0) {
            return;
        }
        loop {
            polls.set(polls.get() + 1);
            rt.yield_now().await;
        }
    });
    assert!(polls.get() < 5_000, "{} polls", polls.get());
    assert_eq!(failure.replay().unwrap().to_string(), "b0=1", "{failure}");
}

#[test]
fn the_values_of_the_shrunk_run_are_shown_if_they_differ() {
    let failure = shrunk(async |rt| {
        let lost = (0..3).filter(|_| rt.buggify(1.0)).count();
        assert_eq!(lost, 0);
    });
    let report = failure.to_string();
    let (seed, schedule) = report.split_once("with this schedule").expect(&report);
    assert!(seed.contains("left: 3") && schedule.contains("left: 1"), "{report}");
}

#[test]
fn a_schedule_gets_random_bits_even_if_the_failing_seed_drew_none() {
    let failure = shrunk(async |rt| {
        let has_failed = rt.buggify(1.0) || rt.entropy() == rt.entropy();
        assert!(!has_failed, "on purpose");
    });
    assert_eq!(failure.replay().unwrap().to_string(), "b0=1", "{failure}");
}
