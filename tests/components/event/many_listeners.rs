//! Many listeners and subscribers: the time to add and remove them, and the memory that remains.

use allocation_counter::measure;
use mtaio::event::{AnyEvent, EventEmitter, Listener, Topics};
use mtaio::queue::Overflow;
use mtaio_test::{Gate, Wakes, block_on, grows_with_the_work, poll_with};

use crate::event::journal::Number;

/// Adds the listener with this number.
type Listen = fn(&EventEmitter, usize) -> Listener;

/// The kinds of listeners.
const PLACES: [(&str, Listen); 6] = [
    ("one event", |emitter, _| emitter.on(async |_: &Number| {})),
    ("an event each", |emitter, at| {
        emitter.named::<u8>(format!("number.{at}")).on(async |_: &u8| {})
    }),
    ("one pattern", |emitter, _| emitter.matching("number.*").unwrap().on(async |_: &AnyEvent| {})),
    ("a pattern each", |emitter, at| {
        emitter.matching(&format!("number.{at}.#")).unwrap().on(async |_: &AnyEvent| {})
    }),
    ("a view each", |emitter, _| emitter.of::<Number>().filter(|_| true).on(async |_: &Number| {})),
    ("all", |emitter, _| emitter.all().on(async |_: &AnyEvent| {})),
];

fn leave(listeners: impl Iterator<Item = Listener>) {
    // The call itself removes the listener.
    listeners.for_each(|listener| drop(listener.off()));
}

#[test]
#[ignore = "slow"]
fn listeners_cost_the_same_however_many_there_are() {
    for (place, listen) in PLACES {
        let emitter = EventEmitter::new();
        let come = |count| (0..count).map(|at| listen(&emitter, at)).collect::<Vec<_>>();
        grows_with_the_work(place, |count| {
            leave(come(count / 2).into_iter());
            leave(come(count / 2).into_iter().rev());
        });
        assert_eq!(emitter.stats().listeners, 0);
    }
}

#[test]
#[ignore = "slow"]
fn removing_patterns_costs_the_same_however_many_events_there_are() {
    let emitter = EventEmitter::new();
    grows_with_the_work("patterns beside events", |count| {
        let name = |at| format!("number.{at}");
        let events = (0..count).map(|at| emitter.named::<u8>(name(at)).on(async |_: &u8| {}));
        let events: Vec<_> = events.collect();
        let patterns = (0..count).map(|at| emitter.matching(&name(at)).unwrap());
        let patterns: Vec<_> = patterns.map(|view| view.on(async |_: &AnyEvent| {})).collect();
        for at in 0..count {
            assert_eq!(block_on(emitter.emit_named(name(at), 1_u8)).ran, 2);
        }
        leave(patterns.into_iter().chain(events));
    });
}

#[test]
fn concurrent_calls_cost_the_same_however_many_wait() {
    grows_with_the_work("concurrent calls", |count| {
        let emitter = EventEmitter::builder().concurrent().build();
        let gates: Vec<_> = (0..count).map(|_| Gate::default()).collect();
        for gate in gates.clone() {
            emitter.on(async move |_: &Number| gate.passed().await);
        }
        let (mut emit, wakes) = (Box::pin(emitter.emit(Number(1))), Wakes::new());
        assert!(poll_with(emit.as_mut(), &wakes).is_pending());
        for (opened, gate) in (1..).zip(&gates) {
            gate.open();
            assert_eq!(poll_with(emit.as_mut(), &wakes).is_ready(), opened == count);
        }
    });
}

#[test]
#[ignore = "slow"]
fn subscribers_cost_the_same_however_many_there_are() {
    let topics = Topics::retaining(usize::MAX);
    grows_with_the_work("one topic", |count| {
        let subscribe = |_| topics.subscribe("lamp", Overflow::Latest).unwrap();
        drop((0..count).map(subscribe).collect::<Vec<_>>());
    });
    grows_with_the_work("a topic each, which retains its value", |count| {
        for lamp in 0..count {
            block_on(topics.publish_retained(format!("lamp.{lamp}"), lamp)).unwrap();
        }
        let subscribe = |lamp| topics.subscribe(&format!("lamp.{lamp}"), Overflow::Latest).unwrap();
        let mut all: Vec<_> = (0..count).map(subscribe).collect();
        for (lamp, subscriber) in all.iter_mut().enumerate() {
            assert_eq!(*block_on(subscriber.recv()).unwrap(), lamp);
        }
    });
}

#[test]
#[ignore = "slow"]
fn removed_listeners_take_no_memory() {
    for (place, listen) in PLACES {
        let emitter = EventEmitter::new();
        let left = measure(|| {
            let mut all: Vec<_> = (0..20_000).map(|at| listen(&emitter, at)).collect();
            block_on(emitter.emit(Number(1)));
            // The last listener stays.
            let last = all.pop().unwrap();
            leave(all.into_iter());
            assert!(last.is_listening());
        });
        assert!(left.bytes_current < 16_384, "{place}: {} bytes", left.bytes_current);
    }
}

#[test]
fn dropped_subscribers_take_no_memory() {
    let topics = Topics::new();
    let left = measure(|| {
        let subscribe = |at| topics.subscribe(&format!("lamp.{at}"), Overflow::Latest).unwrap();
        let all: Vec<_> = (0..20_000).map(subscribe).collect();
        block_on(topics.publish("lamp.1", 1)).unwrap();
        drop(all);
    });
    assert!(left.bytes_current < 16_384, "{} bytes", left.bytes_current);
}
