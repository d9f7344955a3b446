//! Loops in which nothing ever waits let other tasks run.

use futures_util::StreamExt;
use mtaio::Runtime;
use mtaio::event::{AnyEvent, EventEmitter, Topics};
use mtaio::queue::Overflow;
use mtaio_test::{lets_others_run, on_every_runtime};

use crate::event::journal::Number;

on_every_runtime!(seeds = 5; emits, events_that_are_read, messages);

/// Repeats its body forever.
macro_rules! endless {
    ($($body:tt)*) => {
        async { loop { $($body)* } }
    };
}

async fn emits<R: Runtime>(rt: R) {
    let emitter = EventEmitter::new();
    lets_others_run(&rt, endless!(emitter.emit(Number(1)).await;)).await;
    emitter.on(async |_: &Number| {});
    lets_others_run(&rt, endless!(emitter.emit(Number(1)).await;)).await;
    lets_others_run(&rt, endless!(emitter.emit_named("number", 1).await;)).await;
    lets_others_run(&rt, endless!(emitter.emit_any(AnyEvent::new(Number(1))).await;)).await;
    lets_others_run(&rt, endless!(emitter.all().on(async |_: &AnyEvent| {}).off().await;)).await;
}

async fn events_that_are_read<R: Runtime>(rt: R) {
    let emitter = EventEmitter::new();
    let mut events = emitter.of::<Number>().stream(Overflow::Block(1)).unwrap();
    let reading = endless! {
        emitter.emit(Number(1)).await;
        assert!(events.next().await.is_some());
    };
    lets_others_run(&rt, reading).await;
}

async fn messages<R: Runtime>(rt: R) {
    let topics = Topics::retaining(1);
    let mut topic = topics.topic("lamp");
    lets_others_run(&rt, endless!(topics.publish("lamp", 1).await.unwrap();)).await;
    lets_others_run(&rt, endless!(topics.publish_retained("lamp", 1).await.unwrap();)).await;
    lets_others_run(&rt, endless!(topics.publish_batch("lamp", vec![1]).await.unwrap();)).await;
    lets_others_run(&rt, endless!(topic.publish(1).await.unwrap();)).await;
    let mut subscriber = topics.subscribe("lamp", Overflow::Latest).unwrap();
    let reading = endless! {
        topics.try_publish("lamp", 1).unwrap();
        subscriber.recv().await.unwrap();
    };
    lets_others_run(&rt, reading).await;
    topics.close();
    lets_others_run(&rt, endless!(subscriber.recv().await;)).await;
}
