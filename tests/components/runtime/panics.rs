//! A panic ends its own task, is returned to the caller, and affects nothing else.

use std::panic::{AssertUnwindSafe, catch_unwind, panic_any};
use std::pin::Pin;
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll};

use mtaio_runtime::{JoinError, Panic, Runtime, RuntimeExt, Task};
use mtaio_test::{Bomb, Gate, Held, eventually, on_every_type};

on_every_type!(
    a_panic_is_returned_with_its_message,
    a_payload_that_is_not_text_is_kept,
    a_panic_can_be_resumed,
    a_panic_in_the_destructor_of_an_ended_future_is_returned,
    a_panic_in_a_destructor_after_a_panic_is_contained,
    a_task_returns_a_panic_if_its_future_and_its_value_both_panic_when_dropped,
    an_unwanted_value_may_panic_when_dropped,
);

/// A simulation fails by default if a detached task panics.
mod unobserved {
    use mtaio_sim::{Explore, Sim};

    use super::the_payload_of_an_unobserved_panic_may_panic_when_dropped;
    use mtaio_test::on_every_real_runtime;

    on_every_real_runtime!(the_payload_of_an_unobserved_panic_may_panic_when_dropped);

    #[test]
    fn the_payload_may_panic_in_a_simulation_too() {
        let explore = Explore::new().allow_unobserved_panics();
        Sim::explore(explore, the_payload_of_an_unobserved_panic_may_panic_when_dropped);
    }
}

/// The panic of a task that must have panicked.
fn panic_of<T>(result: Result<T, JoinError>) -> Panic {
    match result {
        Err(JoinError::Panicked(panic)) => panic,
        Err(other) => panic!("expected a panic, got {other:?}"),
        Ok(_) => panic!("expected a panic, got a value"),
    }
}

async fn a_panic_is_returned_with_its_message<R: Runtime>(rt: R) {
    let number = 7;
    let error = rt.spawn(async move { panic!("number {number}") }).await.map(|(): ()| ());
    let error = error.expect_err("expected a panic");
    assert_eq!(error.to_string(), "the task panicked: number 7");
    assert!(error.is_panicked() && !error.is_cancelled() && !error.is_runtime_gone());
    assert_eq!(panic_of::<()>(Err(error)).message(), "number 7");

    let constant = rt.spawn(async { panic!("just text") }).await.map(|(): ()| ());
    let panic = panic_of(constant);
    assert_eq!(panic.message(), "just text");
    assert_eq!(panic.to_string(), "just text");
}

async fn a_payload_that_is_not_text_is_kept<R: Runtime>(rt: R) {
    let panic = panic_of(rt.spawn(async { panic_any(42_u32) }).await.map(|(): ()| ()));
    assert_eq!(panic.message(), "(a payload that is not text)");
    assert_eq!(panic.into_payload().downcast_ref::<u32>(), Some(&42));
}

async fn a_panic_can_be_resumed<R: Runtime>(rt: R) {
    let panic = panic_of(rt.spawn(async { panic_any(43_u32) }).await.map(|(): ()| ()));
    let resumed = catch_unwind(AssertUnwindSafe(|| -> () { panic.resume() }));
    let payload = resumed.expect_err("expected a panic");
    assert_eq!(payload.downcast_ref::<u32>(), Some(&43));
}

/// Returns its value at the first poll, or panics if it has none. Panics again when it is dropped.
struct Ends<T>(Option<T>, #[allow(dead_code, reason = "only its destructor matters")] Bomb);

impl<T> Ends<T> {
    fn with(value: T) -> Self {
        Self(Some(value), Bomb("in the future's destructor"))
    }
}

impl<T: Unpin> Future for Ends<T> {
    type Output = T;

    fn poll(mut self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<T> {
        match self.0.take() {
            Some(value) => Poll::Ready(value),
            None => panic!("polled again"),
        }
    }
}

async fn a_panic_in_the_destructor_of_an_ended_future_is_returned<R: Runtime>(rt: R) {
    let (held, dropped) = Held::new();
    let panic = panic_of(rt.spawn(Ends::with(held)).await);
    assert_eq!(panic.message(), "in the future's destructor");
    assert!(dropped(), "the value should be dropped");
}

async fn a_panic_in_a_destructor_after_a_panic_is_contained<R: Runtime>(rt: R) {
    let empty = Ends::<()>(None, Bomb("in the future's destructor"));
    let panic = panic_of(rt.spawn(empty).await);
    let told = ["polled again", "in the future's destructor"];
    assert!(told.contains(&panic.message()), "{panic:?}");
}

async fn a_task_returns_a_panic_if_its_future_and_its_value_both_panic_when_dropped<R: Runtime>(
    rt: R,
) {
    let task = rt.spawn(Ends::with(Bomb("in the value's destructor")));
    let handle = task.abort_handle();
    eventually(&rt, "the task ends", || handle.is_finished()).await;
    let told = ["in the future's destructor", "in the value's destructor"];
    let panic = panic_of(task.await);
    assert!(told.contains(&panic.message()), "{panic:?}");
    assert_eq!(rt.spawn(async { 1 }).await.expect("the runtime should keep working"), 1);
}

async fn an_unwanted_value_may_panic_when_dropped<R: Runtime>(rt: R) {
    for detached in [true, false] {
        let slot = Arc::new(Mutex::new(None::<Task<(Bomb, Held)>>));
        let gate = Gate::default();
        let (held, dropped) = Held::new();
        let task = rt.spawn({
            let (slot, gate) = (Arc::clone(&slot), gate.clone());
            async move {
                gate.passed().await;
                // The task drops or detaches its own handle, and then ends.
                let me = slot
                    .lock()
                    .expect("the lock should not be poisoned")
                    .take()
                    .expect("the value should still be present");
                if detached {
                    me.detach();
                } else {
                    drop(me);
                }
                (Bomb("in the value's destructor"), held)
            }
        });
        let handle = task.abort_handle();
        *slot.lock().expect("the lock should not be poisoned") = Some(task);
        gate.open();
        eventually(&rt, "the value is dropped", dropped).await;
        eventually(&rt, "the task has ended", || handle.is_finished()).await;
    }
    assert_eq!(rt.spawn(async { 1 }).await.expect("the runtime should keep working"), 1);
}

async fn the_payload_of_an_unobserved_panic_may_panic_when_dropped<R: Runtime>(rt: R) {
    let gate = Gate::default();
    let task = rt.spawn({
        let gate = gate.clone();
        async move {
            gate.passed().await;
            panic_any(Bomb("in the payload's destructor"));
        }
    });
    let handle = task.abort_handle();
    task.detach();
    gate.open();
    eventually(&rt, "the task has ended", || handle.is_finished()).await;
    assert_eq!(rt.spawn(async { 1 }).await.expect("the runtime should keep working"), 1);
}
