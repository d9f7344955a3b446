//! Buffered subscriptions: isolation, overflow, failures, and how they end.

use std::collections::VecDeque;
use std::future::pending;
use std::sync::{Arc, Mutex};

use futures::future::join_all;
use mtaio::batch::BatchWriter;
use mtaio::event::{BufferedSubscription, EventEmitter, Flow};
use mtaio::monitor::Registry;
use mtaio::queue::{Overflow, Queue};
use mtaio::time::Deadline;
use mtaio::{Runtime, RuntimeExt};
use mtaio_test::{
    Bomb, Census, Gate, Held, LONG, WORKER, block_on, done_or_dropped, eventually, in_virtual_time,
    ms, on_every_runtime, poll_once, survives,
};

use crate::event::journal::{Journal, Number, fails};
use crate::queue::below;

on_every_runtime!(
    seeds = 10;
    a_stuck_handler_delays_nobody_and_catches_up,
    failures_and_panics_are_counted_and_reported,
    dropping_the_guard_cancels_the_call_and_discards_the_buffer,
    a_waiting_emit_fails_at_shutdown_but_not_when_the_guard_is_dropped,
    a_shutdown_future_outlives_its_guard,
    the_buffer_is_handled_after_the_emitter_is_dropped,
    a_handler_can_drop_its_own_guard,
    the_handler_inherits_no_deadline,
    concurrent_publishers_keep_their_order_and_every_event_is_counted,
);

in_virtual_time!(
    seeds = 20;
    the_buffer_matches_a_model,
    a_stuck_shutdown_ends_at_its_limit,
    an_idle_subscription_keeps_no_timer,
    a_handler_that_feeds_a_writer_loses_nothing_in_an_outage,
    the_metrics_have_the_names_that_installed_alert_rules_use,
);

/// The events that a handler has started on.
type Seen = Arc<Queue<u32>>;

fn seen() -> Seen {
    Arc::new(Queue::unbounded())
}

fn all(seen: &Seen) -> Vec<u32> {
    seen.try_get_batch(usize::MAX)
}

/// Subscribes a handler that is stuck on event 0 until the gate opens. Records the later events.
async fn stuck<R: Runtime>(
    rt: &R,
    emitter: &EventEmitter,
    overflow: Overflow,
) -> (BufferedSubscription, Seen, Gate) {
    let seen = seen();
    let gate = Gate::default();
    let shared = (Arc::clone(&seen), gate.clone());
    let handler = async move |number: &Number| {
        shared.0.try_put(number.0).unwrap();
        shared.1.passed().await;
    };
    let subscription = emitter.of().subscribe_buffered(rt, overflow, handler).unwrap();

    emitter.emit(Number(0)).await;
    assert_eq!(seen.get().await, Ok(0));
    (subscription, seen, gate)
}

async fn a_stuck_handler_delays_nobody_and_catches_up<R: Runtime>(rt: R) {
    let emitter = EventEmitter::builder().concurrent().build();
    let (slow, seen, gate) = stuck(&rt, &emitter, Overflow::DropOldest(100)).await;
    let even = emitter.of::<Number>().filter(|number| number.0 % 2 == 0);
    let stop = async |_: &Number| Flow::Stop;
    let fast = even.subscribe_buffered(&rt, Overflow::DropOldest(100), stop).unwrap();

    for number in 1..=150 {
        let report = emitter.emit(Number(number)).await;
        assert!(report.is_ok() && !report.stopped);
    }
    fast.shutdown(LONG).await.unwrap();
    let stats = fast.stats();
    assert_eq!((stats.events, stats.dropped), (75, 0), "filtered events should take no room");
    let stats = slow.stats();
    assert_eq!((stats.events, stats.waiting, stats.dropped), (0, 100, 50));

    gate.open();
    eventually(&rt, "it has caught up", || slow.stats().events == 101).await;
    emitter.emit(Number(151)).await;
    slow.shutdown(LONG).await.unwrap();
    assert_eq!(slow.stats().dropped, 50);
    assert_eq!(all(&seen), Vec::from_iter(51..=151));
}

async fn failures_and_panics_are_counted_and_reported<R: Runtime>(rt: R) {
    let journal = Journal::default();
    let errors = journal.clone();
    let emitter = EventEmitter::builder()
        .on_error(move |event, failure| {
            errors.note(format!("{} {failure}", event.get::<Number>().unwrap().0));
            fails("a hook, on purpose");
        })
        .build();
    emitter.on(async |_: &Number| {});
    let handler = async |number: &Number| {
        if number.0 == 2 {
            fails("on purpose");
        }
        if number.0 == 1 { Err("no") } else { Ok(()) }
    };
    let subscription = emitter.of().subscribe_buffered(&rt, Overflow::Block(1), handler).unwrap();

    for number in 0..4 {
        assert!(emitter.emit(Number(number)).await.is_ok());
    }
    let error = subscription.shutdown(LONG).await.unwrap_err();
    assert_eq!(error.to_string(), "not all events were handled: 2 failed, 0 unfinished");
    assert_eq!(std::error::Error::source(&error).unwrap().to_string(), "no");
    assert_eq!((subscription.stats().events, subscription.stats().failed), (4, 2));
    let id = subscription.id();
    assert_eq!(
        journal.take(),
        [format!("1 handler {id} failed: no"), format!("2 handler {id} panicked: on purpose")]
    );
}

