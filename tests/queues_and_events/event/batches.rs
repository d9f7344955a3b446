//! Batches: their size and time limit, full buffers, and the last batch.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use mtaio::event::{AnyEvent, BatchListener, EventEmitter, Priority, SharedEvent};
use mtaio::queue::Overflow;
use mtaio::{Runtime, RuntimeExt};
use mtaio_test::{Gate, LONG, block_on, eventually, ms, on_every_runtime};

use crate::event::journal::{Journal, Number, fails};

on_every_runtime!(
    seeds = 20;
    all_batches_but_the_last_are_full,
    a_backlog_comes_in_full_batches,
    an_emit_waits_for_capacity_or_fails,
    a_failure_is_reported_and_the_next_batch_runs,
    dropping_the_emitter_flushes_the_last_batch,
    a_handler_may_emit_and_end_it,
    batches_work_with_names_patterns_and_views,
    off_flushes_accepted_events_and_releases_waiters,
);

mtaio_test::in_virtual_time!(
    seeds = 20;
    a_batch_does_not_wait_longer_than_it_may,
    events_during_a_running_batch_form_the_next_one,
    a_shutdown_cancels_a_handler_that_hangs,
);

/// The handled batches.
type Seen = Arc<Mutex<Vec<Vec<u32>>>>;

fn taking(seen: &Seen) -> impl for<'a> mtaio::event::Handler<'a, [SharedEvent<Number>]> {
    let seen = Arc::clone(seen);
    async move |numbers: &[SharedEvent<Number>]| {
        seen.lock().unwrap().push(numbers.iter().map(|number| number.0).collect());
    }
}

async fn all_batches_but_the_last_are_full<R: Runtime>(rt: R) {
    let (emitter, seen) = (EventEmitter::new(), Seen::default());
    let numbers = emitter.of::<Number>();
    for (wrong, field) in [
        (numbers.batch(0), "size"),
        (numbers.batch(1).within(ms(0)), "within"),
        (numbers.batch(1).within(Duration::MAX), "within"),
        (numbers.batch(1).buffer(Overflow::Block(0)), "buffer"),
    ] {
        assert_eq!(wrong.on(&rt, taking(&seen)).unwrap_err().field(), field);
    }
    assert_eq!(emitter.stats().listeners, 0);
    let batches = numbers.batch(3).on(&rt, taking(&seen)).unwrap();
    for number in 0..8 {
        let report = emitter.emit(Number(number)).await;
        assert_eq!((report.ran, report.failed()), (1, 0));
    }
    batches.shutdown(LONG).await.unwrap();
    let stats = batches.stats();
    assert_eq!(*seen.lock().unwrap(), [vec![0, 1, 2], vec![3, 4, 5], vec![6, 7]]);
    assert_eq!((stats.batches, stats.events, stats.failed), (3, 8, 0));
    assert_eq!((stats.waiting, stats.dropped, batches.is_listening()), (0, 0, false));
    assert!(!batches.off().await);
    assert_eq!(emitter.emit(Number(9)).await.ran, 0);
}

async fn a_batch_does_not_wait_longer_than_it_may<R: Runtime>(rt: R) {
    let (emitter, seen) = (EventEmitter::new(), Arc::new(Mutex::new(Vec::new())));
    let (see, clock) = (Arc::clone(&seen), rt.clone());
    let handler = async move |numbers: &[SharedEvent<Number>]| {
        see.lock().unwrap().push((numbers.len(), clock.now()));
    };
    let batches = emitter.of::<Number>().batch(10).within(ms(20)).on(&rt, handler).unwrap();
    for round in 1..=2 {
        let begun = rt.now();
        emitter.emit(Number(1)).await;
        rt.sleep(ms(5)).await;
        emitter.emit(Number(2)).await;
        eventually(&rt, "a batch", || seen.lock().unwrap().len() == round).await;
        let (count, at) = seen.lock().unwrap()[round - 1];
        assert!(count <= 2 && at - begun >= ms(20), "the wait should count from the oldest event");
    }
    batches.shutdown(LONG).await.unwrap();
    assert_eq!(batches.stats().events, 4);
}

