//! Explorations: their runs, the shrinking of a failure, and its report.

use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};

use mtaio_runtime::{Instant, JoinError, Runtime, RuntimeExt};
use mtaio_sim::{Cancel, Diagnosis, Explore, Faults, Replay, Schedule, Sim};

use crate::guarantees::common::{Log, ms, seed_factor};
use crate::guarantees::diagnoses::{failed, names};

/// Ten tasks increment a counter, each with a read and a write that should be one atomic step.
async fn racy(rt: Sim) {
    let count = Arc::new(AtomicU32::new(0));
    let tasks: Vec<_> = (0..10)
        .map(|number| {
            let (rt, count) = (rt.clone(), Arc::clone(&count));
            rt.clone().spawn_named(format!("adder-{number}"), async move {
                for _ in 0..number % 3 {
                    rt.yield_now().await;
                }
                let before = count.load(Ordering::Relaxed);
                if number == 4 || number == 7 {
                    rt.yield_now().await;
                }
                count.store(before + 1, Ordering::Relaxed);
                rt.sleep(ms(number)).await;
            })
        })
        .collect();
    for task in tasks {
        task.await.unwrap();
    }
    assert_eq!(count.load(Ordering::Relaxed), 10, "an addition was lost");
}

#[test]
fn a_failure_shrinks_to_the_deviations_that_it_needs() {
    // It passes with the FIFO schedule.
    let quiet = |rt: Sim| async move {
        let log = Log::default();
        let tasks: Vec<_> = (0..10)
            .map(|number| {
                let (rt, log) = (rt.clone(), log.clone());
                rt.clone().spawn_named(format!("task-{number}"), async move {
                    log.push(number);
                    rt.yield_now().await;
                })
            })
            .collect();
        for task in tasks {
            task.await.unwrap();
        }
        let order = log.entries();
        let place = |number| order.iter().position(|&entry| entry == number).unwrap();
        assert!(place(7) > place(2), "7 before 2");
    };
    let failure =
        Sim::try_explore(Explore::new(), quiet).expect_err("the search should find the bug");
    assert_eq!(failure.diagnosis(), Diagnosis::Panicked);
    let replay = failure.replay().unwrap();
    assert_eq!(replay.len(), 1, "{failure}");
    let text = failure.to_string();
    assert!(text.contains("shortest failing schedule: 1 deviation from FIFO"), "{text}");
    assert!(text.contains("  task-7  <- before "), "{text}");
    assert!(text.contains(&format!("replay it: MTAIO_SIM_REPLAY={replay} cargo test ")), "{text}");

    let again = Explore::new().run_replay(replay, quiet).expect_err("the replay should fail too");
    assert_eq!(again.panic_message(), failure.panic_message());
    assert_eq!((again.seed(), again.replay()), (None, Some(replay)));
    let fifo = Explore::new().run_replay(&Replay::default(), quiet);
    assert!(fifo.is_ok(), "{fifo:?}");
}

#[test]
fn a_scenario_that_always_fails_needs_no_deviation() {
    let failure =
        Sim::try_explore(Explore::new(), racy).expect_err("the search should find the bug");
    assert!(failure.panic_message().unwrap().contains("an addition was lost"), "{failure}");
    assert!(failure.replay().unwrap().is_empty(), "{failure}");
    assert!(failure.to_string().contains("replay it: MTAIO_SIM_SEED="), "{failure}");
}

#[test]
fn a_recorded_run_replays_to_the_same_hash() {
    let faults = Faults::new().spurious_polls(0.2).late_timers(ms(3)).wall_clock_jumps(ms(3));
    let scenario = |rt: Sim| async move {
        let tasks: Vec<_> = (0..5)
            .map(|number| {
                let rt = rt.clone();
                rt.clone().spawn(async move {
                    rt.sleep(ms(number + rt.entropy() % 5)).await;
                    (rt.now(), rt.wall_clock(), rt.buggify(0.3))
                })
            })
            .collect();
        let mut seen = Vec::new();
        for task in tasks {
            seen.push(task.await.unwrap());
        }
        seen
    };
    for schedule in [Schedule::Random, Schedule::Fifo, Schedule::Lifo, Schedule::Pct(3)] {
        let explore = Explore::new().schedule(schedule).faults(faults).record();
        let mut hashes = BTreeSet::new();
        for seed in 0..100 {
            let (report, seen) = explore.run_reported(seed, scenario);
            let replay = report.replay().unwrap().clone();
            assert_eq!(replay.to_string().parse(), Ok(replay.clone()));
            assert_eq!(explore.run_replay(&replay, scenario).unwrap(), seen.unwrap());
            let (again, _) = explore.run_reported(seed, scenario);
            assert_eq!(again.trace_hash(), report.trace_hash());
            assert_eq!((again.tasks(), again.polls()), (report.tasks(), report.polls()));
            hashes.insert(report.trace_hash());
        }
        assert_eq!(hashes.len(), 100, "{schedule:?}: each seed should have its own hash");
    }
}

