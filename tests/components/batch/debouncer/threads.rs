//! Invariants for any schedule: on real threads, and with faults and cancellations.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::AtomicU32;
use std::sync::atomic::Ordering::SeqCst;

use futures::future::join_all;
use mtaio::batch::{Debouncer, DebouncerError};
use mtaio::time::Backoff;
use mtaio::{Runtime, RuntimeExt};
use mtaio_test::{
    Census, Host, LONG, Sim, SmolOwn, TokioCurrentThread, WORKER, block_on, done_or_dropped,
    eventually, ms, on_every_runtime, survives, watched,
};

use super::Log;

const KEYS: usize = 4;
const MAX_KEYS: usize = 3;
const DELETED: u32 = 0;

type Rows = [Row; KEYS];

#[derive(Default)]
struct Row {
    value: AtomicU32,
    calls: Census,
}

/// Puts rising values, and returns the last one that was accepted.
async fn write(rt: impl Runtime, debouncer: Debouncer<usize, u32>, key: usize) -> Option<u32> {
    let mut accepted = None;
    for value in 0..12 {
        match debouncer.put(key, value) {
            Ok(()) => accepted = Some(value),
            Err(error) => assert_eq!(error.into_inner(), value),
        }
        assert!(debouncer.stats().unsaved <= MAX_KEYS);
        rt.sleep(ms(rt.entropy() % 4)).await;
    }
    accepted
}

async fn every_newest_value_is_saved_or_returned<R: Runtime>(rt: R) {
    let running: Arc<[Census; KEYS]> = Arc::default();
    let saved = Log::new();
    let shared = (rt.clone(), Arc::clone(&running), saved.clone());
    let builder = Debouncer::builder(&rt, ms(2), ms(5)).max_keys(MAX_KEYS);
    let builder = builder.backoff(Backoff::constant(ms(2)));
    let debouncer = builder.build(async move |(key, value): (usize, u32)| {
        let (rt, running, saved) = shared.clone();
        let _running = running[key].enter();
        rt.sleep(ms(rt.entropy() % 4)).await;
        if rt.entropy() % 3 == 0 {
            return Err("down");
        }
        saved.push((key, value));
        Ok(())
    });
    let debouncer = debouncer.unwrap();

    let writers = [0, 1, 2, 3].map(|key| rt.spawn(write(rt.clone(), debouncer.clone(), key)));
    let (clock, closing) = (rt.clone(), debouncer.clone());
    let closer = rt.spawn_named(WORKER, async move {
        clock.sleep(ms(clock.entropy() % 15)).await;
        let _ = closing.flush(ms(5)).await;
        closing.shutdown(ms(clock.entropy() % 8)).await
    });
    let first = done_or_dropped(closer.await);
    let unsaved = debouncer.shutdown(LONG).await;
    assert!(first.is_none_or(|first| first == unsaved), "both shutdowns should agree");
    assert!(running.iter().all(|calls| calls.now() == 0 && calls.most() <= 1));
    let calls = debouncer.stats().calls;

    let mut newest = BTreeMap::new();
    for (key, value) in saved.all().into_iter().chain(unsaved) {
        assert!(newest.insert(key, value) < Some(value), "key {key} went back to {value}");
    }
    for (key, accepted) in join_all(writers).await.into_iter().enumerate() {
        assert_eq!(newest.get(&key).copied(), accepted.unwrap());
    }
    assert_eq!(debouncer.stats().calls, calls, "no call should start after the shutdown");
}

#[test]
fn nothing_is_lost_under_faults_and_cancellation() {
    survives(every_newest_value_is_saved_or_returned);
}

/// Edits, saves and deletes one row.
async fn edit(rt: impl Runtime, debouncer: Debouncer<usize, u32>, rows: Arc<Rows>, key: usize) {
    let row = &rows[key];
    for value in 1..=6 {
        debouncer.put(key, value).unwrap();
        rt.sleep(ms(rt.entropy() % 5)).await;

        if rt.entropy().is_multiple_of(2) {
            assert!(debouncer.flush_key(&key, LONG * 100).await);
            assert_eq!(row.value.load(SeqCst), value);
        } else {
            delete(&rt, &debouncer, row, key, Some(value)).await;
        }
    }
}