async fn events_during_a_running_batch_form_the_next_one<R: Runtime>(rt: R) {
    let (emitter, seen, gate) = (EventEmitter::new(), Seen::default(), Gate::default());
    let (see, passes) = (Arc::clone(&seen), gate.clone());
    let handler = async move |numbers: &[SharedEvent<Number>]| {
        passes.passed().await;
        see.lock().unwrap().push(numbers.iter().map(|number| number.0).collect());
    };
    let batches = emitter.of::<Number>().batch(2).within(ms(10)).on(&rt, handler).unwrap();
    for number in 0..3 {
        emitter.emit(Number(number)).await;
    }
    rt.sleep(ms(30)).await;
    gate.open();
    eventually(&rt, "two batches", || batches.stats().batches == 2).await;
    assert_eq!(*seen.lock().unwrap(), [vec![0, 1], vec![2]]);
}

/// Even though all of them are past their time limit.
async fn a_backlog_comes_in_full_batches<R: Runtime>(rt: R) {
    let (emitter, sizes, gate) =
        (EventEmitter::new(), Arc::new(Mutex::new(Vec::new())), Gate::default());
    let (see, passes, begun) = (Arc::clone(&sizes), gate.clone(), Gate::default());
    let begins = begun.clone();
    let handler = async move |numbers: &[SharedEvent<Number>]| {
        begins.open();
        passes.passed().await;
        see.lock().unwrap().push(numbers.len());
    };
    let batches = emitter.of::<Number>().batch(300).within(ms(1)).buffer(Overflow::Block(600));
    let batches = batches.on(&rt, handler).unwrap();
    emitter.emit(Number(0)).await;
    begun.passed().await;
    for number in 1..=600 {
        emitter.emit(Number(number)).await;
    }
    rt.sleep(ms(2)).await;
    gate.open();
    batches.shutdown(LONG).await.unwrap();
    assert_eq!(batches.stats().events, 601);
    assert_eq!(*sizes.lock().unwrap(), [1, 300, 300]);
}

async fn an_emit_waits_for_capacity_or_fails<R: Runtime>(rt: R) {
    for (overflow, dropped, failed, last) in [
        (Overflow::DropOldest(2), 2, 0, vec![3, 4]),
        (Overflow::DropNewest(2), 2, 0, vec![1, 2]),
        (Overflow::Error(2), 0, 2, vec![1, 2]),
    ] {
        let (emitter, seen, gate) = (EventEmitter::new(), Seen::default(), Gate::default());
        let batches = gated(&rt, &emitter, &seen, &gate, 1, Some(overflow)).await;
        let mut failures = 0;
        for number in 1..=4 {
            failures += emitter.emit(Number(number)).await.failed();
        }
        assert_eq!(
            (failures, batches.stats().dropped, batches.stats().waiting),
            (failed, dropped, 2)
        );
        gate.open();
        batches.shutdown(LONG).await.unwrap();
        let seen = seen.lock().unwrap().concat();
        assert_eq!((seen[0], &seen[1..]), (0, &*last), "{overflow:?}");
    }
    // By default the emit waits.
    let (emitter, seen, gate) = (EventEmitter::new(), Seen::default(), Gate::default());
    let batches = gated(&rt, &emitter, &seen, &gate, 1, None).await;
    assert_eq!(emitter.emit(Number(1)).await.ran, 1);
    let waiting = rt.spawn({
        let emitter = emitter.clone();
        async move { emitter.emit(Number(2)).await.ran }
    });
    for _ in 0..5 {
        rt.yield_now().await;
    }
    assert!(!waiting.is_finished(), "the emit should wait for capacity");
    gate.open();
    assert_eq!(waiting.await.unwrap(), 1);
    batches.shutdown(LONG).await.unwrap();
    assert_eq!(seen.lock().unwrap().concat(), [0, 1, 2]);
}