async fn dropping_the_guard_cancels_the_call_and_discards_the_buffer<R: Runtime>(rt: R) {
    let emitter = EventEmitter::new();
    let calls = Census::default();
    let census = calls.clone();
    let handler = async move |_: &(Held, Option<Bomb>)| {
        let _call = census.enter();
        pending::<()>().await;
    };
    let view = emitter.named("held");
    let subscription = view.subscribe_buffered(&rt, Overflow::Block(9), handler).unwrap();

    let mut are_dropped = Vec::new();
    for bomb in [None, Some(Bomb("an event, on purpose")), None] {
        let (held, is_dropped) = Held::new();
        are_dropped.push(is_dropped);
        emitter.emit_named("held", (held, bomb)).await;
    }
    eventually(&rt, "a call runs", || calls.now() == 1).await;

    drop(subscription);
    assert_eq!(emitter.stats().listeners, 0);
    assert!(are_dropped[1]() && are_dropped[2](), "the buffer should be discarded immediately");
    eventually(&rt, "the call is cancelled", || calls.now() == 0 && are_dropped[0]()).await;
}

async fn a_waiting_emit_fails_at_shutdown_but_not_when_the_guard_is_dropped<R: Runtime>(rt: R) {
    let emitter = EventEmitter::new();
    let (subscription, seen, gate) = stuck(&rt, &emitter, Overflow::Block(1)).await;
    emitter.emit(Number(1)).await;
    let mut waiting = Box::pin(emitter.emit(Number(2)));
    assert!(poll_once(&mut waiting).await.is_pending());
    let shutdown = rt.spawn(subscription.shutdown(LONG));
    let report = waiting.await;
    assert_eq!(report.failures[0].listener, subscription.id());
    assert_eq!(report.failures[0].error.to_string(), "failed: the subscription has ended");
    gate.open();
    shutdown.await.unwrap().unwrap();
    assert_eq!((subscription.stats().events, all(&seen)), (2, vec![1]));

    let (subscription, _, _) = stuck(&rt, &emitter, Overflow::Block(1)).await;
    emitter.emit(Number(1)).await;
    let mut waiting = Box::pin(emitter.emit(Number(2)));
    assert!(poll_once(&mut waiting).await.is_pending());
    drop(subscription);
    assert!(waiting.await.is_ok());
}

async fn a_shutdown_future_outlives_its_guard<R: Runtime>(rt: R) {
    let emitter = EventEmitter::new();
    let (subscription, seen, gate) = stuck(&rt, &emitter, Overflow::Block(9)).await;
    emitter.emit(Number(1)).await;

    drop(subscription.shutdown(LONG));
    assert_eq!(emitter.emit(Number(2)).await.ran, 0, "the call itself should unsubscribe");
    let shutdowns = [subscription.shutdown(LONG), subscription.shutdown(LONG)];
    drop(subscription);
    gate.open();
    join_all(shutdowns).await.into_iter().for_each(Result::unwrap);
    assert_eq!(all(&seen), [1]);
}

async fn the_buffer_is_handled_after_the_emitter_is_dropped<R: Runtime>(rt: R) {
    let emitter = EventEmitter::new();
    let (subscription, seen, gate) = stuck(&rt, &emitter, Overflow::Block(9)).await;
    emitter.emit(Number(1)).await;
    drop(emitter);
    gate.open();
    assert_eq!(seen.get().await, Ok(1));
    eventually(&rt, "the handler is dropped", || Arc::strong_count(&seen) == 1).await;
    subscription.shutdown(LONG).await.unwrap();
    assert_eq!(subscription.stats().events, 2);
}

async fn a_handler_can_drop_its_own_guard<R: Runtime>(rt: R) {
    let emitter = EventEmitter::new();
    let seen = seen();
    let guards = Arc::new(Queue::<BufferedSubscription>::unbounded());
    let shared = (Arc::clone(&seen), Arc::clone(&guards));
    let handler = async move |number: &Number| {
        shared.0.try_put(number.0).unwrap();
        drop(shared.1.get().await);
    };
    let subscription = emitter.of().subscribe_buffered(&rt, Overflow::Block(9), handler).unwrap();

    emitter.emit(Number(0)).await;
    emitter.emit(Number(1)).await;
    guards.try_put(subscription).unwrap();
    eventually(&rt, "the handler is dropped", || Arc::strong_count(&seen) == 1).await;
    assert_eq!(all(&seen), [0]);
}