#[test]
fn reports_count_tasks_polls_runs_and_virtual_time() {
    let (report, result) = Explore::new().run_reported(1, |rt| async move {
        rt.spawn(async {}).await.unwrap();
        rt.sleep(ms(3)).await;
    });
    result.unwrap();
    // The scenario is polled at the start, perhaps when the task ends, and at the end.
    assert_eq!((report.at(), report.tasks()), (Instant::ZERO + ms(3), 2));
    assert!((3..=4).contains(&report.polls()), "{report:?}");
    assert_eq!(report.replay(), None);

    let explored = Sim::explore(Explore::new().seeds(0..20), |rt| async move {
        rt.sleep(ms(3)).await;
    });
    // Every tenth seed runs twice.
    let runs = 22 * seed_factor();
    assert_eq!((explored.runs(), explored.tasks(), explored.polls()), (runs, runs, 2 * runs));
    assert_eq!(explored.virtual_time(), ms(3 * runs));
}

#[test]
fn cancel_drops_a_task_before_and_after_each_poll() {
    let steps = RefCell::new(Vec::new());
    let explored =
        Sim::explore(Explore::new().seeds(5..6).cancel(Cancel::AtEveryAwait("worker")), |rt| {
            let steps = &steps;
            async move {
                let log = Log::default();
                let (inner, written) = (rt.clone(), log.clone());
                let worker = rt.spawn_named("worker", async move {
                    written.push(1);
                    inner.sleep(ms(1)).await;
                    written.push(2);
                    inner.sleep(ms(1)).await;
                    written.push(3);
                });
                let ended = match worker.await {
                    Ok(()) => true,
                    Err(JoinError::RuntimeGone) => false,
                    Err(other) => panic!("{other}"),
                };
                steps.borrow_mut().push((
                    rt.now().as_nanos() / 1_000_000,
                    log.entries().len(),
                    ended,
                ));
            }
        });
    // Dropped before the first poll (twice, because the seed's first run is repeated), after it,
    // after the next wakeup, and so on. In the last run it is not dropped.
    let expected = [
        (0, 0, false),
        (0, 0, false),
        (0, 1, false),
        (1, 1, false),
        (1, 2, false),
        (2, 2, false),
        (2, 3, true),
    ];
    assert_eq!(steps.borrow()[..7], expected);
    assert_eq!(explored.runs(), 6 * seed_factor() + seed_factor().div_ceil(10));
}

#[test]
fn a_failure_by_cancellation_can_be_replayed() {
    let leaky = |rt: Sim| async move {
        let held = Arc::new(AtomicU32::new(0));
        let (inner, holding) = (rt.clone(), Arc::clone(&held));
        let worker = rt.spawn_named("worker", async move {
            inner.yield_now().await;
            holding.fetch_add(1, Ordering::Relaxed);
            inner.yield_now().await;
            holding.fetch_sub(1, Ordering::Relaxed);
        });
        let _ended = worker.await;
        assert_eq!(held.load(Ordering::Relaxed), 0, "a permit leaked");
    };
    Sim::explore(Explore::new(), leaky);
    let explore = Explore::new().cancel(Cancel::AtEveryAwait("worker"));
    let failure =
        Sim::try_explore(explore.clone(), leaky).expect_err("the search should find the bug");
    assert_eq!(
        failure.panic_message().unwrap().lines().next(),
        Some("assertion `left == right` failed: a permit leaked")
    );
    let replay = failure.replay().unwrap();
    assert_eq!(replay.len(), 1, "{failure}");
    assert!(replay.to_string().starts_with('c'), "{failure}");
    assert!(failure.to_string().contains("worker  <- dropped"), "{failure}");
    assert!(explore.run_replay(replay, leaky).is_err());
}

