//! Puts from a thread outside tokio.

use std::thread;

use mtaio::batch::{Debouncer, DebouncerError};
use mtaio::{DynRuntime, Runtime};
use mtaio_test::{Host, LONG, TokioPaused, block_on};
use mtaio_tokio::{CurrentTokio, StrictTokio};

use super::{Log, SECOND};

fn autosave(rt: &impl Runtime) -> (Debouncer<u32, u32>, Log<(u32, u32)>) {
    let saves = Log::new();
    let log = saves.clone();
    let save = async move |pair: (u32, u32)| {
        log.push(pair);
        anyhow::Ok(())
    };
    (Debouncer::builder(rt, SECOND, None).max_keys(2).build(save).unwrap(), saves)
}

fn on_plain_thread<T: Send>(body: impl FnOnce() -> T + Send) -> thread::Result<T> {
    thread::scope(|scope| scope.spawn(body).join())
}

#[test]
fn with_current_tokio_only_its_own_put_of_the_first_key_fails() {
    TokioPaused::run(async |_| {
        let (debouncer, saves) = autosave(&CurrentTokio);
        for _incident in 0..2 {
            let first = on_plain_thread(|| debouncer.put(2, 20));
            assert_eq!(first.unwrap(), Err(DebouncerError::RuntimeGone(20)));

            debouncer.put(1, 10).unwrap();
            let puts = on_plain_thread(|| [debouncer.put(1, 11), debouncer.put(2, 21)]);
            assert_eq!(puts.unwrap(), [Ok(()), Ok(())]);
            assert_eq!(debouncer.flush(LONG).await, [0_u32; 0]);
        }

        assert_eq!(saves.all(), [(1, 11), (2, 21)].repeat(2));
        let stats = debouncer.stats();
        assert_eq!((stats.puts, stats.rejected, stats.unsaved), (8, 2, 0));
    });
}

#[test]
fn with_a_handle_its_put_is_saved() {
    TokioPaused::run(async |rt| {
        let (debouncer, saves) = autosave(&rt);
        on_plain_thread(|| debouncer.put(1, 10)).unwrap().unwrap();
        assert!(debouncer.flush_key(&1, LONG).await);
        assert_eq!(saves.all(), [(1, 10)]);
    });
}

#[test]
fn with_strict_tokio_only_the_first_put_panics_and_shutdown_returns_its_value() {
    TokioPaused::run(async |_| {
        let (debouncer, _) = autosave(&StrictTokio);
        assert!(on_plain_thread(|| debouncer.put(1, 10)).is_err());

        let second = on_plain_thread(|| debouncer.put(2, 20)).unwrap();
        assert_eq!(second, Err(DebouncerError::RuntimeGone(20)));
        assert_eq!(debouncer.put(3, 30), Err(DebouncerError::RuntimeGone(30)));
        assert_eq!(debouncer.shutdown(LONG).await, [(1, 10)]);
    });
}

#[test]
fn with_strict_tokio_no_put_panics_after_one_has_found_the_runtime_gone() {
    let (debouncer, _) = autosave(&StrictTokio);
    let ended = TokioPaused::run(async |_| tokio::runtime::Handle::current());

    let inside = ended.enter();
    assert_eq!(debouncer.put(1, 10), Err(DebouncerError::RuntimeGone(10)));
    drop(inside);
    assert_eq!(debouncer.put(2, 20), Err(DebouncerError::RuntimeGone(20)));
    assert_eq!(block_on(debouncer.shutdown(LONG)), []);
}

#[test]
fn a_type_erased_current_tokio_recovers_too() {
    TokioPaused::run(async |_| {
        let (debouncer, saves) = autosave(&DynRuntime::new(&CurrentTokio));
        assert!(on_plain_thread(|| debouncer.put(1, 10)).unwrap().is_err());

        debouncer.put(1, 11).unwrap();
        assert!(debouncer.flush_key(&1, LONG).await);
        assert_eq!(saves.all(), [(1, 11)]);
    });
}

#[test]
fn a_task_that_its_runtime_has_dropped_is_not_respawned() {
    let (debouncer, saves) = autosave(&CurrentTokio);
    TokioPaused::run(async |_| debouncer.put(1, 10).unwrap());

    TokioPaused::run(async |_| {
        assert_eq!(debouncer.put(1, 11), Err(DebouncerError::RuntimeGone(11)));
        assert_eq!(debouncer.shutdown(LONG).await, [(1, 10)]);
    });
    assert_eq!(saves.all(), []);
}
