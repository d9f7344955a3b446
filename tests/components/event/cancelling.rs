//! A cancelled emit still invalidates caches, and reports the handlers that it skips.

use std::future::pending;
use std::sync::Arc;

use mtaio::cache::{Invalidate, TtlCache};
use mtaio::event::{EventEmitter, Flow, Priority, View};
use mtaio::{Runtime, RuntimeExt};
use mtaio_test::{on_every_runtime, poll_once};

use crate::event::journal::{Journal, Number};

on_every_runtime!(
    seeds = 5;
    invalidations_run_in_order_also_behind_views_and_pipes,
    a_stopped_event_invalidates_nothing,
    a_pipe_that_was_not_reached_adds_nothing_to_the_history,
    an_emit_that_has_only_yielded_still_invalidates,
    skipped_handlers_are_reported_but_not_called,
    an_invalidation_that_panics_is_reported_and_the_next_runs,
);

type Cache = Arc<TtlCache<u32, u32>>;

const FIRST: Priority = Priority::new(1_000);

/// Returns a cache with the key 1, which each of the `events` clears.
fn cache(rt: &impl Runtime, events: View<Number>, name: &'static str, calls: &Journal) -> Cache {
    let cache = Arc::new(TtlCache::builder(10).build(rt).unwrap());
    cache.insert(1, 10);

    let calls = calls.clone();
    cache.invalidate_on(events, move |_| {
        calls.note(name);
        Invalidate::All
    });
    cache
}

fn reporting(errors: &Journal) -> EventEmitter {
    let errors = errors.clone();
    EventEmitter::builder().on_error(move |_, failure| errors.note(failure)).build()
}

async fn hang(_: &Number) {
    pending::<()>().await;
}

async fn cancel_an_emit(emitter: &EventEmitter) {
    assert!(poll_once(&mut Box::pin(emitter.emit(Number(1)))).await.is_pending());
}

async fn invalidations_run_in_order_also_behind_views_and_pipes<R: Runtime>(rt: R) {
    let calls = Journal::default();
    let emitter = EventEmitter::new();
    let target = EventEmitter::new();
    let all = emitter.of::<Number>().filter(|_| true);
    emitter.pipe(&target);

    let early = cache(&rt, emitter.of(), "early", &calls);
    all.on_with(Priority::HIGH, hang);
    let caches = [
        cache(&rt, all.clone(), "same view", &calls),
        cache(&rt, emitter.of(), "direct", &calls),
        cache(&rt, all.filter(|_| true).filter(|_| true), "nested view", &calls),
        cache(&rt, target.of(), "piped", &calls),
    ];
    let unaffected = cache(&rt, emitter.of().filter(|_| false), "filtered out", &calls);

    cancel_an_emit(&emitter).await;
    assert_eq!(calls.take(), ["early", "same view", "nested view", "direct", "piped"]);
    assert!(early.is_empty() && caches.iter().all(|cache| cache.is_empty()));
    assert_eq!(unaffected.get(&1), Some(10));
    assert_eq!((emitter.stats().in_flight, target.stats().in_flight), (0, 0));
}

async fn a_stopped_event_invalidates_nothing<R: Runtime>(rt: R) {
    let emitter = EventEmitter::builder().concurrent().build();
    emitter.on_with(FIRST, hang);
    emitter.on_with(FIRST, async |_: &Number| Flow::Stop);
    let cache = cache(&rt, emitter.of(), "cache", &Journal::default());

    cancel_an_emit(&emitter).await;
    assert_eq!(cache.get(&1), Some(10));
}

async fn an_emit_that_has_only_yielded_still_invalidates<R: Runtime>(rt: R) {
    let emitter = EventEmitter::new();
    let cache = cache(&rt, emitter.of(), "cache", &Journal::default());

    // One of these emits uses up the task's budget, and is dropped while it yields.
    let emits = rt.spawn(async move {
        for _ in 0..300 {
            cache.insert(1, 10);
            drop(poll_once(&mut Box::pin(emitter.emit(Number(1)))).await);
            assert_eq!(cache.get(&1), None);
        }
    });
    emits.await.unwrap();
}

async fn skipped_handlers_are_reported_but_not_called<R: Runtime>(_: R) {
    let errors = Journal::default();
    let emitter = reporting(&errors);
    let numbers = emitter.of::<Number>();
    let never = async |_: &Number| Err::<(), _>("it should not be called");
    emitter.on(hang);
    let direct = numbers.on_with(Priority::NORMAL.once(), never);
    let in_view = numbers.filter(|_| true).on(never);
    numbers.filter(|_| false).on(never);

    cancel_an_emit(&emitter).await;
    let ids = [direct.id(), in_view.id()];
    let expected = ids.map(|id| format!("handler {id} was skipped because the emit was cancelled"));
    assert_eq!(errors.take(), expected);
    assert!(direct.is_listening(), "a one-shot listener should wait for the next event");
}

async fn an_invalidation_that_panics_is_reported_and_the_next_runs<R: Runtime>(rt: R) {
    let errors = Journal::default();
    let emitter = reporting(&errors);
    let numbers = emitter.of::<Number>().filter(|_| true);
    numbers.on_with(FIRST, hang);
    let faulty: Cache = Arc::new(TtlCache::builder(10).build(&rt).unwrap());
    let listener = faulty.invalidate_on(&numbers, |_| panic!("on purpose"));
    let next = cache(&rt, numbers, "next", &Journal::default());

    cancel_an_emit(&emitter).await;
    assert_eq!(errors.take(), [format!("handler {} panicked: on purpose", listener.id())]);
    assert!(next.is_empty());
}

async fn a_pipe_that_was_not_reached_adds_nothing_to_the_history<R: Runtime>(_: R) {
    let emitter = EventEmitter::new();
    let target = EventEmitter::new();
    target.keep_last("number", 1).unwrap();
    target.emit(Number(0)).await;
    emitter.on_with(FIRST, hang);
    emitter.pipe(&target);

    cancel_an_emit(&emitter).await;
    let kept = target.of::<Number>().recent();
    assert_eq!(Vec::from_iter(kept.iter().map(|number| number.0)), [0]);
}