async fn the_handler_inherits_no_deadline<R: Runtime>(rt: R) {
    let emitter = EventEmitter::new();
    let handler = async |_: &Number| assert!(Deadline::current().is_none());
    let request = async {
        let subscription = emitter.of().subscribe_buffered(&rt, Overflow::Latest, handler).unwrap();
        emitter.emit(Number(0)).await;
        subscription
    };
    let subscription = Deadline::after(&rt, LONG).run(&rt, request).await.unwrap();
    subscription.shutdown(LONG).await.unwrap();
    let stats = subscription.stats();
    assert_eq!((stats.events, stats.failed), (1, 0));
}

async fn concurrent_publishers_keep_their_order_and_every_event_is_counted<R: Runtime>(rt: R) {
    for overflow in [Overflow::Block(2), Overflow::DropOldest(2), Overflow::Error(2)] {
        let emitter = EventEmitter::builder().on_error(|_, _| {}).build();
        let seen = seen();
        let sink = Arc::clone(&seen);
        let handler = async move |number: &Number| sink.try_put(number.0).map(drop);
        let subscription = emitter.of().subscribe_buffered(&rt, overflow, handler).unwrap();

        let publishers = [0..100, 100..200].map(|numbers| {
            let emitter = emitter.clone();
            rt.spawn(async move {
                for number in numbers {
                    emitter.emit(Number(number)).await;
                }
            })
        });
        for publisher in publishers {
            publisher.await.unwrap();
        }

        subscription.shutdown(LONG).await.unwrap();
        let stats = subscription.stats();
        let (first, second): (Vec<_>, Vec<_>) = all(&seen).into_iter().partition(|n| *n < 100);
        assert!(first.is_sorted_by(u32::lt) && second.is_sorted_by(u32::lt), "{overflow:?}");
        assert_eq!((first.len() + second.len()) as u64, stats.events);
        assert_eq!(stats.events + stats.dropped + emitter.stats().failed, 200, "{overflow:?}");
    }
}

async fn the_buffer_matches_a_model<R: Runtime>(rt: R) {
    use Overflow::{DropNewest, DropOldest, Error, Latest};

    for overflow in [DropOldest(3), DropNewest(3), Latest, Error(3)] {
        let emitter = EventEmitter::builder().on_error(|_, _| {}).build();
        let seen = seen();
        let outcomes = Arc::new(Queue::<Result<(), &str>>::unbounded());
        let shared = (Arc::clone(&seen), Arc::clone(&outcomes));
        let handler = async move |number: &Number| {
            shared.0.try_put(number.0).unwrap();
            shared.1.get().await.unwrap()
        };
        let subscription = emitter.of().subscribe_buffered(&rt, overflow, handler).unwrap();

        let mut buffer = VecDeque::new();
        let mut is_running = false;
        let mut expected = subscription.stats();
        for number in 0..40 {
            if is_running && below(&rt, 5) < 2 {
                let outcome = if below(&rt, 3) == 0 { Err("no") } else { Ok(()) };
                outcomes.try_put(outcome).unwrap();
                is_running = false;
                expected.events += 1;
                expected.failed += u64::from(outcome.is_err());
            } else {
                buffer.push_back(number);
                let is_over = buffer.len() > overflow.capacity();
                let is_rejected = is_over && overflow == Error(3);
                match overflow {
                    DropOldest(_) | Latest if is_over => drop(buffer.pop_front()),
                    _ => buffer.truncate(overflow.capacity()),
                }
                expected.dropped += u64::from(is_over && !is_rejected);
                assert_eq!(emitter.emit(Number(number)).await.is_ok(), !is_rejected);
            }

            rt.sleep(ms(1)).await;
            let started = if is_running { None } else { buffer.pop_front() };
            is_running |= started.is_some();
            expected.waiting = buffer.len();
            assert_eq!(all(&seen), Vec::from_iter(started), "{overflow:?}");
            assert_eq!(subscription.stats(), expected, "{overflow:?}");
        }
    }
}

async fn a_stuck_shutdown_ends_at_its_limit<R: Runtime>(rt: R) {
    let emitter = EventEmitter::new();
    let (subscription, seen, _gate) = stuck(&rt, &emitter, Overflow::Block(9)).await;
    emitter.emit(Number(1)).await;
    let begun = rt.now();
    let shutdown = Deadline::after(&rt, ms(1)).attach(subscription.shutdown(ms(5)));
    let error = shutdown.await.unwrap_err();
    assert_eq!((error.failed, error.unfinished, rt.now() - begun), (0, 2, ms(5)));

    assert_eq!(Arc::strong_count(&seen), 1, "the handler should be dropped");
    assert!(seen.is_empty(), "the buffered event should not be handled");
}

