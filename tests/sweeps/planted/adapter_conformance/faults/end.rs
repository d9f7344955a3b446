//! Runtimes that don't shut down properly.

use std::mem;
use std::pin::Pin;
use std::task::{Context, Poll};

use mtaio_runtime::{DynRuntime, Instant, Runtime, TaskName};
use mtaio_test::Held;

use super::{BoxFuture, BoxSleep, CustomSleep, Fault, Job, found, found_on_tokio};

/// Leaks its future instead of dropping it.
struct Leaked {
    future: Option<BoxFuture>,
    polled: bool,
    when: Leak,
}

#[derive(Clone, Copy, PartialEq)]
enum Leak {
    /// Leaks futures that have not ended at the shutdown.
    AtShutdown,
    /// Leaks futures that are spawned after the shutdown.
    AfterShutdown,
}

impl Future for Leaked {
    type Output = ();

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<()> {
        self.polled = true;
        let Some(future) = &mut self.future else { return Poll::Ready(()) };
        let polled = future.as_mut().poll(cx);
        if polled.is_ready() {
            self.future = None;
        }
        polled
    }
}

impl Drop for Leaked {
    fn drop(&mut self) {
        if !self.polled || self.when == Leak::AtShutdown {
            mem::forget(self.future.take());
        }
    }
}

/// Leaks its job unless the job has run.
struct LeakedJob(Option<Job>);

impl Drop for LeakedJob {
    fn drop(&mut self) {
        mem::forget(self.0.take());
    }
}

impl Fault for Leak {
    fn spawn_detached(&self, rt: &DynRuntime, name: TaskName, future: BoxFuture) {
        rt.spawn_detached(name, Leaked { future: Some(future), polled: false, when: *self });
    }

    fn spawn_blocking(&self, rt: &DynRuntime, job: Job) {
        let mut job = LeakedJob(Some(job));
        rt.spawn_blocking(Box::new(move || {
            if let Some(job) = job.0.take() {
                job();
            }
        }));
    }
}

#[test]
fn futures_that_outlive_their_runtime() {
    for check in ["gone_drops_what_is_left", "gone_though_tasks_hold_it"] {
        found(Leak::AtShutdown, check, "was not dropped");
        found_on_tokio(Leak::AtShutdown, check, "was not dropped");
    }
    let complaint = "a task has not ended although its runtime is gone";
    found(Leak::AtShutdown, "gone_is_what_tasks_answer", complaint);
}

#[test]
fn futures_and_jobs_that_are_kept_after_the_shutdown() {
    found(
        Leak::AfterShutdown,
        "gone_drops_new_tasks",
        "a future that was spawned after the shutdown was not dropped",
    );
    found(
        Leak::AfterShutdown,
        "gone_drops_new_jobs",
        "a job that was started after the shutdown was not dropped",
    );
}

/// Whether the runtime drops new futures immediately, as it must after its shutdown.
fn is_gone(rt: &DynRuntime) -> bool {
    let (held, dropped) = Held::new();
    rt.spawn_detached(TaskName::new("probe"), async move { drop(held) });
    dropped()
}

/// Its sleeps end when the runtime shuts down.
struct EndsWithItsRuntime;

impl Fault for EndsWithItsRuntime {
    fn sleep_until(&self, rt: &DynRuntime, deadline: Instant) -> BoxSleep {
        let inside = rt.clone();
        CustomSleep::new(rt.sleep_until(deadline))
            .polled(move |sleep, cx| match sleep.as_mut().poll(cx) {
                Poll::Pending if is_gone(&inside) => Poll::Ready(()),
                polled => polled,
            })
            .boxed()
    }
}

#[test]
fn sleeps_that_end_with_their_runtime() {
    found(EndsWithItsRuntime, "gone_leaves_sleeps_pending", "ended after the shutdown");
    found(EndsWithItsRuntime, "gone_makes_sleeps_without_end", "ended after the shutdown");
}

/// Panics if the runtime is gone.
struct PanicsAfterShutdown;

impl Fault for PanicsAfterShutdown {
    fn spawn_detached(&self, rt: &DynRuntime, name: TaskName, future: BoxFuture) {
        assert!(!is_gone(rt), "there must be a runtime");
        rt.spawn_detached(name, future);
    }

    fn sleep_until(&self, rt: &DynRuntime, deadline: Instant) -> BoxSleep {
        assert!(!is_gone(rt), "there must be a runtime");
        rt.sleep_until(deadline)
    }
}

#[test]
fn a_handle_that_panics_after_the_shutdown() {
    let complaint = "it panicked: there must be a runtime";
    found(PanicsAfterShutdown, "gone_drops_new_tasks", complaint);
    found(PanicsAfterShutdown, "gone_makes_sleeps_without_end", complaint);
    found_on_tokio(PanicsAfterShutdown, "gone_drops_new_tasks", complaint);
}