#[test]
fn an_extra_poll_is_no_point_for_a_cancellation() {
    let explore = Explore::new().cancel(Cancel::AtEveryAwait("worker")).rescue_before_time();
    let explored = Sim::explore(explore.seeds(0..1), |rt| async move {
        let _ended = rt.spawn_named("worker", rt.sleep(ms(1))).await;
    });
    // One run each for: before the first poll, after it, after the wakeup, and not at all. One of
    // them is repeated.
    assert_eq!(explored.runs(), 4 * seed_factor() + seed_factor().div_ceil(10));
}

#[test]
#[should_panic(expected = "no task named \"worker\" was polled")]
fn cancel_panics_if_no_task_has_the_name() {
    let explore = Explore::new().cancel(Cancel::AtEveryAwait("worker"));
    Sim::explore(explore, |rt| async move { rt.spawn_named("walker", async {}).await.unwrap() });
}

#[test]
fn two_runs_that_differ_are_nondeterminism() {
    let runs = Cell::new(0_u64);
    let counted = |rt: Sim| {
        runs.set(runs.get() + 1);
        let extra = runs.get().is_multiple_of(2);
        async move {
            rt.spawn_named("always", async {}).await.unwrap();
            if extra {
                rt.spawn_named("sometimes", async {}).await.unwrap();
            }
        }
    };
    let failure =
        Sim::try_explore(Explore::new(), counted).expect_err("the search should find the bug");
    assert_eq!(failure.diagnosis(), Diagnosis::Nondeterminism, "{failure}");
    assert!(names(failure.tasks()).contains(&"sometimes".to_owned()), "{failure}");
    assert!(failure.to_string().contains(" in one run and "), "{failure}");
    assert_eq!(failure.seed(), Some(0));
}

#[test]
fn a_failure_that_comes_and_goes_is_nondeterminism() {
    let runs = Cell::new(0);
    let first_only = |_rt: Sim| {
        runs.set(runs.get() + 1);
        let first = runs.get() == 1;
        async move { assert!(!first, "on purpose: only the first time") }
    };
    let failure = Sim::try_explore(Explore::new(), first_only);
    failed(failure, Diagnosis::Nondeterminism);
}

#[test]
fn a_second_run_that_fails_is_nondeterminism() {
    let runs = Cell::new(0);
    let second_only = |_rt: Sim| {
        runs.set(runs.get() + 1);
        let second = runs.get() == 2;
        async move { assert!(!second, "on purpose: only the second time") }
    };
    let failure = failed(Sim::try_explore(Explore::new(), second_only), Diagnosis::Nondeterminism);
    assert!(failure.to_string().contains("random bits or results"), "{failure}");
}

/// A shorter schedule exists, but it leads to another deadlock.
#[test]
fn shrinking_keeps_the_same_failure() {
    let either = |rt: Sim| async move {
        let log = Log::default();
        let tasks = [1, 2].map(|number| {
            let log = log.clone();
            rt.spawn(async move { log.push(number) })
        });
        for task in tasks {
            task.await.unwrap();
        }
        let name = if log.entries() == [1, 2] { "in order" } else { "reversed" };
        rt.spawn_named(name, std::future::pending::<()>()).await.unwrap();
    };
    let mut seen = BTreeSet::new();
    for seed in 0..10 {
        let failure = Sim::try_explore(Explore::new().seeds(seed..seed + 1), either);
        let failure = failed(failure, Diagnosis::Deadlock);
        let replay = failure.replay().unwrap();
        let again = failed(Explore::new().run_replay(replay, either), Diagnosis::Deadlock);
        assert_eq!(again.tasks()[1], failure.tasks()[1]);
        assert_eq!(replay.len(), usize::from(failure.tasks()[1].to_string() == "reversed"));
        seen.insert(failure.tasks()[1].to_string());
    }
    assert_eq!(seen.len(), 2);
}
