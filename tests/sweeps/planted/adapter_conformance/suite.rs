//! How the suite selects checks, and what its reports contain.

use std::collections::HashSet;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::thread;
use std::time::Duration;

use mtaio_runtime::conformance::{Capability, Erased, Host, Suite, Verdict, checks};
use mtaio_runtime::{Runtime, RuntimeExt};
use mtaio_sim::Sim;
use mtaio_smol::Smol;
use mtaio_test::{Host as _, on_every_runtime};

/// The simulator, with a host that declares these capabilities as missing.
struct Lacks(&'static [Capability]);

impl Host for Lacks {
    type Runtime = Sim;

    fn run<F: Future>(&self, body: impl FnOnce(Sim) -> F) -> F::Output {
        mtaio_test::Sim::run(body)
    }

    fn lacks(&self, capability: Capability) -> Option<&'static str> {
        self.0.contains(&capability).then_some("the test says so")
    }
}

/// A host that fails before it runs the check.
enum Bad {
    Hangs,
    Panics,
}

impl Host for Bad {
    type Runtime = Smol;

    fn run<F: Future>(&self, _: impl FnOnce(Smol) -> F) -> F::Output {
        match self {
            Self::Hangs => loop {
                thread::park();
            },
            Self::Panics => panic!("the runtime did not come up"),
        }
    }
}

#[test]
fn names_of_checks_are_unique_and_start_with_their_group() {
    let groups = [
        "spawn_",
        "wakers_",
        "clock_",
        "sleep_",
        "reset_",
        "cancel_",
        "panic_",
        "blocking_",
        "context_",
        "entropy_",
        "gone_",
    ];
    let mut names = HashSet::new();
    for check in checks() {
        assert!(names.insert(check.name()), "two checks are called {}", check.name());
        let group = groups.iter().find(|group| check.name().starts_with(*group));
        assert!(group.is_some(), "{} is in no group", check.name());
        assert!(!check.contract().is_empty() && !check.contract().ends_with('.'), "{check}");
    }
    for group in groups {
        assert!(names.iter().any(|name| name.starts_with(group)), "no check in the group {group}");
    }
    assert!(names.len() >= 80, "{}", names.len());
}

#[test]
fn checks_that_need_a_missing_capability_are_listed_as_not_applicable() {
    let nothing: &[Capability] = &[
        Capability::Shutdown,
        Capability::ForeignCalls,
        Capability::ForeignWaits,
        Capability::ParallelJobs,
        Capability::ContainedPanics,
    ];
    let report = Suite::new().verify(Erased(Lacks(nothing)));
    let needy: Vec<_> = checks().filter(|check| !check.needs().is_empty()).collect();
    let listed: Vec<_> = report.not_applicable().map(|(check, _)| check).collect();
    assert_eq!(listed, needy);
    assert!(needy.len() > 20 && report.passed().count() > 40, "{report}");
    let waits = report.verdict("sleep_moves_out_of_the_runtime").unwrap();
    let reason = "the test says so (needed: calls from threads outside of the runtime)";
    assert_eq!(*waits, Verdict::NotApplicable(reason.to_owned()));
    assert!(report.to_string().contains("gone_drops_what_is_left is not applicable"));
}

#[test]
fn a_check_that_hangs_fails() {
    let suite = Suite::new().only("entropy_differs").patience(Duration::from_millis(30));
    let report = suite.run(Bad::Hangs);
    assert!(!report.conforms());
    let failed: Vec<_> = report.failed().map(|(check, why)| (check.name(), why)).collect();
    let hangs = "it hangs: no end within 30ms";
    assert_eq!(failed, [("entropy_differs", hangs), ("entropy_differs_between_threads", hangs)]);
}

#[test]
fn verify_panics_with_all_failed_checks() {
    let verify = || Suite::new().only("clock_").verify(Bad::Panics);
    let panic = catch_unwind(AssertUnwindSafe(verify)).unwrap_err();
    let message = panic.downcast_ref::<String>().unwrap();
    let clocks = checks().filter(|check| check.name().starts_with("clock_"));
    for check in clocks {
        assert!(message.contains(&format!("{} FAILED", check.name())), "{message}");
        assert!(message.contains(check.contract()), "{message}");
    }
    assert!(message.contains("but: it panicked: the runtime did not come up"), "{message}");
    assert!(message.contains("Bad: 0 passed, 6 failed, 0 not applicable"), "{message}");
}

#[test]
fn only_selects_checks_by_prefix() {
    let report = Suite::new().only("entropy_").only("clock_is_monotonic").verify(Lacks(&[]));
    let names: HashSet<_> = report.verdicts().map(|(check, _)| check.name()).collect();
    assert!(names.contains("entropy_differs") && names.contains("clock_is_monotonic"));
    assert!(names.iter().all(|name| name.starts_with("entropy_") || name.starts_with("clock_is_")));
    assert_eq!(report.verdict("spawn_thousands"), None);
}

#[test]
fn except_leaves_out_checks_by_prefix() {
    let report = Suite::new().only("entropy_").except("entropy_differs_").verify(Lacks(&[]));
    let names: HashSet<_> = report.verdicts().map(|(check, _)| check.name()).collect();
    assert!(
        names.contains("entropy_differs") && !names.contains("entropy_differs_between_threads")
    );
}

#[test]
#[should_panic(expected = "no check's name begins with that")]
fn a_prefix_that_matches_no_check_panics() {
    Suite::new().only("entropy_").only("sleeps_").run(Lacks(&[]));
}

/// Why a runtime lacks a capability, if the suite runs in one of its tasks.
fn one_thread(capability: Capability) -> Option<&'static str> {
    match capability {
        Capability::ContainedPanics => Some("the simulator reports such a panic"),
        Capability::ParallelJobs | Capability::ForeignCalls | Capability::ForeignWaits => {
            Some("it has one thread")
        }
        _ => None,
    }
}

on_every_runtime!(seeds = 3; the_suite_runs_inside_a_runtime);

async fn the_suite_runs_inside_a_runtime<R: Runtime>(rt: R) {
    let inside = rt.clone();
    let running = rt.spawn(async move { Suite::new().run_on(&inside, one_thread).await });
    let report = running.await.expect("the task should not panic");
    assert!(report.conforms(), "{report}");
    assert!(report.passed().count() > 45, "{report}");
    let end = report.verdict("gone_drops_what_is_left").expect("the check should be in the report");
    assert_eq!(*end, Verdict::NotApplicable("the suite runs inside of the runtime".to_owned()));
}
