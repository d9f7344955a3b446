//! Held items, keyed batches, partial retries and failing sinks: no item is settled too early.

use std::io;
use std::sync::atomic::{AtomicBool, Ordering};

use anyhow::{anyhow, ensure};
use futures_util::stream;
use mtaio::pipeline::{Batch, Emit, Letter, PipelineError, Transform, pipeline};
use mtaio::policy::Retry;
use mtaio::{CancellationToken, Runtime, RuntimeExt};
use mtaio_sim::Sim;
use mtaio_test::{WORKER, done_or_dropped, ms, on_every_runtime, survives};

use super::{Queue, assert_conserved};
use crate::pipeline::Record;

on_every_runtime!(seeds = 10; a_shipper_settles_every_item, a_failing_sink_fails_the_run);

/// Ships 12 items through a slow, flaky endpoint that rejects every fifth, a flaky sink and a slow
/// last stage. Returns the number of items that are still pending.
async fn ship<R: Runtime>(rt: R, stop_after: Option<u64>) -> usize {
    let queue = Queue::new(&rt, 0..12);
    let written = Record::default();
    let set_aside = Record::default();

    let clock = rt.clone();
    let record = written.clone();
    let write = async move |batch: Vec<u64>| {
        clock.sleep(ms(clock.entropy() % 4)).await;
        let write = |n| {
            ensure!(n % 5 != 0 && !clock.entropy().is_multiple_of(4), "rejected");
            record.push(n);
            Ok(())
        };
        batch.into_iter().map(write).collect::<Vec<_>>()
    };
    let clock = rt.clone();
    let record = set_aside.clone();
    let sink = async move |letter: Letter<u64, anyhow::Error>| {
        clock.yield_now().await;
        ensure!(clock.entropy().is_multiple_of(2), "disk full");
        record.push(letter.item);
        Ok(())
    };
    let clock = rt.clone();
    let shipper = pipeline::<anyhow::Error>()
        .batch_each(Batch::size(3).within(ms(2)), write)
        .max_weight(10, |n| *n as usize)
        .by_key(2, |n| n / 2 % 3)
        .retry(
            &rt,
            Retry::constant(ms(1)).max_attempts(2).any_error().build().expect("valid settings"),
        )
        .try_dead_letter(sink, |_| true)
        .then(async move |()| {
            clock.sleep(ms(1)).await;
            anyhow::Ok(())
        })
        .build()
        .expect("valid settings");

    let stop = CancellationToken::new();
    let worker = rt.spawn_named(WORKER, {
        let rt = rt.clone();
        let queue = queue.clone();
        let stop = stop.clone();
        async move { shipper.serve(&rt, &queue).until(&stop).drain_within(ms(3)).await }
    });
    if let Some(after) = stop_after {
        rt.sleep(ms(after)).await;
        stop.cancel();
    }
    done_or_dropped(worker.await).inspect(assert_conserved);
    rt.sleep(ms(1)).await;

    let state = queue.state();
    assert!(state.finished.iter().all(|n| written.all().contains(n)));
    assert!(state.dead.keys().all(|n| set_aside.all().contains(n)));
    assert_eq!(state.finished.len() + state.dead.len() + state.waiting.len(), 12);
    state.waiting.len()
}

async fn a_shipper_settles_every_item<R: Runtime>(rt: R) {
    assert_eq!(ship(rt, None).await, 0);
}

#[test]
fn a_shipper_loses_nothing_when_it_is_stopped_or_dropped() {
    survives(|rt| async move {
        ship(rt.clone(), Some(rt.entropy() % 30)).await;
    });
}

async fn a_failing_sink_fails_the_run<R: Runtime>(rt: R) {
    let import = pipeline::<anyhow::Error>()
        .then(async |_: u64| Err::<(), _>(anyhow!("malformed")))
        .try_dead_letter(
            async |letter: Letter<u64, _>| {
                if letter.item < 2 { Ok(()) } else { Err(io::Error::other("disk full")) }
            },
            |_| true,
        )
        .build()
        .expect("valid settings");

    let report = import.run(&rt, stream::iter(0..10)).await;
    assert_eq!((report.taken, report.dead_lettered, report.failed), (3, 2, 1));
    let error =
        report.into_result().map_err(PipelineError::into_std).expect_err("the call should fail");
    assert_eq!(anyhow::Error::from(error).root_cause().to_string(), "disk full");
}

