//! A repeated emit allocates its event, and nothing for its handlers.

use std::future::poll_fn;
use std::pin::pin;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::task::Poll;

use allocation_counter::measure;
use mtaio::cache::{Invalidate, TtlCache};
use mtaio::event::{AnyEvent, EventEmitter, Topics};
use mtaio::queue::Overflow;
use mtaio_runtime::Coop;
use mtaio_sim::Sim;
use mtaio_test::{Held, Wakes, poll_with};

use crate::event::journal::{Number, Text};

/// Checks that a future is ready in the first poll of a task.
fn now<F: Future>(future: F, wakes: &Arc<Wakes>) {
    Coop::begin_task();
    assert!(poll_with(pin!(future), wakes).is_ready());
}

#[test]
fn an_emit() {
    let (emitter, wakes) = (EventEmitter::new(), Wakes::new());
    let sum = Arc::new(AtomicUsize::new(0));
    for _ in 0..10 {
        let sum = Arc::clone(&sum);
        emitter.on(async move |number: &Number| {
            sum.fetch_add(number.0 as usize, Ordering::Relaxed);
        });
    }
    let emit = || now(emitter.emit(Number(1)), &wakes);
    (0..3).for_each(|_| emit());
    assert_eq!(
        measure(|| (0..100).for_each(|_| emit())).count_total,
        200,
        "allocations with ten listeners"
    );
    let nobody = || now(emitter.emit(Text(String::new())), &wakes);
    assert_eq!(
        measure(|| (0..100).for_each(|_| nobody())).count_total,
        300,
        "allocations without listeners"
    );
    assert_eq!(sum.load(Ordering::Relaxed), 1030);
    // By name.
    emitter.named::<u32>("number").on(async |_: &u32| {});
    let named = || now(emitter.emit_named("number", 1_u32), &wakes);
    (0..3).for_each(|_| named());
    assert_eq!(
        measure(|| (0..100).for_each(|_| named())).count_total,
        200,
        "allocations when emitting by name"
    );
}

/// Each view or emitter that an event enters allocates one step of its route, and no report.
#[test]
fn an_emit_through_a_view_or_a_pipe() {
    let (emitter, target, wakes) = (EventEmitter::new(), EventEmitter::new(), Wakes::new());
    emitter.named::<u32>("passes").filter(|_| true).on(async |_: &u32| {});
    emitter.named::<u32>("is filtered").filter(|_| false).on(async |_: &u32| {});
    emitter.named::<u32>("is piped").pipe(&target);
    target.named::<u32>("is piped").on(async |_: &u32| {});

    let allocations = ["passes", "is filtered", "is piped"].map(|name| {
        let emit = || now(emitter.emit_named(name, 1_u32), &wakes);
        (0..3).for_each(|_| emit());
        measure(emit).count_total
    });
    assert_eq!(allocations, [3, 2, 3]);
    assert_eq!((emitter.stats().ran, target.stats().ran), (4, 4));
}

/// The calls of its handlers are kept for the next emit, but not the event.
#[test]
fn an_event_is_dropped_after_its_emit_unless_it_is_kept() {
    let (emitter, wakes) = (EventEmitter::new(), Wakes::new());
    let kept = Arc::new(Mutex::new(Vec::new()));
    emitter.named::<Arc<Held>>("held").on(async |_: &Arc<Held>| {});
    let keep = Arc::clone(&kept);
    let keeping =
        emitter.all().on(async move |event: &AnyEvent| keep.lock().unwrap().push(event.clone()));
    let emit = || {
        let (held, was_dropped) = Held::new();
        now(emitter.emit_named("held", Arc::new(held)), &wakes);
        was_dropped
    };
    let one = emit();
    assert!(!one(), "the event should be kept");
    let other = emit();
    assert!(!one() && !other());
    kept.lock().unwrap().remove(0);
    assert!(one() && !other(), "only the first event should be dropped");
    assert!(kept.lock().unwrap()[0].get::<Arc<Held>>().is_some());
    kept.lock().unwrap().clear();
    assert!(other());
    now(keeping.off(), &wakes);
    (0..3).for_each(|_| assert!(emit()(), "the event should be dropped immediately"));
}

/// The emitter keeps the calls of its last emit, including those of pattern listeners.
#[test]
fn a_handler_is_dropped_with_its_listener_right_after_an_emit() {
    let (emitter, wakes) = (EventEmitter::new(), Wakes::new());
    let (held, was_dropped) = Held::new();
    let held = Arc::new(held);
    let listener = emitter.all().on(async move |_: &AnyEvent| drop(Arc::clone(&held)));
    (0..2).for_each(|_| now(emitter.emit(Number(1)), &wakes));
    assert!(!was_dropped());
    now(listener.off(), &wakes);
    assert!(was_dropped());
}

