//! Streams and waits end when the last emitter is dropped.

use std::sync::Arc;

use futures_util::StreamExt;
use mtaio::event::{AnyEvent, EventEmitter, Topics};
use mtaio::queue::Overflow;
use mtaio::{Runtime, RuntimeExt};
use mtaio_test::{eventually, on_every_runtime, poll_once, watched};

use crate::event::journal::{Number, Text};

on_every_runtime!(
    seeds = 20;
    a_kept_view_does_not_keep_readers_waiting,
    piped_events_end_with_their_source,
    a_view_may_be_piped_into_after_its_emitter_is_gone,
    waits_end_once_the_views_are_dropped_too,
    a_wait_ends_if_its_emitter_is_already_gone,
    subscribers_end_with_the_last_publisher,
    readers_get_everything_and_end_whichever_emitter_is_last,
);

const ROOM: Overflow = Overflow::Block(4);

async fn a_kept_view_does_not_keep_readers_waiting<R: Runtime>(rt: R) {
    let emitter = EventEmitter::new();
    let (numbers, all) = (emitter.of::<Number>(), emitter.all());
    let odd = numbers.filter(|number| number.0 % 2 == 1);
    let texts = odd.map(|number| Text(number.0.to_string()));
    let mut streams = (numbers.stream(ROOM).unwrap(), texts.stream(ROOM).unwrap());
    let (waiting, never) = (odd.wait_for(|number| number.0 > 5), all.wait_for(|_| false));
    let buffered = odd.subscribe_buffered(&rt, ROOM, async |_: &Number| {}).unwrap();
    let other = emitter.clone();
    for number in 1..=3 {
        other.emit(Number(number)).await;
    }
    drop(emitter);
    let last = odd.stream(ROOM).unwrap();
    other.emit(Number(4)).await;
    let weak = other.downgrade();
    drop(other);
    assert!(weak.upgrade().is_none(), "a view should not keep the emitter alive");

    assert_eq!(streams.0.by_ref().count().await, 4);
    let texts: Vec<_> = streams.1.by_ref().map(|text| text.0.clone()).collect().await;
    assert_eq!(texts, ["1", "3"]);
    assert_eq!(last.count().await, 0);
    assert!(waiting.await.is_none() && never.await.is_none());
    eventually(&rt, "the buffer is handled", || buffered.stats().events == 2).await;
}

async fn piped_events_end_with_their_source<R: Runtime>(_rt: R) {
    let (from, to, views) = (EventEmitter::new(), EventEmitter::new(), EventEmitter::new());
    let (kept, view) = (from.all(), views.filter(|_| true));
    from.pipe(&to);
    from.pipe(&view);
    let mut at_emitter = to.of::<Number>().stream(ROOM).unwrap();
    let mut at_view = view.stream(ROOM).unwrap();
    drop((to, views));
    from.emit(Number(1)).await;
    assert_eq!(at_emitter.next().await.as_deref(), Some(&Number(1)));
    assert!(at_view.next().await.is_some());
    assert!(poll_once(&mut at_emitter.next()).await.is_pending(), "the stream should stay open");
    drop(from);
    assert!(at_emitter.next().await.is_none() && at_view.next().await.is_none());
    drop((kept, view));
}

async fn a_view_may_be_piped_into_after_its_emitter_is_gone<R: Runtime>(_rt: R) {
    let doubled = EventEmitter::new().of::<Number>().map(|number| Number(2 * number.0));
    let plain = EventEmitter::new().all();
    let mut streams = (doubled.stream(ROOM).unwrap(), plain.stream(ROOM).unwrap());
    let from = EventEmitter::new();
    from.pipe(&doubled);
    from.pipe(&plain);
    from.emit(Number(4)).await;
    assert_eq!(streams.0.next().await.as_deref(), Some(&Number(8)));
    assert_eq!(streams.1.next().await.as_deref().map(AnyEvent::name), Some("number"));
    drop(from);
    assert!(streams.0.next().await.is_none() && streams.1.next().await.is_none());
}

