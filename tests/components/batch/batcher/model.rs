//! A keyed batcher with random settings, callers that leave, calls that fail or hang, and a shutdown
//! at a random time. Each caller's result must be the one that the record of the batches predicts.

use std::collections::BTreeSet;
use std::future::pending;
use std::sync::{Arc, Mutex};

use futures::future::join_all;
use mtaio::batch::{Batcher, BatcherError};
use mtaio::error::find_cause;
use mtaio::time::timeout;
use mtaio::{Runtime, RuntimeExt};
use mtaio_test::{
    Census, Gate, LONG, WORKER, done_or_dropped, is_real_time, ms, on_every_runtime, survives,
};

const KEYS: u64 = 8;
const CALLERS: usize = 16;

#[derive(Clone, Copy, Debug, PartialEq)]
enum Fate {
    Succeeds,
    Fails,
    Hangs,
}

type Batches = Arc<Mutex<Vec<(Vec<u64>, Fate)>>>;

#[derive(Debug, thiserror::Error)]
#[error("batch {0} failed")]
struct BatchFailed(usize);

/// A row has its key and the number of its batch.
type Found = Result<Option<(u64, usize)>, BatcherError<mtaio::Error>>;

fn has_row(key: u64) -> bool {
    key % 4 != 3
}

fn is_shut_down(found: &Found) -> bool {
    matches!(found, Err(BatcherError::ShutDown))
}

fn draw(rt: &impl Runtime, below: u64) -> u64 {
    rt.entropy() % below
}

async fn load(
    rt: &impl Runtime,
    batches: &Batches,
    keys: Vec<u64>,
) -> Result<Vec<(u64, (u64, usize))>, BatchFailed> {
    let fate = [Fate::Fails, Fate::Hangs].get(draw(rt, 6) as usize).map_or(Fate::Succeeds, |f| *f);
    let number = {
        let mut batches = batches.lock().unwrap();
        batches.push((keys.clone(), fate));
        batches.len() - 1
    };

    rt.sleep(ms(draw(rt, 4))).await;
    let rows = keys.into_iter().rev().filter(|key| has_row(*key));
    match fate {
        Fate::Succeeds => Ok(rows.map(|key| (key, (key, number))).collect()),
        Fate::Fails => Err(BatchFailed(number)),
        Fate::Hangs => pending().await,
    }
}

fn check_result(batches: &[(Vec<u64>, Fate)], key: u64, found: &Found) {
    let had = |batch: &(Vec<u64>, Fate), fate| batch.0.contains(&key) && batch.1 == fate;
    let any_had = |fate| batches.iter().any(|batch| had(batch, fate));
    let is_right = match found {
        Ok(Some((row, number))) => *row == key && had(&batches[*number], Fate::Succeeds),
        Ok(None) => !has_row(key) && any_had(Fate::Succeeds),
        Err(BatcherError::Failed(error)) => {
            find_cause(error).is_some_and(|BatchFailed(number)| had(&batches[*number], Fate::Fails))
        }
        Err(BatcherError::Elapsed(_)) => any_had(Fate::Hangs) || is_real_time(),
        Err(_) => is_shut_down(found),
    };
    assert!(is_right, "key {key} got {found:?} from {batches:?}");
}

async fn callers_get_what_their_batches_returned<R: Runtime>(rt: R) {
    let max_size = 1 + draw(&rt, 5) as usize;
    let max_weight = 1 + draw(&rt, 14);
    let concurrency = 1 + draw(&rt, 3) as usize;
    let batches = Batches::default();
    let running = Census::default();
    let shared = (rt.clone(), Arc::clone(&batches), running.clone());
    let batcher = Batcher::builder_keyed(&rt, async move |keys| {
        let (rt, batches, running) = shared.clone();
        let _running = running.enter();
        load(&rt, &batches, keys).await
    });
    let batcher = batcher.max_size(max_size).max_weight(max_weight as usize, |key| *key as usize);
    let batcher = batcher.max_delay(ms(3)).concurrency(concurrency).timeout(ms(10));
    let batcher = batcher.build().unwrap();

    let caller = |index| {
        let (rt, batcher) = (rt.clone(), batcher.clone());
        rt.clone().spawn_named(if index == 0 { WORKER } else { "caller" }, async move {
            let key = draw(&rt, KEYS);
            let patience = if draw(&rt, 4) == 0 { ms(draw(&rt, 6)) } else { LONG * 100 };
            rt.sleep(ms(draw(&rt, 15))).await;
            let found = timeout(&rt, patience, batcher.call(key)).await;
            assert!(found.is_ok() || patience < LONG, "a patient caller should get a result");
            found.ok().map(|found| (key, found))
        })
    };
    let callers: Vec<_> = (0..CALLERS).map(caller).collect();

    rt.sleep(ms(draw(&rt, 25))).await;
    let _ = timeout(&rt, ms(draw(&rt, 3)), batcher.shutdown()).await;
    batcher.shutdown().await;
    assert_eq!(running.now(), 0, "no batch should outlast the shutdown");
    let stats = batcher.stats();

    let results = join_all(callers).await.into_iter().filter_map(done_or_dropped).flatten();
    let results: Vec<_> = results.collect();
    assert!(is_shut_down(&batcher.call(0).await));
    assert_eq!(batcher.stats(), stats, "no batch should start after the shutdown");
    assert!(running.most() <= concurrency);

    let batches = batches.lock().unwrap();
    for (keys, _) in batches.iter() {
        assert_eq!(BTreeSet::from_iter(keys).len(), keys.len(), "{keys:?} has duplicates");
        assert!((1..=max_size).contains(&keys.len()));
        assert!(keys.len() == 1 || keys.iter().sum::<u64>() <= max_weight, "{keys:?} is too heavy");
    }
    for (key, found) in &results {
        check_result(&batches, *key, found);
    }

    let served = results.iter().filter(|(_, found)| !is_shut_down(found)).count();
    let left = CALLERS - results.len();
    assert!((served..=served + left).contains(&(stats.inputs as usize)));
    assert_eq!(stats.batches, batches.len() as u64);
    let hung = batches.iter().filter(|(_, fate)| *fate == Fate::Hangs).count() as u64;
    assert!(stats.timed_out == hung || (is_real_time() && stats.timed_out > hung));
}

on_every_runtime!(seeds = mtaio_test::scaled(1_000); callers_get_what_their_batches_returned);

#[test]
fn the_model_holds_under_faults_and_cancellation() {
    survives(callers_get_what_their_batches_returned);
}

#[test]
fn a_shutdown_that_is_cancelled_at_any_await_still_sends_every_batch() {
    survives(async |rt| {
        let clock = rt.clone();
        let echo = async move |inputs: Vec<u32>| {
            clock.sleep(ms(5)).await;
            inputs.into_iter().map(Ok::<_, ()>).collect::<Vec<_>>()
        };
        let batcher =
            Batcher::builder_in_order(&rt, echo).max_size(2).max_delay(LONG).concurrency(1);
        let batcher = batcher.timeout(LONG).build().unwrap();
        let calls = rt.spawn(join_all((0..5).map(|input| batcher.call(input))));
        rt.sleep(ms(1)).await;

        let begun = rt.now();
        let closing = batcher.clone();
        let has_begun = Gate::default();
        let gate = has_begun.clone();
        let shutdown = rt.spawn_named(WORKER, async move {
            gate.open();
            closing.shutdown().await;
        });
        done_or_dropped(shutdown.await);
        assert_eq!(calls.await.unwrap(), [0, 1, 2, 3, 4].map(Ok));
        assert_eq!(rt.now() < begun + ms(100), has_begun.is_open());
    });
}
