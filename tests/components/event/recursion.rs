//! Handlers that endlessly emit each other's events.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::SeqCst};
use std::time::Duration;

use mtaio::event::{EventEmitter, Failure, RecursionError};
use mtaio::policy::{CircuitBreaker, Policy, Retry};
use mtaio::{Runtime, RuntimeExt};
use mtaio_test::{LONG, on_every_runtime};

use crate::event::journal::{Journal, Number, Text};

on_every_runtime!(
    seeds = 10;
    a_ring_of_events_ends_with_an_error,
    a_ring_through_views_pipes_and_waits_ends_too,
    a_ring_with_a_policy_in_each_handler_leaves_room_on_the_stack,
    a_ring_of_tasks_goes_on,
);

/// An emitter whose errors are recorded.
fn noting(journal: &Journal) -> EventEmitter {
    let notes = journal.clone();
    let builder = EventEmitter::builder().on_error(move |_: &_, failure: &Failure| {
        let error = failure.error.downcast_ref::<RecursionError>().unwrap();
        // In a release build, emits need less stack.
        assert!(error.depth > 30, "{error}");
        notes.note("too deep");
    });
    builder.build()
}

/// An address on the stack of this thread.
#[inline(never)]
fn stack() -> usize {
    let local = 0_u8;
    (&raw const local).addr()
}

async fn a_ring_of_events_ends_with_an_error<R: Runtime>(_rt: R) {
    let journal = Journal::default();
    let emitter = noting(&journal);
    let calls = Arc::new(AtomicUsize::new(0));
    let (weak, count) = (emitter.downgrade(), Arc::clone(&calls));
    emitter.on(async move |number: &Number| {
        count.fetch_add(1, SeqCst);
        if let Some(emitter) = weak.upgrade() {
            emitter.emit(Text(number.0.to_string())).await;
        }
    });
    let weak = emitter.downgrade();
    emitter.on(async move |text: &Text| {
        if let Some(emitter) = weak.upgrade() {
            emitter.emit(Number(text.0.len() as u32)).await;
        }
    });
    let report = emitter.emit(Number(1)).await;
    assert_eq!((report.ran, report.failed()), (1, 0), "the handler itself should not fail");
    assert_eq!(journal.take(), ["too deep"]);
    assert_eq!(emitter.stats().failed, 1);
    assert!(calls.load(SeqCst) > 30, "{calls:?}");
    // The thread is free for other events.
    assert_eq!(emitter.emit(Number(1)).await.ran, 1);
}

async fn a_ring_through_views_pipes_and_waits_ends_too<R: Runtime>(rt: R) {
    let journal = Journal::default();
    let [from, to] = [noting(&journal), noting(&journal)];
    from.of::<Number>().filter(|_| true).map(|number| Text(number.0.to_string())).pipe(&to);
    let weak = from.downgrade();
    to.on(async move |_: &Text| {
        rt.yield_now().await;
        if let Some(emitter) = weak.upgrade() {
            emitter.emit(Number(1)).await;
        }
    });
    from.emit(Number(1)).await;
    assert_eq!(journal.take(), ["too deep"]);
}

/// The threads of most runtimes have 2 MiB of stack.
async fn a_ring_with_a_policy_in_each_handler_leaves_room_on_the_stack<R: Runtime>(rt: R) {
    let journal = Journal::default();
    let emitter = noting(&journal);
    let retry = Retry::constant(Duration::from_millis(1)).any_error().build().unwrap();
    let breaker = CircuitBreaker::builder(&rt).build().unwrap();
    let policy = Policy::builder(&rt).retry(retry).breaker(&breaker).timeout(LONG);
    let policy = policy.build().unwrap();
    let deepest = Arc::new(AtomicUsize::new(usize::MAX));
    let (weak, lowest) = (emitter.downgrade(), Arc::clone(&deepest));
    emitter.on(async move |number: &Number| {
        lowest.fetch_min(stack(), SeqCst);
        let next = Number(number.0 + 1);
        let emitted = policy.run(async |_| Ok::<_, String>(weak.emit(next.clone()).await)).await;
        assert!(emitted.is_ok());
    });
    let begun = stack();
    emitter.emit(Number(1)).await;
    assert_eq!(journal.take(), ["too deep"]);
    let used = begun - deepest.load(SeqCst);
    assert!(used < 5 << 18, "{used} bytes of stack");
}

/// Each task has its own stack.
async fn a_ring_of_tasks_goes_on<R: Runtime>(rt: R) {
    let journal = Journal::default();
    let emitter = noting(&journal);
    let (weak, inside) = (emitter.downgrade(), rt.clone());
    emitter.on(async move |number: &Number| {
        let next = Number(number.0 + 1);
        if let Some(emitter) = weak.upgrade().filter(|_| next.0 < 1_000) {
            inside.spawn(async move { emitter.emit(next).await }).detach();
        }
    });
    let last = emitter.wait_for(|number: &Number| number.0 == 999);
    emitter.emit(Number(1)).await;
    assert!(last.await.is_some());
    assert_eq!(journal.take(), [""; 0]);
}

#[cfg(target_os = "linux")]
#[test]
fn recursion_uses_most_of_a_small_stack_without_overflowing_it() {
    for (size, usable) in [(1 << 19, 400 << 10), (1 << 20, 900 << 10), (2 << 20, 1_000 << 10)] {
        let thread = std::thread::Builder::new().stack_size(size).spawn(|| {
            let journal = Journal::default();
            let emitter = noting(&journal);
            let weak = emitter.downgrade();
            let deepest = Arc::new(AtomicUsize::new(usize::MAX));
            let lowest = Arc::clone(&deepest);
            emitter.on(async move |number: &Number| {
                lowest.fetch_min(stack(), SeqCst);
                weak.emit(number.clone()).await;
            });

            mtaio_test::block_on(emitter.emit(Number(1)));
            assert_eq!(journal.take(), ["too deep"]);
            stack() - deepest.load(SeqCst)
        });
        let used = thread.unwrap().join().unwrap();
        assert!(used > usable, "only {used} of {size} bytes were usable");
    }
}
