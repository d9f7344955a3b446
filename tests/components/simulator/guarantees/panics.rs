//! A panic that nobody can observe fails the run, and every report lists the panics that were caught.

use std::future::pending;

use mtaio::TaskExecutor;
use mtaio_runtime::{RuntimeExt, Task};
use mtaio_sim::net::Net;
use mtaio_sim::{Diagnosis, Explore, Sim};

use crate::guarantees::common::ms;
use crate::guarantees::diagnoses::{failed, names};

async fn fails() {
    panic!("on purpose");
}

#[test]
fn a_panic_fails_the_run_however_the_handle_is_discarded() {
    let ends: [fn(Task<()>); 2] = [Task::detach, drop];
    for end in ends {
        let run = Sim::try_run(0, |rt| async move {
            let task = rt.spawn_named("worker", fails());
            rt.sleep(ms(1)).await;
            end(task);
        });
        let failure = failed(run, Diagnosis::Panicked);
        assert_eq!(names(failure.tasks()), ["worker"]);
        assert_eq!(failure.panic_message(), Some("on purpose"));
    }
}

#[test]
fn a_panic_of_a_detached_task_is_found_in_every_kind_of_task() {
    let spawns: [fn(&Sim) -> Task<()>; 3] = [
        |rt| rt.spawn(fails()),
        |rt| rt.unblock(|| panic!("on purpose")),
        |rt| Net::new(rt).host("server").spawn(fails()),
    ];
    for spawn in spawns {
        let scenario = |rt: Sim| async move {
            spawn(&rt).detach();
            rt.sleep(ms(1)).await;
        };
        let failure = failed(Sim::try_explore(Explore::new(), scenario), Diagnosis::Panicked);
        assert!(failure.replay().is_some(), "{failure}");
        Sim::explore(Explore::new().seeds(0..3).allow_unobserved_panics(), scenario);
    }
}

#[test]
fn a_panic_is_the_diagnosis_of_the_deadlock_that_it_causes() {
    let scenario = |rt: Sim| async move {
        let _worker = rt.spawn_named("worker", fails());
        pending::<()>().await;
    };
    let report = failed(Sim::try_run(0, scenario), Diagnosis::Panicked).to_string();
    assert!(report.contains("panics:\n    - worker: on purpose\n"), "{report}");

    let allowed = Explore::new().allow_unobserved_panics().run_seed(0, scenario);
    let report = failed(allowed, Diagnosis::Deadlock).to_string();
    assert!(report.contains("earlier panics that were caught (1):\n    - worker: on"), "{report}");
}

#[test]
fn a_panic_that_was_handled_is_listed_in_a_later_failure() {
    let handle = async |rt: &Sim| {
        assert!(rt.spawn_named("awaited", fails()).await.is_err());
        let executor = TaskExecutor::new(rt);
        executor.spawn_named("owned", fails()).detach();
        rt.sleep(ms(1)).await;
        assert_eq!(executor.stats().panics, 1);
    };
    Sim::run(0, |rt| async move { handle(&rt).await });

    for diagnosis in [Diagnosis::Deadlock, Diagnosis::Panicked, Diagnosis::Leak] {
        let run = Sim::try_run(0, |rt| async move {
            handle(&rt).await;
            match diagnosis {
                Diagnosis::Deadlock => pending().await,
                Diagnosis::Panicked => panic!("later"),
                _ => rt.spawn(pending::<()>()).detach(),
            }
        });
        let report = failed(run, diagnosis).to_string();
        let listed = "caught (2):\n    - awaited: on purpose\n    - owned: on purpose\n";
        assert!(report.contains(listed), "{report}");
    }
}

#[test]
fn a_nested_simulation_keeps_its_panics_to_itself() {
    let scenario = |rt: Sim| async move {
        rt.spawn_named("worker", fails()).detach();
        rt.sleep(ms(1)).await;
    };
    let run = Sim::try_run(0, |rt| async move {
        failed(Sim::try_run(0, scenario), Diagnosis::Panicked);
        scenario(rt).await;
    });
    assert_eq!(names(failed(run, Diagnosis::Panicked).tasks()), ["worker"]);
}
