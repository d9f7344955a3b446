//! Items of a source that have many outputs, in concurrent batches.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex};

use allocation_counter::measure;
use mtaio::pipeline::{Batch, Emit, Parallel, RunEnd, Transform, pipeline};
use mtaio::policy::Retry;
use mtaio::{CancellationToken, Runtime, RuntimeExt};
use mtaio_sim::Sim;
use mtaio_test::{WORKER, done_or_dropped, ms, survives};

use super::{Queue, assert_conserved};

type Stored = Arc<Mutex<BTreeSet<(u64, u64)>>>;

const CHUNKS: u64 = 3;

/// Splits files into chunks, and stores them with calls that fail or lose a lease.
async fn ingest(rt: Sim, queue: Queue, stored: Stored, stop: CancellationToken) {
    let (clock, leases) = (rt.clone(), queue.clone());
    let read = async move |chunk: (u64, u64)| {
        clock.sleep(ms(clock.entropy() % 3)).await;
        if clock.entropy() % 24 == 0 {
            leases.lose(chunk.0);
            clock.sleep(ms(5)).await;
            unreachable!("the call should be dropped with its lease");
        }
        Ok::<_, String>(chunk)
    };
    let clock = rt.clone();
    let write = async move |batch: Vec<(u64, u64)>| {
        clock.sleep(ms(clock.entropy() % 4)).await;
        let mut stored = stored.lock().expect("the lock should not be poisoned");
        let store = |chunk| match clock.entropy() % 4 {
            0 => Err("busy".to_owned()),
            _ => Ok(stored.insert(chunk)),
        };
        batch.into_iter().map(store).collect::<Vec<_>>()
    };
    let ingestion = pipeline::<String>()
        .flat_map(|file: u64| (0..CHUNKS).map(move |chunk| (file, chunk)))
        .map_async(Parallel::ordered(2).lookahead(4), read)
        .batch_each(Batch::size(2).within(ms(2)).concurrency(2), write)
        .by_key(2, |(file, _)| file % 3)
        .retry(
            &rt,
            Retry::constant(ms(1)).max_attempts(2).any_error().build().expect("valid settings"),
        )
        .build()
        .expect("valid settings");

    let report = ingestion.serve(&rt, &queue).until(&stop).drain_within(ms(2)).await;
    assert_conserved(&report);
    assert!(report.end == RunEnd::Finished || stop.is_cancelled());
    assert_eq!(report.given_up, 0);
}

#[test]
fn a_file_is_finished_once_and_only_with_all_of_its_chunks() {
    survives(|rt: Sim| async move {
        let (queue, stored) = (Queue::new(&rt, 0..4), Stored::default());
        let stop = CancellationToken::new();
        let serve = |name: &'static str, stop| {
            rt.spawn_named(name, ingest(rt.clone(), queue.clone(), Arc::clone(&stored), stop))
        };
        let workers = [serve(WORKER, stop.clone()), serve("other", CancellationToken::new())];
        rt.sleep(ms(rt.entropy() % 20)).await;
        stop.cancel();
        for worker in workers {
            done_or_dropped(worker.await);
        }

        assert_eq!(queue.finished(), [0, 1, 2, 3]);
        assert_eq!(stored.lock().unwrap().len() as u64, 4 * CHUNKS);
        assert!(queue.state().leased.is_empty());
    });
}

#[derive(Clone)]
struct Unbatch;

impl Transform<Vec<u64>> for Unbatch {
    type Out = u64;
    type Err = String;

    async fn push(&mut self, batch: Vec<u64>, out: &mut Emit<u64>) -> Result<(), String> {
        out.extend(batch);
        Ok(())
    }

    async fn finish(&mut self, _: &mut Emit<u64>) -> Result<(), String> {
        Ok(())
    }
}

#[test]
fn the_memory_per_item_does_not_grow_with_the_fan_out() {
    let bytes_per_item = |size, has_transform| {
        let measured = measure(|| {
            Sim::run(0, |rt| async move {
                let same = async |batch: Vec<u64>| Ok::<_, String>(batch);
                let last = async |_: u64| Ok::<_, String>(());
                let batches = pipeline::<String>().batch(Batch::size(size).within(ms(9)), same);
                let work = if has_transform {
                    batches.transform(Unbatch).then(last).build().unwrap().boxed()
                } else {
                    batches.flat_map(|batch| batch).then(last).build().unwrap().boxed()
                };
                assert_eq!(work.serve(&rt, &Queue::new(&rt, 0..500)).await.finished, 500);
            });
        });
        measured.bytes_total / 500
    };

    for has_transform in [false, true] {
        let [small, large] = [10, 500].map(|size| bytes_per_item(size, has_transform));
        println!("{small} bytes in batches of 10, {large} in a batch of 500");
        assert!(large < 2 * small);
    }
}
