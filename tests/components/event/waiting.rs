//! Removing a listener while calls start and run.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use std::sync::Mutex;
use std::sync::mpsc::{Receiver, Sender, channel};
use std::task::Poll;
use std::thread;

use futures_util::future::join;
use mtaio::event::{AnyEvent, EventEmitter, Listener};
use mtaio::{Runtime, RuntimeExt};
use mtaio_test::{Gate, Wakes, block_on, on_every_runtime, poll_with};

use crate::event::journal::Number;

on_every_runtime!(
    seeds = 100;
    no_call_begins_after_off,
    off_does_not_wait_for_a_call_that_runs,
);

async fn no_call_begins_after_off<R: Runtime>(rt: R) {
    for concurrent in [false, true] {
        let emitter = match concurrent {
            true => EventEmitter::builder().concurrent().build(),
            false => EventEmitter::new(),
        };
        let (is_off, begun) = (Arc::new(AtomicBool::new(false)), Arc::new(AtomicUsize::new(0)));
        let slow = rt.clone();
        emitter.on(async move |_: &Number| slow.yield_now().await);
        let (off, count) = (Arc::clone(&is_off), Arc::clone(&begun));
        let listener = emitter.on(async move |_: &Number| {
            assert!(!off.load(Ordering::SeqCst), "a handler started after `off`");
            count.fetch_add(1, Ordering::SeqCst);
        });
        let emits = [1, 2, 3].map(|number| {
            let (rt, emitter) = (rt.clone(), emitter.clone());
            rt.clone().spawn(async move {
                for _ in 0..20 {
                    assert_eq!(emitter.emit(Number(number)).await.failed(), 0);
                    rt.yield_now().await;
                }
            })
        });
        for _ in 0..rt.entropy() % 30 {
            rt.yield_now().await;
        }
        assert!(listener.off().await);
        is_off.store(true, Ordering::SeqCst);
        for emit in emits {
            emit.await.expect("no handler should start after `off`");
        }
        assert!(begun.load(Ordering::SeqCst) <= 60);
    }
}

async fn off_does_not_wait_for_a_call_that_runs<R: Runtime>(rt: R) {
    let (emitter, gate) = (EventEmitter::new(), Gate::default());
    let waits = gate.clone();
    let listener = emitter.on(async move |_: &Number| waits.passed().await);
    let running = rt.spawn({
        let emitter = emitter.clone();
        async move { emitter.emit(Number(1)).await.ran }
    });
    rt.yield_now().await;
    listener.off().await;
    gate.open();
    assert!(running.await.unwrap() <= 1);
}

/// A handler whose call is about to start: its clone reports that, and then blocks until the test
/// continues.
struct Beginning {
    tells: Sender<()>,
    waits: Arc<Mutex<Receiver<()>>>,
    /// The first clone is for the memory of calls, the second one for the call.
    copies: Arc<AtomicUsize>,
}

impl Clone for Beginning {
    fn clone(&self) -> Self {
        if self.copies.fetch_add(1, Ordering::SeqCst) == 1 {
            self.tells.send(()).unwrap();
            self.waits.lock().unwrap().recv().unwrap();
        }
        let (tells, waits) = (self.tells.clone(), Arc::clone(&self.waits));
        Self { tells, waits, copies: Arc::clone(&self.copies) }
    }
}

/// On real threads: one thread has found the listener and is about to call it, while another one
/// removes it.
#[test]
fn off_waits_for_a_call_that_another_thread_is_about_to_begin() {
    type Listen = fn(&EventEmitter, Beginning, Arc<AtomicBool>) -> Listener;
    let exact: Listen = |emitter, beginning, begun| {
        emitter.on(async move |_: &Number| {
            let _beginning = &beginning;
            begun.store(true, Ordering::SeqCst);
        })
    };
    let view: Listen = |emitter, beginning, begun| {
        emitter.filter(|_| true).on(async move |_: &AnyEvent| {
            let _beginning = &beginning;
            begun.store(true, Ordering::SeqCst);
        })
    };
    for (listen, concurrent) in [(exact, false), (exact, true), (view, false), (view, true)] {
        let builder = EventEmitter::builder();
        let emitter = if concurrent { builder.concurrent().build() } else { builder.build() };
        let ((tells, told), (go_on, waits)) = (channel(), channel());
        let (copies, begun) = (Arc::default(), Arc::new(AtomicBool::new(false)));
        let beginning = Beginning { tells, waits: Arc::new(Mutex::new(waits)), copies };
        let listener = listen(&emitter, beginning, Arc::clone(&begun));
        thread::scope(|scope| {
            // If the test fails, this ends the other threads.
            let (told, go_on) = (told, go_on);
            let emitting = scope.spawn(|| block_on(emitter.emit(Number(1))).ran);
            told.recv().unwrap();
            let (mut off, wakes) = (Box::pin(listener.off()), Wakes::new());
            assert!(
                poll_with(off.as_mut(), &wakes).is_pending(),
                "`off` should wait for a call that is about to start"
            );
            assert!(!listener.is_listening());
            // A later emit does not call the handler, and `off` does not wait for it.
            let after = block_on(emitter.emit(Number(2)));
            assert_eq!(after.ran, 0);
            // Nor does it wait for a later emit that stays in a call.
            let ((stays, stayed), (leaves, left)) = (channel(), channel::<()>());
            let left = Arc::new(Mutex::new(left));
            let other = emitter.named::<u8>("other").on(async move |_: &u8| {
                stays.send(()).unwrap();
                left.lock().unwrap().recv().unwrap();
            });
            let staying = scope.spawn(|| block_on(emitter.emit_named("other", 1_u8)).ran);
            stayed.recv().unwrap();
            go_on.send(()).unwrap();
            assert!(block_on(off));
            leaves.send(()).unwrap();
            assert_eq!(staying.join().unwrap(), 1);
            block_on(other.off());
            assert!(begun.load(Ordering::SeqCst), "the call should start before `off` returns");
            assert_eq!(emitting.join().unwrap(), 1);
        });
    }
}

/// Concurrent calls of `off` wait for the polls that are running, but not for later ones. Otherwise a
/// handler could wait for its own next poll forever.
#[test]
fn off_waits_for_no_poll_that_begins_later() {
    let emitter = EventEmitter::new();
    let listeners = [0; 3].map(|_| emitter.on(async |_: &Number| {}));
    for (name, listener) in ["one", "other"].into_iter().zip(&listeners) {
        let listener = listener.clone();
        emitter.named::<u8>(name).on(async move |_: &u8| {
            listener.off().await;
        });
    }
    let (weak, last) = (emitter.downgrade(), listeners[2].clone());
    emitter.named::<u8>("outer").on(async move |_: &u8| {
        let emitter = weak.upgrade().unwrap();
        let mut off = Box::pin(last.off());
        assert!(
            poll_with(off.as_mut(), &Wakes::new()).is_pending(),
            "`off` should wait for the current poll"
        );
        let both = [emitter.emit_named("one", 1_u8), emitter.emit_named("other", 1_u8)];
        let [one, other] = both.map(Box::pin);
        let (one, other) = join(one, other).await;
        assert_eq!((one.ran, other.ran), (1, 1));
        assert!(off.await);
    });
    let (mut outer, wakes) = (Box::pin(emitter.emit_named("outer", 1_u8)), Wakes::new());
    let done = (0..10).find_map(|_| match poll_with(outer.as_mut(), &wakes) {
        Poll::Ready(report) => Some(report),
        Poll::Pending => None,
    });
    let report = done.expect("the handler should not deadlock");
    assert_eq!((report.ran, report.failed()), (1, 0));
}