/// A batch listener that is handling its first batch, event 0, until the gate opens.
async fn gated<R: Runtime>(
    rt: &R,
    emitter: &EventEmitter,
    seen: &Seen,
    gate: &Gate,
    size: usize,
    overflow: Option<Overflow>,
) -> BatchListener {
    let (see, passes, begun) = (Arc::clone(seen), gate.clone(), Gate::default());
    let begins = begun.clone();
    let handler = async move |numbers: &[SharedEvent<Number>]| {
        begins.open();
        passes.passed().await;
        see.lock().unwrap().push(numbers.iter().map(|number| number.0).collect());
    };
    let batches = emitter.of::<Number>().batch(size);
    let batches = match overflow {
        Some(overflow) => batches.buffer(overflow),
        None => batches,
    };
    let batches = batches.on(rt, handler).unwrap();
    emitter.emit(Number(0)).await;
    begun.passed().await;
    batches
}

async fn a_failure_is_reported_and_the_next_batch_runs<R: Runtime>(rt: R) {
    let journal = Journal::default();
    let told = journal.clone();
    let emitter = EventEmitter::builder()
        .on_error(move |event, failure| {
            told.note(format!("{:?} {failure}", event.get::<Number>()));
            panic!("on purpose");
        })
        .build();
    let handler = async |numbers: &[SharedEvent<Number>]| {
        match numbers[0].0 {
            0 => return Err("no"),
            2 => fails("on purpose"),
            _ => {}
        }
        Ok(())
    };
    let view = emitter.of::<Number>().filter(|_| true);
    let batches = view.batch(2).priority(Priority::HIGH).on(&rt, handler).unwrap();
    for number in 0..6 {
        assert_eq!(emitter.emit(Number(number)).await.failed(), 0);
    }
    let error = batches.shutdown(LONG).await.unwrap_err();
    assert_eq!(error.to_string(), "not all events were handled: 4 failed, 0 unfinished");
    assert_eq!(std::error::Error::source(&error).unwrap().to_string(), "no");
    assert_eq!((batches.stats().batches, batches.stats().failed), (3, 2));
    let id = batches.id();
    assert_eq!(
        journal.take(),
        [
            format!("Some(Number(0)) handler {id} failed: no"),
            format!("Some(Number(2)) handler {id} panicked: on purpose"),
        ]
    );
}

async fn dropping_the_emitter_flushes_the_last_batch<R: Runtime>(rt: R) {
    let (emitter, seen) = (EventEmitter::new(), Seen::default());
    let batches = emitter.of::<Number>().batch(10).on(&rt, taking(&seen)).unwrap();
    emitter.emit(Number(1)).await;
    emitter.emit(Number(2)).await;
    drop(emitter);
    batches.shutdown(LONG).await.unwrap();
    assert_eq!(batches.stats().batches, 1);
    assert_eq!(*seen.lock().unwrap(), [[1, 2]]);
}

async fn a_handler_may_emit_and_end_it<R: Runtime>(rt: R) {
    let (emitter, own) = (EventEmitter::new(), Arc::new(Mutex::new(None::<BatchListener>)));
    let (weak, itself) = (emitter.downgrade(), Arc::clone(&own));
    let handler = async move |numbers: &[SharedEvent<Number>]| {
        let emitter = weak.upgrade().unwrap();
        match numbers[0].0 {
            0 => {
                let report = emitter.emit(Number(1)).await;
                assert_eq!(report.failed(), 0);
            }
            _ => {
                let itself = itself.lock().unwrap().clone().unwrap();
                assert!(itself.off().await);
            }
        }
    };
    let batches = emitter.of::<Number>().batch(1).on(&rt, handler).unwrap();
    *own.lock().unwrap() = Some(batches.clone());
    emitter.emit(Number(0)).await;
    eventually(&rt, "it ends itself", || !batches.is_listening()).await;
    batches.shutdown(LONG).await.unwrap();
    let stats = batches.stats();
    assert_eq!((stats.batches, stats.failed), (2, 0));
    own.lock().unwrap().take();
}