async fn wait_once(_: &Number) {
    let mut polls = [Poll::Pending].into_iter();
    poll_fn(|_| polls.next().unwrap_or(Poll::Ready(()))).await;
}

/// An emitter whose emits wait in the first of `listeners` handlers.
fn waiting_emitter(listeners: usize) -> EventEmitter {
    let emitter = EventEmitter::new();
    emitter.on(wait_once);
    for _ in 1..listeners {
        emitter.on(async |_: &Number| {});
    }
    emitter
}

/// Starts all emits before it finishes any.
fn overlap(emitter: &EventEmitter, emits: usize) {
    let wakes = Wakes::new();
    let mut emits = Vec::from_iter((0..emits).map(|_| Box::pin(emitter.emit(Number(1)))));
    for emit in &mut emits {
        Coop::begin_task();
        assert!(poll_with(emit.as_mut(), &wakes).is_pending());
    }
    for emit in &mut emits {
        while poll_with(emit.as_mut(), &wakes).is_pending() {
            Coop::begin_task();
        }
    }
}

#[test]
fn overlapping_emits_reuse_their_calls() {
    let emitter = waiting_emitter(10);
    overlap(&emitter, 16);

    let allocations = measure(|| (0..20).for_each(|_| overlap(&emitter, 16))).count_total;
    assert!(allocations < 20 * 16 * 5, "{allocations} allocations");
}

#[test]
fn the_calls_of_a_burst_are_freed_once_emits_stop_overlapping() {
    let emitter = waiting_emitter(10);
    overlap(&emitter, 2);

    let kept = measure(|| overlap(&emitter, 200)).bytes_current;
    let freed = -measure(|| (0..64 * 64).for_each(|_| overlap(&emitter, 1))).bytes_current;
    assert!(kept > 10_000 && kept - freed < 1_000, "{freed} of {kept} bytes were freed");
}

#[test]
fn the_calls_kept_after_a_burst_are_bounded() {
    let emitter = EventEmitter::new();
    emitter.on(async |number: &Number| {
        let buffer = [0_u8; 10_000];
        wait_once(number).await;
        std::hint::black_box(&buffer);
    });
    overlap(&emitter, 2);

    let kept = measure(|| overlap(&emitter, 100)).bytes_current;
    assert!((10_000..70_000).contains(&kept), "{kept} bytes");
}

#[test]
fn a_handler_is_dropped_with_its_listener_after_overlapping_emits() {
    let emitter = waiting_emitter(1);
    let (held, was_dropped) = Held::new();
    let held = Arc::new(held);
    let listener = emitter.on(async move |_: &Number| drop(Arc::clone(&held)));
    overlap(&emitter, 8);

    now(listener.off(), &Wakes::new());
    assert!(was_dropped());
}

#[test]
fn caches_that_are_dropped_leave_nothing_in_the_emitter() {
    Sim::run(0, |rt| async move {
        let emitter = EventEmitter::new();
        let session = || {
            let cache = Arc::new(TtlCache::<u32, u32>::builder(10).build(&rt).unwrap());
            cache.invalidate_on(emitter.named::<u32>("changed"), |_| Invalidate::All);
        };
        session();

        let measured = measure(|| (0..1_000).for_each(|_| session()));
        assert!(measured.bytes_current < 5_000, "{measured:?}");
    });
}

#[test]
fn invalidations_that_are_removed_leave_nothing_in_the_cache() {
    Sim::run(0, |rt| async move {
        let emitter = EventEmitter::new();
        let cache = Arc::new(TtlCache::<u32, u32>::builder(10).build(&rt).unwrap());
        let session = || cache.invalidate_on(emitter.named::<u32>("changed"), |_| Invalidate::All);

        let measured = measure(|| (0..1_000).for_each(|_| drop(session().guarded())));
        assert!(measured.bytes_current < 5_000, "{measured:?}");
    });
}

#[test]
fn subscribers_that_are_dropped_leave_nothing_of_their_patterns() {
    let topics = Topics::<u32>::new();
    let subscribe = |room| topics.subscribe(&format!("room.{room}.*.#"), Overflow::Latest).unwrap();
    let _lasting = subscribe(0);

    let measured = measure(|| drop(Vec::from_iter((0..10_000).map(subscribe))));
    assert!(measured.bytes_current < 20_000, "{measured:?}");
}

#[test]
fn dropping_a_clone_of_a_closed_emitter_visits_no_listeners() {
    let emitter = EventEmitter::new();
    emitter.named::<u32>("order").on(async |_: &u32| {});
    emitter.close();
    assert_eq!(measure(|| drop(emitter.clone())).count_total, 0);
}