/// Emits each item when the next one arrives.
#[derive(Clone)]
struct Delay(Option<u64>);

impl Transform<u64> for Delay {
    type Out = u64;
    type Err = String;

    async fn push(&mut self, n: u64, out: &mut Emit<u64>) -> Result<(), String> {
        out.extend(self.0.replace(n));
        out.hold();
        Ok(())
    }

    async fn finish(&mut self, out: &mut Emit<u64>) -> Result<(), String> {
        out.extend(self.0.take());
        Ok(())
    }
}

#[test]
fn a_held_item_is_settled_with_its_own_output() {
    for bad in 1..=3 {
        Sim::run(0, |rt| async move {
            let writer = pipeline::<String>()
                .transform(Delay(None))
                .then(async move |n: u64| if n == bad { Err("rejected") } else { Ok(()) })
                .skip(|_| true)
                .build()
                .unwrap();
            let queue = Queue::new(&rt, 1..=3);
            let stop = CancellationToken::new();
            let serving = writer.serve(&rt, &queue).until(&stop).into_future();
            let (report, ()) = futures_util::future::join(serving, async {
                rt.sleep(ms(10)).await;
                assert!(queue.state().leased.keys().eq(&[3]));
                stop.cancel();
            })
            .await;
            assert_eq!(report.finished, 2);
            assert!(queue.state().dead.keys().eq(&[bad]));

            let report = writer.run(&rt, stream::iter(1..=3)).await;
            assert_eq!((report.delivered, report.skipped), (2, 1));
        });
    }
}

#[test]
fn a_held_item_shares_the_outcome_of_an_output_that_has_no_earlier_item() {
    Sim::run(0, |rt| async move {
        let writer = pipeline::<String>()
            .transform(Delay(Some(0)))
            .then(async |n: u64| if n == 0 { Err("rejected") } else { Ok(()) })
            .skip(|_| true)
            .build()
            .unwrap();
        let queue = Queue::new(&rt, [1]);
        let stop = CancellationToken::new();
        stop.cancel_on(&rt, rt.sleep(ms(10)));

        assert_eq!(writer.serve(&rt, &queue).until(&stop).await.finished, 0);
        assert!(queue.state().dead.keys().eq(&[1]));
    });
}

/// Splits `n` into `10 * n` and `10 * n + 1`.
#[derive(Clone)]
struct Split;

impl Transform<u64> for Split {
    type Out = u64;
    type Err = String;

    async fn push(&mut self, n: u64, out: &mut Emit<u64>) -> Result<(), String> {
        out.extend([10 * n, 10 * n + 1]);
        Ok(())
    }

    async fn finish(&mut self, _: &mut Emit<u64>) -> Result<(), String> {
        Ok(())
    }
}

#[test]
fn an_item_is_settled_after_all_of_its_held_parts() {
    for bad in [10, 11, 20, 21] {
        Sim::run(0, |rt| async move {
            let writer = pipeline::<String>()
                .transform(Split)
                .transform(Delay(None))
                .then(async move |n: u64| if n == bad { Err("rejected") } else { Ok(()) })
                .skip(|_| true)
                .build()
                .unwrap();
            let queue = Queue::new(&rt, 1..=2);
            let stop = CancellationToken::new();
            let serving = writer.serve(&rt, &queue).until(&stop).into_future();
            let (report, ()) = futures_util::future::join(serving, async {
                rt.sleep(ms(10)).await;
                stop.cancel();
            })
            .await;
            assert_eq!(report.finished, 1);
            assert!(queue.state().dead.keys().eq(&[bad / 10]));
        });
    }
}

#[test]
fn a_transform_does_not_start_an_item_whose_lease_is_lost() {
    Sim::run(0, |rt| async move {
        let queue = Queue::new(&rt, [1]);
        let leases = queue.clone();
        let is_first = AtomicBool::new(true);
        let lose_once = move |n: u64| {
            if is_first.swap(false, Ordering::SeqCst) {
                leases.lose(n);
            }
            n
        };
        let splitter = pipeline::<String>().map(lose_once).transform(Split).build().unwrap();

        let report = splitter.serve(&rt, &queue).await;
        assert_eq!((report.taken, report.finished), (2, 1));
        assert_eq!(report.stages[1].taken, 1, "only the second delivery should be split");
    });
}