async fn delete(
    rt: &impl Runtime,
    debouncer: &Debouncer<usize, u32>,
    row: &Row,
    key: usize,
    newest: Option<u32>,
) {
    let removed = debouncer.remove(&key).await;
    assert_eq!(row.calls.now(), 0, "the key's call should have ended");
    let stored = row.value.swap(DELETED, SeqCst);
    if let Some(newest) = newest {
        assert_eq!(removed, (stored != newest).then_some(newest));
    }

    rt.sleep(ms(3)).await;
    assert_eq!(row.value.load(SeqCst), DELETED, "no save should restore the row");
}

async fn saved_rows_are_current_and_deleted_rows_stay_deleted<R: Runtime>(rt: R) {
    let rows = Arc::<Rows>::default();
    let running = Census::default();
    let shared = (rt.clone(), Arc::clone(&rows), running.clone());
    let builder =
        Debouncer::builder(&rt, ms(2), None).concurrency(2).backoff(Backoff::constant(ms(1)));
    let debouncer = builder.build(async move |(key, value): (usize, u32)| {
        let (rt, rows, running) = shared.clone();
        let _running = (running.enter(), rows[key].calls.enter());
        rt.sleep(ms(rt.entropy() % 4)).await;
        if rt.entropy() % 3 == 0 {
            return Err("down");
        }
        rows[key].value.store(value, SeqCst);
        Ok(())
    });
    let debouncer = debouncer.unwrap();

    let editor = |key| edit(rt.clone(), debouncer.clone(), Arc::clone(&rows), key);
    let others = [1, 2, 3].map(|key| rt.spawn(editor(key)));
    done_or_dropped(rt.spawn_named(WORKER, editor(0)).await);

    // Wherever the editor was dropped, its key works as before.
    delete(&rt, &debouncer, &rows[0], 0, None).await;
    editor(0).await;
    join_all(others).await.into_iter().for_each(Result::unwrap);

    assert_eq!(debouncer.shutdown(LONG * 100).await, []);
    assert!(running.most() <= 2 && rows.iter().all(|row| row.calls.most() <= 1));
}

#[test]
fn rows_stay_right_under_faults_and_cancellation() {
    survives(saved_rows_are_current_and_deleted_rows_stay_deleted);
}

on_every_runtime!(
    every_newest_value_is_saved_or_returned,
    saved_rows_are_current_and_deleted_rows_stay_deleted,
);

fn outlives<H: Host>(name: &'static str) {
    let (busy, idle) = H::run(async |rt| {
        let hang = async |_: (u32, u32)| std::future::pending::<anyhow::Result<()>>().await;
        let busy = Debouncer::builder(&rt, LONG * 100, None).build(hang).unwrap();
        busy.put(2, 20).unwrap();
        assert_eq!(busy.flush(ms(1)).await, [2]);
        eventually(&rt, "it is called", || busy.stats().calls == 1).await;
        busy.put(1, 10).unwrap();
        (busy, Debouncer::builder(&rt, ms(1), None).build(hang).unwrap())
    });

    watched(name, move || {
        assert_eq!(busy.put(1, 11), Err(DebouncerError::RuntimeGone(11)));
        assert_eq!(block_on(busy.flush(LONG * 100)), [2, 1]);
        assert!(!block_on(busy.flush_key(&2, LONG * 100)));
        assert_eq!(block_on(busy.shutdown(LONG * 100)), [(2, 20), (1, 10)]);
        assert_eq!(block_on(busy.remove(&2)), Some(20));

        assert_eq!(idle.put(3, 30), Err(DebouncerError::RuntimeGone(30)));
        assert_eq!(block_on(idle.shutdown(LONG * 100)), []);
        assert_eq!(idle.stats().rejected, 1);
    });
}

#[test]
fn nothing_hangs_or_is_lost_once_the_runtime_is_gone() {
    outlives::<TokioCurrentThread>("tokio");
    outlives::<SmolOwn>("smol");
    outlives::<Sim>("sim");
}