async fn batches_work_with_names_patterns_and_views<R: Runtime>(rt: R) {
    let (emitter, journal) = (EventEmitter::new(), Journal::default());
    let noting = journal.clone();
    let named = emitter.named::<u32>("sum").batch(2);
    let named = named.on(&rt, async move |sums: &[SharedEvent<u32>]| {
        noting.note(sums.iter().map(|sum| **sum).sum::<u32>());
    });
    let noting = journal.clone();
    let matching = emitter.matching("user.*").unwrap().batch(2);
    let matching = matching.on(&rt, async move |users: &[SharedEvent<AnyEvent>]| {
        let names: Vec<_> = users.iter().map(|user| user.name()).collect();
        noting.note(names.join(" "));
    });
    for event in ["user.login", "user.logout", "user.login.failed"] {
        emitter.emit_named(event, ()).await;
    }
    matching.unwrap().shutdown(LONG).await.unwrap();
    for number in 1..=3_u32 {
        emitter.emit_named("sum", number).await;
    }
    named.unwrap().shutdown(LONG).await.unwrap();
    assert_eq!(journal.take(), ["user.login user.logout", "3", "3"]);
}

async fn off_flushes_accepted_events_and_releases_waiters<R: Runtime>(rt: R) {
    let (emitter, seen, gate) = (EventEmitter::new(), Seen::default(), Gate::default());
    let batches = gated(&rt, &emitter, &seen, &gate, 1, None).await;
    emitter.emit(Number(1)).await;
    let waiting = rt.spawn({
        let emitter = emitter.clone();
        async move { emitter.emit(Number(2)).await }
    });
    eventually(&rt, "it emits", || emitter.stats().emitted == 3).await;
    rt.yield_now().await;
    assert!(batches.off().await);
    let report = waiting.await.unwrap();
    // Or its listener was gone already.
    assert_eq!((report.failed(), report.ran), (report.ran, report.failed()));
    gate.open();
    batches.shutdown(LONG).await.unwrap();
    assert_eq!(seen.lock().unwrap().concat(), [0, 1]);
}

async fn a_shutdown_cancels_a_handler_that_hangs<R: Runtime>(rt: R) {
    let (emitter, seen, gate) = (EventEmitter::new(), Seen::default(), Gate::default());
    let batches = gated(&rt, &emitter, &seen, &gate, 1, Some(Overflow::Block(9))).await;
    emitter.emit(Number(1)).await;
    emitter.emit(Number(2)).await;

    let begun = rt.now();
    for _ in 0..2 {
        let error = batches.shutdown(ms(500)).await.unwrap_err();
        assert_eq!((error.failed, error.unfinished, rt.now() - begun), (0, 3, ms(500)));
    }

    gate.open();
    rt.sleep(LONG).await;
    assert!(seen.lock().unwrap().is_empty(), "no call should run after the shutdown");
}

#[test]
fn a_shutdown_reports_a_partial_batch_that_was_dropped_with_its_runtime() {
    let executor = Arc::new(smol::Executor::new());
    let rt = mtaio_smol::Smol::new(&executor);
    let (emitter, seen) = (EventEmitter::new(), Seen::default());
    let batches = emitter.of::<Number>().batch(2).on(&rt, taking(&seen)).unwrap();
    assert!(block_on(emitter.emit(Number(1))).is_ok());
    while executor.try_tick() {}
    assert_eq!(batches.stats().waiting, 0);

    drop(executor);
    assert_eq!(block_on(batches.shutdown(LONG)).unwrap_err().unfinished, 1);
}

#[test]
fn batching_ends_with_its_runtime() {
    let executor = Arc::new(smol::Executor::new());
    let rt = mtaio_smol::Smol::new(&executor);
    let (emitter, seen) = (EventEmitter::new(), Seen::default());
    let batches = emitter.of::<Number>().batch(2).on(&rt, taking(&seen)).unwrap();
    assert_eq!(block_on(emitter.emit(Number(1))).failed(), 0);
    drop(executor);
    let report = block_on(emitter.emit(Number(2)));
    let told = report.failures[0].error.to_string();
    assert_eq!((report.failed(), &*told), (1, "failed: no batches are made any more"));
    assert_eq!(block_on(batches.shutdown(LONG)).unwrap_err().unfinished, 1);
}
