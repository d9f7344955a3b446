//! Delayed and periodic emits.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use mtaio::event::EventEmitter;
use mtaio::{Ambient, Runtime, RuntimeExt};
use mtaio_test::{in_virtual_time, ms, on_every_runtime, poll_once};

use crate::event::journal::Number;

on_every_runtime!(seeds = 10; a_timed_emit_outlives_its_callers_deadline);

in_virtual_time!(seeds = 10; a_delayed_emit, a_periodic_emit);

async fn a_delayed_emit<R: Runtime>(rt: R) {
    let emitter = EventEmitter::new();
    emitter.on(async |_: &Number| {});
    let begun = rt.now();
    let task = emitter.emit_after(&rt, ms(20), Number(1));
    let dropped = emitter.emit_after(&rt, ms(10), Number(2));
    drop(dropped);
    assert_eq!(task.await.unwrap().ran, 1);
    assert!(rt.now() - begun >= ms(20));
    assert_eq!(emitter.stats().emitted, 1);
    // Without a delay, and with an endless one.
    assert_eq!(emitter.emit_after(&rt, Duration::ZERO, Number(3)).await.unwrap().ran, 1);
    let mut never = emitter.emit_after(&rt, Duration::MAX, Number(4));
    rt.sleep(ms(20)).await;
    assert!(poll_once(&mut never).await.is_pending());
    drop(never);
    rt.yield_now().await;
    assert_eq!(emitter.stats().emitted, 2);
}

async fn a_periodic_emit<R: Runtime>(rt: R) {
    let (emitter, seen) = (EventEmitter::new(), Arc::new(AtomicU32::new(0)));
    let last = Arc::clone(&seen);
    emitter.on(async move |number: &Number| last.store(number.0, Ordering::SeqCst));
    assert!(emitter.emit_every(&rt, Duration::ZERO, || Number(0)).is_err());
    let mut next = 0;
    let begun = rt.now();
    let third = emitter.wait_for::<Number>(|number| number.0 == 3);
    let ticking = emitter.emit_every(&rt, ms(5), move || {
        next += 1;
        Number(next)
    });
    let ticking = ticking.unwrap();
    assert_eq!(third.await.unwrap().0, 3);
    assert!(rt.now() - begun >= ms(15), "the first emit should come after one period");
    drop(ticking);
    // A busy machine may be late to end the task.
    rt.sleep(ms(20)).await;
    let last = seen.load(Ordering::SeqCst);
    rt.sleep(ms(20)).await;
    assert_eq!(seen.load(Ordering::SeqCst), last, "the emits should have stopped");
}

async fn a_timed_emit_outlives_its_callers_deadline<R: Runtime>(rt: R) {
    let (emitter, hurried) = (EventEmitter::new(), Arc::new(AtomicU32::new(0)));
    let count = Arc::clone(&hurried);
    emitter.on(async move |_: &Number| {
        let has_deadline = Ambient::current().deadline().is_some();
        count.fetch_add(u32::from(has_deadline), Ordering::SeqCst);
    });
    let request = Ambient::current().with_deadline(rt.now());
    let once = request.enter(|| emitter.emit_after(&rt, ms(1), Number(1)));
    assert_eq!(once.await.unwrap().ran, 1);

    let mut last = 1;
    let next = move || {
        last += 1;
        Number(last)
    };
    let third = emitter.wait_for::<Number>(|number| number.0 == 3);
    let ticking = request.enter(|| emitter.emit_every(&rt, ms(1), next)).unwrap();
    assert!(third.await.is_some());
    drop(ticking);
    assert_eq!(hurried.load(Ordering::SeqCst), 0, "no handler should inherit the deadline");
}
