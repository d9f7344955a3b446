use std::assert_matches;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::SystemTime;

use mtaio::batch::{Debouncer, DebouncerBuilder, DebouncerError};
use mtaio::time::Backoff;
use mtaio::{Instant, Runtime, TaskName};
use mtaio_threads::{Counter, MS, NEVER, Result, Rt, check, on_threads, race, switch};

/// One row, whose saves must not overlap. Its value starts at 0.
#[derive(Clone, Default)]
struct Row {
    value: Arc<AtomicU32>,
    saving: Counter,
}

impl Row {
    fn autosave(&self, builder: DebouncerBuilder<u32, u32>) -> Result<Debouncer<u32, u32>> {
        let row = self.clone();
        Ok(builder.build(async move |(_, value): (u32, u32)| {
            row.saving.assert_exclusive();
            row.value.store(value, Ordering::SeqCst);
            Ok::<_, String>(())
        })?)
    }

    fn get(&self) -> u32 {
        self.value.load(Ordering::SeqCst)
    }

    /// Returns the value that it had.
    fn delete(&self) -> u32 {
        self.value.swap(0, Ordering::SeqCst)
    }
}

#[test]
fn first_puts_of_one_key_share_one_entry() {
    check(async |rt| {
        let row = Row::default();
        let autosave = row.autosave(Debouncer::builder(&rt, NEVER, None))?;

        on_threads([1, 2], async |value| autosave.put(7, value).unwrap());
        assert!(autosave.flush(NEVER).await.is_empty());
        assert_eq!((autosave.stats().puts, autosave.stats().calls), (2, 1));
        Ok(())
    });
}

#[test]
fn a_put_during_a_shutdown_is_saved_or_rejected() {
    check(async |rt| {
        let row = Row::default();
        let autosave = row.autosave(Debouncer::builder(&rt, NEVER, None))?;

        let (put, (unsaved, stored)) =
            race!(autosave.put(7, 1), (autosave.shutdown(NEVER).await, row.get()));
        assert_eq!(unsaved, []);
        assert_matches!((put, stored), (Ok(()), 1) | (Err(DebouncerError::ShutDown(1)), 0));
        Ok(())
    });
}

#[test]
fn no_save_follows_a_removal() {
    check(async |rt| {
        let row = Row::default();
        let autosave = row.autosave(Debouncer::builder(&rt, MS, None))?;
        autosave.put(7, 1)?;

        race!(assert!(autosave.flush(NEVER).await.is_empty()), {
            let removed = autosave.remove(&7).await;
            assert_matches!((removed, row.delete()), (Some(1), 0) | (None, 1));
        });
        assert_eq!(autosave.shutdown(NEVER).await, []);
        assert_eq!(row.get(), 0);
        Ok(())
    });
}

#[test]
fn a_put_during_a_removal_is_saved_or_returned() {
    check(async |rt| {
        let row = Row::default();
        let autosave = row.autosave(Debouncer::builder(&rt, MS, None))?;
        autosave.put(7, 1)?;

        let (removed, ()) = race!(autosave.remove(&7).await, autosave.put(7, 2).unwrap());
        assert_eq!(autosave.shutdown(NEVER).await, []);
        assert_ne!(removed == Some(2), row.get() == 2);
        Ok(())
    });
}

#[test]
fn flushing_a_key_waits_for_its_own_value() {
    check(async |rt| {
        let row = Row::default();
        let autosave = row.autosave(Debouncer::builder(&rt, NEVER, None))?;
        autosave.put(7, 1)?;

        // The flush may not cover this put, and must end although the key stays unsaved.
        let (stored, put) =
            race!(autosave.flush_key(&7, NEVER).await.then(|| row.get()), autosave.put(7, 2));
        assert_matches!((stored, put), (Some(1 | 2), Ok(())));

        assert!(autosave.flush_key(&7, NEVER).await);
        assert_eq!(row.get(), 2);
        Ok(())
    });
}

#[test]
fn flushing_a_key_ends_the_backoff_after_a_call_that_was_running() {
    check(async |rt| {
        let calls = Counter::default();
        let counted = calls.clone();
        let autosave = Debouncer::builder(&rt, MS, None).backoff(Backoff::constant(NEVER));
        let autosave = autosave.build(async move |_: (u32, u32)| {
            let call = counted.increment();
            switch();
            if call == 1 { Err("down") } else { Ok(()) }
        })?;
        autosave.put(7, 1)?;

        switch();
        if calls.get() == 1 {
            assert!(autosave.flush_key(&7, NEVER).await);
        }
        autosave.remove(&7).await;
        Ok(())
    });
}

#[test]
fn a_removed_key_passes_its_turn_on() {
    check(async |rt| {
        // All keys write to one row, so no two calls may overlap.
        let autosave =
            Row::default().autosave(Debouncer::builder(&rt, NEVER, None).concurrency(1))?;
        for key in [1, 2, 3] {
            autosave.put(key, key)?;
        }

        race!(autosave.remove(&2).await, assert!(autosave.flush(NEVER).await.is_empty()));
        Ok(())
    });
}

#[test]
fn a_failed_spawn_affects_only_its_own_put() {
    check(async |rt| {
        let row = Row::default();
        let rt = DropsFirstTask { rt, spawns: Counter::default() };
        let autosave = row.autosave(Debouncer::builder(&rt, NEVER, None))?;

        let puts = on_threads([1, 2], async |value| autosave.put(7, value).map(|()| value));
        assert!(autosave.flush_key(&7, NEVER).await);
        assert!(puts.contains(&Ok(row.get())), "{puts:?}");

        autosave.put(7, 3)?;
        assert_eq!(autosave.shutdown(NEVER).await, []);
        Ok(())
    });
}

/// Acts like `CurrentTokio` when its first caller is a thread outside tokio.
#[derive(Clone)]
struct DropsFirstTask {
    rt: Rt,
    spawns: Counter,
}

impl Runtime for DropsFirstTask {
    type Sleep = <Rt as Runtime>::Sleep;

    fn now(&self) -> Instant {
        self.rt.now()
    }

    fn wall_clock(&self) -> SystemTime {
        self.rt.wall_clock()
    }

    fn entropy(&self) -> u64 {
        self.rt.entropy()
    }

    fn id_entropy(&self) -> u64 {
        self.rt.id_entropy()
    }

    fn sleep_until(&self, at: Instant) -> Self::Sleep {
        self.rt.sleep_until(at)
    }

    fn spawn_detached<F: Future<Output = ()> + Send + 'static>(&self, name: TaskName, future: F) {
        if self.spawns.increment() > 1 {
            self.rt.spawn_detached(name, future);
        }
    }

    fn spawn_blocking(&self, job: Box<dyn FnOnce() + Send>) {
        self.rt.spawn_blocking(job);
    }
}
