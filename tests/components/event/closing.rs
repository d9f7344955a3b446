//! `close` ends an emitter's streams after the events that they hold.

use std::pin::pin;

use futures_util::StreamExt;
use mtaio::event::{EventEmitter, EventStream};
use mtaio::queue::Overflow;
use mtaio::{Runtime, RuntimeExt};
use mtaio_test::{Gate, eventually, on_every_runtime, poll_once};

use crate::event::journal::{Journal, Number};

on_every_runtime!(
    seeds = 20;
    readers_get_the_buffered_events_and_then_end,
    a_later_emit_runs_its_handlers_but_reports_a_failure,
    an_emit_that_waits_for_room_reports_a_failure,
    an_emit_that_is_in_an_earlier_handler_reports_a_failure,
    a_stream_that_is_created_afterwards_has_ended,
    the_end_flows_through_two_stages,
    a_pipe_ends_its_target_only_if_nothing_else_keeps_it_open,
    each_emit_that_races_with_close_is_read_or_reports_a_failure,
);

const ROOM: Overflow = Overflow::Block(4);

async fn read(stream: EventStream<Number>) -> Vec<u32> {
    stream.map(|number| number.0).collect().await
}

async fn readers_get_the_buffered_events_and_then_end<R: Runtime>(rt: R) {
    let emitter = EventEmitter::new();
    let numbers = emitter.of::<Number>();
    let all = numbers.stream(ROOM).unwrap();
    let odd = numbers.filter(|number| number.0 % 2 == 1).stream(ROOM).unwrap();
    let never = numbers.wait_for(|_| false);
    let buffered = numbers.subscribe_buffered(&rt, ROOM, async |_: &Number| {}).unwrap();
    for number in 1..=3 {
        assert!(emitter.emit(Number(number)).await.is_ok());
    }

    emitter.clone().close();
    assert_eq!(read(all).await, [1, 2, 3]);
    assert_eq!(read(odd).await, [1, 3]);
    assert!(never.await.is_none());
    eventually(&rt, "the buffer is handled", || buffered.stats().events == 3).await;
}

async fn a_later_emit_runs_its_handlers_but_reports_a_failure<R: Runtime>(_: R) {
    let emitter = EventEmitter::new();
    let journal = Journal::default();
    let calls = journal.clone();
    emitter.on(async move |number: &Number| calls.note(number.0));
    emitter.close();
    emitter.close();

    let report = emitter.emit(Number(7)).await;
    assert_eq!(journal.take(), ["7"]);
    assert_eq!(report.failed(), 1);
    assert_eq!(report.failures[0].error.to_string(), "failed: the emitter is closed");
}

async fn an_emit_that_waits_for_room_reports_a_failure<R: Runtime>(_: R) {
    let emitter = EventEmitter::new();
    let stream = emitter.of::<Number>().stream(Overflow::Block(1)).unwrap();
    assert!(emitter.emit(Number(1)).await.is_ok());
    let mut waiting = pin!(emitter.emit(Number(2)));
    assert!(poll_once(&mut waiting).await.is_pending());

    emitter.close();
    assert_eq!(read(stream).await, [1]);
    assert_eq!(waiting.await.failed(), 2, "both the stream and the emitter should report it");
}

async fn an_emit_that_is_in_an_earlier_handler_reports_a_failure<R: Runtime>(_: R) {
    let emitter = EventEmitter::new();
    let gate = Gate::default();
    let shared = gate.clone();
    emitter.on(async move |_: &Number| shared.passed().await);
    let stream = emitter.of::<Number>().stream(ROOM).unwrap();
    let mut emit = pin!(emitter.emit(Number(1)));
    assert!(poll_once(&mut emit).await.is_pending());

    emitter.close();
    assert!(read(stream).await.is_empty());
    gate.open();
    assert_eq!(emit.await.failed(), 1);
}

async fn a_stream_that_is_created_afterwards_has_ended<R: Runtime>(_: R) {
    let emitter = EventEmitter::new();
    emitter.close();

    let numbers = emitter.of::<Number>();
    assert_eq!(numbers.stream(ROOM).unwrap().count().await, 0);
    assert_eq!(numbers.filter(|_| true).stream(ROOM).unwrap().count().await, 0);
    assert!(numbers.wait_for(|_| true).await.is_none());
}

async fn the_end_flows_through_two_stages<R: Runtime>(rt: R) {
    let first = EventEmitter::new();
    let second = EventEmitter::new();
    let mut input = first.of::<Number>().stream(ROOM).unwrap();
    let sink = rt.spawn(read(second.of::<Number>().stream(ROOM).unwrap()));
    let output = second.clone();
    let stage = rt.spawn(async move {
        while let Some(number) = input.next().await {
            assert!(output.emit(Number(number.0)).await.is_ok());
        }
        output.close();
    });

    for number in 0..200 {
        assert!(first.emit(Number(number)).await.is_ok());
    }
    first.close();
    stage.await.unwrap();
    assert_eq!(sink.await.unwrap(), Vec::from_iter(0..200));
}

async fn a_pipe_ends_its_target_only_if_nothing_else_keeps_it_open<R: Runtime>(_: R) {
    let source = EventEmitter::new();
    let [kept, dropped] = [(); 2].map(|()| EventEmitter::new());
    let [open, ended] = [&kept, &dropped].map(|target| {
        source.pipe(target);
        target.of::<Number>().stream(ROOM).unwrap()
    });
    drop(dropped);
    assert!(source.emit(Number(1)).await.is_ok());

    source.close();
    assert_eq!(read(ended).await, [1]);
    assert!(kept.emit(Number(2)).await.is_ok());
    kept.close();
    assert_eq!(read(open).await, [1, 2]);
}

async fn each_emit_that_races_with_close_is_read_or_reports_a_failure<R: Runtime>(rt: R) {
    let emitter = EventEmitter::new();
    let reader = rt.spawn(read(emitter.of::<Number>().stream(ROOM).unwrap()));
    let producers = [(); 4].map(|()| {
        let emitter = emitter.clone();
        rt.spawn(async move {
            let mut accepted = 0;
            for number in 0..100 {
                accepted += usize::from(emitter.emit(Number(number)).await.is_ok());
            }
            accepted
        })
    });
    for _ in 0..rt.entropy() % 50 {
        rt.yield_now().await;
    }

    emitter.close();
    let mut accepted = 0;
    for producer in producers {
        accepted += producer.await.unwrap();
    }
    // An emit that overlaps `close` may report a failure although its event is read.
    let read = reader.await.unwrap().len();
    assert!(read >= accepted, "{accepted} events were accepted, but only {read} were read");
}