async fn a_handler_that_feeds_a_writer_loses_nothing_in_an_outage<R: Runtime>(rt: R) {
    let seen = seen();
    let (sink, clock) = (Arc::clone(&seen), rt.clone());
    let outage = rt.now() + ms(1_000)..rt.now() + ms(6_000);
    let insert = async move |numbers: Vec<u32>| {
        if outage.contains(&clock.now()) {
            return Err("the database is down");
        }
        numbers.into_iter().for_each(|number| assert!(sink.try_put(number).is_ok()));
        Ok(())
    };
    let writer = BatchWriter::builder(&rt, 100).build(insert, |_| false).unwrap();
    let emitter = EventEmitter::new();
    let rows = writer.clone();
    emitter.on(async move |number: &Number| rows.put(number.0).await);

    for number in 0..3_000 {
        assert!(emitter.emit(Number(number)).await.is_ok());
        rt.sleep(ms(10)).await;
    }
    writer.shutdown(LONG).await.unwrap();
    assert_eq!(all(&seen), Vec::from_iter(0..3_000));
}

async fn the_metrics_have_the_names_that_installed_alert_rules_use<R: Runtime>(rt: R) {
    let emitter = EventEmitter::new();
    let fail = async |_: &Number| Err::<(), _>("no");
    let audit = emitter.of().subscribe_buffered(&rt, Overflow::Block(1), fail).unwrap();
    emitter.emit(Number(1)).await;
    audit.shutdown(LONG).await.unwrap_err();

    let registry = Registry::new();
    registry.watch("audit", move || audit.stats()).unwrap();
    let text = registry.render();
    for (counter, count) in [("dropped", 0), ("batches", 1), ("events", 1), ("failed", 1)] {
        let line = format!("mtaio_batch_listener_{counter}_total{{name=\"audit\"}} {count}\n");
        assert!(text.contains(&line), "{text}");
    }
}

#[test]
fn a_cancelled_emit_or_shutdown_loses_no_accepted_event() {
    survives(|rt| async move {
        let emitter = EventEmitter::new();
        let seen = seen();
        let shared = (Arc::clone(&seen), rt.clone());
        let handler = async move |number: &Number| {
            shared.1.sleep(ms(1)).await;
            shared.0.try_put(number.0).unwrap();
        };
        let subscription = emitter.of().subscribe_buffered(&rt, Overflow::Block(1), handler);
        let subscription = Arc::new(subscription.unwrap());

        let accepted = Arc::new(Mutex::new(Vec::new()));
        let shared = (emitter.clone(), Arc::clone(&subscription), Arc::clone(&accepted));
        let worker = rt.spawn_named(WORKER, async move {
            let (emitter, subscription, accepted) = shared;
            for number in 0..4 {
                assert!(emitter.emit(Number(number)).await.is_ok());
                accepted.lock().unwrap().push(number);
            }
            subscription.shutdown(LONG).await.unwrap();
        });
        done_or_dropped(worker.await);

        subscription.shutdown(LONG).await.unwrap();
        assert_eq!(all(&seen), *accepted.lock().unwrap());
    });
}

#[test]
fn a_subscription_ends_with_its_runtime() {
    let executor = Arc::new(smol::Executor::new());
    let rt = mtaio_smol::Smol::new(&executor);
    let emitter = EventEmitter::new();
    let subscribe =
        || emitter.of().subscribe_buffered(&rt, Overflow::Block(1), async |_: &Number| {});
    let before = subscribe().unwrap();
    assert!(block_on(emitter.emit(Number(1))).is_ok());

    drop(executor);
    let after = subscribe().unwrap();
    assert_eq!(block_on(emitter.emit(Number(2))).failed(), 2, "lost events should be reported");
    assert_eq!(block_on(before.shutdown(LONG)).unwrap_err().unfinished, 1);
    block_on(after.shutdown(LONG)).unwrap();
}

async fn an_idle_subscription_keeps_no_timer<R: Runtime>(rt: R) {
    let counter = mtaio_test::TimerCounter::new(&rt);
    let emitter = EventEmitter::new();
    let clock = rt.clone();
    let handler = async move |_: &Number| clock.sleep(ms(1)).await;
    let numbers = emitter.of::<Number>();
    let subscription = numbers.subscribe_buffered(&counter, Overflow::Block(1), handler).unwrap();

    emitter.emit(Number(1)).await;
    rt.sleep(ms(10)).await;
    assert_eq!((subscription.stats().events, counter.live()), (1, 0));
}
