//! Faults that only show after a timer is reset, or on another thread.

use std::mem;
use std::sync::{Arc, OnceLock};
use std::thread::{self, ThreadId};

use mtaio_runtime::conformance::Suite;
use mtaio_runtime::{DynRuntime, Instant, Runtime};

use super::{BoxSleep, CustomSleep, Fault, Job, found};

/// Replaces the timer on a reset, and so loses its waker.
struct ResetLosesWaker;

impl Fault for ResetLosesWaker {
    fn sleep_until(&self, rt: &DynRuntime, deadline: Instant) -> BoxSleep {
        let rt = rt.clone();
        CustomSleep::new(rt.sleep_until(deadline))
            .resets(move |sleep, deadline| *sleep = rt.sleep_until(deadline))
            .boxed()
    }
}

#[test]
fn a_reset_that_loses_the_waker() {
    found(ResetLosesWaker, "reset_keeps_the_waker", "wakes its waker");
}

/// Leaves the old timer registered on a reset.
#[derive(Default)]
struct ResetLeaksTimer(Arc<std::sync::Mutex<Vec<BoxSleep>>>);

impl Fault for ResetLeaksTimer {
    fn sleep_until(&self, rt: &DynRuntime, deadline: Instant) -> BoxSleep {
        let rt = rt.clone();
        let leaked = Arc::clone(&self.0);
        CustomSleep::new(rt.sleep_until(deadline))
            .resets(move |sleep, deadline| {
                leaked
                    .lock()
                    .expect("the lock should not be poisoned")
                    .push(mem::replace(sleep, rt.sleep_until(deadline)));
            })
            .boxed()
    }
}

#[test]
fn a_reset_that_leaves_the_old_timer_registered() {
    let host = super::OnTokio(Arc::new(ResetLeaksTimer::default()));
    let suite = Suite::new().only("reset_leaves_nothing_behind");
    let report = suite.patience(super::PATIENCE).run(host);
    assert!(report.failed().any(|(_, reason)| reason.contains("releases its waker")), "{report}");
}

/// Finds its thread pool in a thread-local.
#[derive(Default)]
struct BlocksOnlyAtHome(OnceLock<ThreadId>);

impl Fault for BlocksOnlyAtHome {
    fn begin(&self) {
        self.0.get_or_init(|| thread::current().id());
    }

    fn spawn_blocking(&self, rt: &DynRuntime, job: Job) {
        if self.0.get() == Some(&thread::current().id()) {
            rt.spawn_blocking(job);
        }
    }
}

#[test]
fn blocking_jobs_of_other_threads_that_are_lost() {
    found(BlocksOnlyAtHome::default(), "blocking_from_foreign_threads", "expected a value");
}