async fn waits_end_once_the_views_are_dropped_too<R: Runtime>(_: R) {
    let numbers = EventEmitter::new().of::<Number>();
    let odd = numbers.filter(|number| number.0 % 2 == 1);
    let (waiting, mut stream) = (numbers.wait_for(|_| true), odd.stream(ROOM).unwrap());
    assert!(poll_once(&mut stream.next()).await.is_pending(), "a pipe should keep the stream open");
    drop((numbers, odd));
    assert!(waiting.await.is_none() && stream.next().await.is_none());
}

async fn readers_get_everything_and_end_whichever_emitter_is_last<R: Runtime>(rt: R) {
    const EVENTS: usize = 8;
    let (emitter, topics) = (EventEmitter::new(), Topics::new());
    let view = emitter.of::<Number>().filter(|_| true);
    let mut events = view.stream(Overflow::Block(2)).unwrap();
    let mut messages = topics.subscribe("number", Overflow::Block(2)).unwrap();
    let emits = [1, 2, 3].map(|number| {
        let (rt, weak, emitter) = (rt.clone(), emitter.downgrade(), emitter.clone());
        let mut topic = topics.topic("number");
        rt.clone().spawn(async move {
            let mut emitter = Some(emitter);
            for _ in 0..EVENTS {
                // Another emitter takes its place, unless this was the last.
                let next = weak.upgrade();
                if rt.entropy() % 2 == 0 {
                    drop(emitter.take());
                }
                emitter = next;
                let emitter = emitter.as_ref().unwrap();
                assert!(emitter.emit(Number(number)).await.is_ok());
                topic.publish(number).await.unwrap();
            }
        })
    });
    drop((emitter, topics));
    let events = rt.spawn(async move { events.by_ref().count().await });
    let messages = rt.spawn(async move { messages.by_ref().count().await });
    for emit in emits {
        emit.await.unwrap();
    }
    assert_eq!((events.await.unwrap(), messages.await.unwrap()), (3 * EVENTS, 3 * EVENTS));
    drop(view);
}

async fn subscribers_end_with_the_last_publisher<R: Runtime>(_rt: R) {
    let topics = Topics::retaining(1);
    topics.publish_retained("lamp", 0).await.unwrap();
    let mut subscriber = topics.subscribe("#", ROOM).unwrap();
    let (other, mut topic) = (topics.clone(), topics.topic("lamp"));
    drop(topics);
    other.publish("lamp", 1).await.unwrap();
    drop(other);
    topic.publish(2).await.unwrap();
    assert_eq!(*subscriber.recv().await.unwrap(), 0);
    assert_eq!(*subscriber.recv().await.unwrap(), 1);
    drop(topic);
    assert_eq!(*subscriber.recv().await.unwrap(), 2, "buffered messages should be read first");
    assert!(subscriber.recv().await.is_none());
}

async fn a_wait_ends_if_its_emitter_is_already_gone<R: Runtime>(_rt: R) {
    let numbers = EventEmitter::new().of::<Number>();
    let odd = numbers.filter(|number| number.0 % 2 == 1);
    assert!(numbers.wait_for(|_| true).await.is_none());
    assert!(odd.wait_for(|_| true).await.is_none());

    let mut revived = odd.wait_for(|_| true);
    let from = EventEmitter::new();
    from.pipe(&numbers);
    assert!(poll_once(&mut revived).await.is_pending());
    from.emit(Number(3)).await;
    assert_eq!(revived.await.as_deref(), Some(&Number(3)));
}

#[test]
fn a_pipe_target_may_unsubscribe_from_its_source_while_that_is_dropped() {
    watched("dropping the source", || {
        let source = EventEmitter::new();
        let target = EventEmitter::new();
        let subscription = Arc::new(source.subscribe(async |_: &Number| {}));
        let weak = Arc::downgrade(&subscription);
        target.on(async move |_: &Text| {
            let _owned = &subscription;
        });
        source.of::<Number>().pipe(&target);

        drop(target);
        assert_eq!(weak.strong_count(), 1, "the pipe should keep its target alive");
        drop(source);
        assert_eq!(weak.strong_count(), 0);
    });
}
