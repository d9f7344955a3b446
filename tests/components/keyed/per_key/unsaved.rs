//! Components that hold data for a sink that is down.

#![allow(clippy::unwrap_used, reason = "a test may fail")]

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::SeqCst};
use std::time::Duration;

use anyhow::{Result, ensure};
use mtaio::batch::{BatchWriter, Debouncer};
use mtaio::keyed::PerKey;
use mtaio::{Instant, Runtime, RuntimeExt};
use mtaio_test::in_virtual_time;

const MINUTE: Duration = Duration::from_mins(1);

/// It is down for an hour, which is much longer than keys may be idle.
#[derive(Clone)]
struct Sink<R> {
    rt: R,
    recovers: Instant,
    stored: Arc<AtomicUsize>,
}

impl<R: Runtime> Sink<R> {
    fn new(rt: &R) -> Self {
        Self { rt: rt.clone(), recovers: rt.now() + 60 * MINUTE, stored: Arc::default() }
    }

    fn store(&self, items: usize) -> Result<()> {
        ensure!(self.rt.now() >= self.recovers, "down");
        self.stored.fetch_add(items, SeqCst);
        Ok(())
    }
}

/// Looks up the key 0, which evicts the other keys once they are idle.
async fn keep_busy<T>(rt: &impl Runtime, tenants: &PerKey<u32, T>, minutes: u32) {
    for _ in 0..12 * minutes {
        tenants.get(&0).unwrap();
        rt.sleep(MINUTE / 12).await;
    }
}

async fn a_writer_is_kept_while_it_has_pending_items_or_clones<R: Runtime>(rt: R) {
    let sink = Sink::new(&rt);
    let stored = Arc::clone(&sink.stored);
    let writers = PerKey::<u32, _>::builder(&rt).build(move |rt, _| {
        let sink = sink.clone();
        BatchWriter::builder(rt, 10)
            .build(async move |rows: Vec<u32>| sink.store(rows.len()), |_| false)
    });
    let writers = writers.unwrap();
    let clone = BatchWriter::clone(&writers.get(&101).unwrap());
    for tenant in 1..=100 {
        writers.get(&tenant).unwrap().try_put(tenant).unwrap();
    }

    keep_busy(&rt, &writers, 80).await;
    assert_eq!((stored.load(SeqCst), writers.len()), (100, 2));
    drop(clone);
    keep_busy(&rt, &writers, 20).await;
    assert_eq!(writers.len(), 1);
}

async fn one_writer_that_has_lost_a_put_is_kept_so_that_a_shutdown_fails<R: Runtime>(rt: R) {
    let writers = PerKey::<u32, _>::builder(&rt).build(|rt, _| {
        let insert = async |rows: Vec<u32>| rows[0].is_multiple_of(2).then_some(()).ok_or("odd");
        BatchWriter::builder(rt, 10).build(insert, |_| true).map(Arc::new)
    });
    let writers = writers.unwrap();
    for tenant in 1..=100 {
        writers.get(&tenant).unwrap().try_put(tenant).unwrap();
    }

    keep_busy(&rt, &writers, 80).await;
    let mut lost = 0;
    for writer in writers.all_parts() {
        lost += writer.shutdown(MINUTE).await.map_or_else(|error| error.discarded, |()| 0);
    }
    assert_eq!((lost, writers.len()), (1, 2));
}

async fn a_writer_that_was_shut_down_is_evicted_although_it_has_lost_a_put<R: Runtime>(rt: R) {
    let writers = PerKey::<u32, _>::builder(&rt).build(|rt, _| {
        BatchWriter::builder(rt, 10).build(async |_: Vec<u32>| Err::<(), _>("invalid"), |_| true)
    });
    let writers = writers.unwrap();

    // The tenant 1 returns after its shutdown.
    for tenant in [1, 2, 1] {
        writers.get(&tenant).unwrap().try_put(tenant).unwrap();
        keep_busy(&rt, &writers, 20).await;
        writers.get(&tenant).unwrap().shutdown(MINUTE).await.unwrap_err();
        keep_busy(&rt, &writers, 20).await;
    }
}

async fn a_debouncer_is_kept_while_it_has_unsaved_values<R: Runtime>(rt: R) {
    let sink = Sink::new(&rt);
    let stored = Arc::clone(&sink.stored);
    let debouncers = PerKey::<u32, _>::builder(&rt).build(move |rt, _| {
        let sink = sink.clone();
        Debouncer::builder(rt, MINUTE, None).build(async move |_: (u32, u32)| sink.store(1))
    });
    let debouncers = debouncers.unwrap();
    for tenant in 1..=10 {
        debouncers.get(&tenant).unwrap().put(7, 7).unwrap();
    }

    keep_busy(&rt, &debouncers, 50).await;
    let unsaved = debouncers.all_parts().iter().map(|it| it.stats().unsaved).sum::<usize>();
    assert_eq!(unsaved, 10, "a shutdown of all keys should find the values");
    keep_busy(&rt, &debouncers, 50).await;
    assert_eq!((stored.load(SeqCst), debouncers.len()), (10, 1));
}

in_virtual_time!(
    seeds = 3;
    #[ignore = "slow"]
    a_writer_is_kept_while_it_has_pending_items_or_clones,
    one_writer_that_has_lost_a_put_is_kept_so_that_a_shutdown_fails,
    a_writer_that_was_shut_down_is_evicted_although_it_has_lost_a_put,
    a_debouncer_is_kept_while_it_has_unsaved_values,
);
