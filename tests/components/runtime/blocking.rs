//! Blocking jobs.

use std::assert_matches;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};

use mtaio_runtime::{AbortHandle, JoinError, Runtime, RuntimeExt};
use mtaio_test::{Bomb, Held, Hooked, Hooks, eventually, on_every_runtime};

on_every_runtime!(
    a_job_aborted_before_its_start_does_not_run,
    a_job_dropped_before_its_start_does_not_run,
    a_job_that_has_started_runs_to_its_end,
    a_job_that_the_runtime_drops_returns_runtime_gone,
    a_panic_in_a_job_s_destructor_is_returned,
);

type Job = Box<dyn FnOnce() + Send>;

/// A runtime that starts blocking jobs only when [`HoldJobs::start`] is called.
type Busy<R> = Hooked<R, HoldJobs>;

#[derive(Clone)]
struct HoldJobs {
    waiting: Arc<Mutex<Vec<Job>>>,
}

impl HoldJobs {
    fn wrap<R: Runtime>(rt: &R) -> Busy<R> {
        Hooked { rt: rt.clone(), hooks: Self { waiting: Arc::default() } }
    }

    fn start(&self, rt: &impl Runtime) {
        for job in self.take() {
            rt.spawn_blocking(job);
        }
    }

    fn take(&self) -> Vec<Job> {
        std::mem::take(&mut self.waiting.lock().expect("the lock should not be poisoned"))
    }
}

impl Hooks for HoldJobs {
    fn spawn_blocking(&self, _: &impl Runtime, job: Job) {
        self.waiting.lock().expect("the lock should not be poisoned").push(job);
    }
}

async fn a_job_aborted_before_its_start_does_not_run<R: Runtime>(rt: R) {
    let busy = HoldJobs::wrap(&rt);
    let ran = Arc::new(AtomicBool::new(false));
    let (held, dropped) = Held::new();
    let job = busy.unblock({
        let ran = Arc::clone(&ran);
        move || {
            let _held = held;
            ran.store(true, Ordering::SeqCst);
        }
    });
    job.abort();
    assert!(!job.is_finished());
    busy.start(&rt);
    assert_matches!(job.await, Err(JoinError::Cancelled));
    assert!(dropped(), "the task returned before the closure was dropped");
    assert!(!ran.load(Ordering::SeqCst));
}

async fn a_job_dropped_before_its_start_does_not_run<R: Runtime>(rt: R) {
    let busy = HoldJobs::wrap(&rt);
    let ran = Arc::new(AtomicBool::new(false));
    let (held, dropped) = Held::new();
    drop(busy.unblock({
        let ran = Arc::clone(&ran);
        move || {
            ran.store(true, Ordering::SeqCst);
            drop(held);
        }
    }));
    busy.start(&rt);
    eventually(&rt, "the closure is dropped", dropped).await;
    assert!(!ran.load(Ordering::SeqCst));
}

async fn a_job_that_has_started_runs_to_its_end<R: Runtime>(rt: R) {
    let busy = HoldJobs::wrap(&rt);
    let slot = Arc::new(Mutex::new(None::<AbortHandle>));
    let job = busy.unblock({
        let slot = Arc::clone(&slot);
        move || {
            let me = slot
                .lock()
                .expect("the lock should not be poisoned")
                .take()
                .expect("the value should still be present");
            me.abort();
            3
        }
    });
    *slot.lock().expect("the lock should not be poisoned") = Some(job.abort_handle());
    busy.start(&rt);
    assert_eq!(job.await.expect("the task should run to completion"), 3);
}

async fn a_job_that_the_runtime_drops_returns_runtime_gone<R: Runtime>(rt: R) {
    let busy = HoldJobs::wrap(&rt);
    let (held, dropped) = Held::new();
    let job = busy.unblock(move || drop(held));
    let aborted = busy.unblock(|| ());
    aborted.abort();
    drop(busy.take());
    assert!(dropped());
    assert_matches!(job.await, Err(JoinError::RuntimeGone));
    assert_matches!(aborted.await, Err(JoinError::Cancelled));
}

async fn a_panic_in_a_job_s_destructor_is_returned<R: Runtime>(rt: R) {
    let busy = HoldJobs::wrap(&rt);
    let bomb = Bomb("in the job's destructor");
    let job = busy.unblock(move || drop(bomb));
    job.abort();
    busy.start(&rt);
    let error = job.await.expect_err("the task should fail");
    assert_eq!(error.to_string(), "the task panicked: in the job's destructor");
    assert_eq!(rt.unblock(|| 1).await.expect("the runtime should keep working"), 1);
}
