//! With `abort_at_failure`, the first failure drops all other work.

use std::future::pending;
use std::time::Duration;

use futures_util::{StreamExt as _, stream};
use mtaio::pipeline::{Batch, Parallel, RunEnd, Stage, pipeline};
use mtaio::{Runtime, RuntimeExt};
use mtaio_sim::Sim;
use mtaio_test::{Bomb, Census, ms, on_every_runtime};

use super::Record;

on_every_runtime!(seeds = 10; hung_calls_are_dropped_and_the_pipeline_can_run_again);

/// Fails for item 3, and hangs for 1 and 2.
struct Encode {
    calls: Census,
    /// The number of running calls at each close.
    closes: Record<usize>,
}

impl Stage<u64> for Encode {
    type Out = u64;
    type Err = u64;

    async fn process(&self, n: u64) -> Result<u64, u64> {
        let _call = self.calls.enter();
        match n {
            1 | 2 => pending().await,
            3 => Err(n),
            _ => Ok(n),
        }
    }

    async fn close(&self) -> Result<(), u64> {
        self.closes.push(self.calls.now());
        Ok(())
    }
}

async fn hung_calls_are_dropped_and_the_pipeline_can_run_again<R: Runtime>(rt: R) {
    let closes = Record::default();
    let encode = Encode { calls: Census::default(), closes: closes.clone() };
    let video = pipeline::<u64>().map_async(Parallel::ordered(4), encode);
    let video = video.build().expect("valid settings");

    let report = video.run(&rt, stream::iter(0..)).abort_at_failure().await;
    assert_eq!((report.taken, report.delivered, report.failed, report.unprocessed), (4, 1, 1, 2));
    assert_eq!(report.error.and_then(|error| error.into_failed()), Some(3));
    assert_eq!(closes.all(), [0], "the stage should be closed after its calls were dropped");

    assert!(video.run(&rt, stream::iter(4..20)).abort_at_failure().await.is_complete());
}

#[test]
fn the_first_error_ends_the_run_immediately_even_during_a_drain() {
    Sim::run(0, |rt| async move {
        let clock = rt.clone();
        let stages = pipeline::<u64>()
            .map_async(Parallel::ordered(4), async move |n: u64| {
                clock.sleep(ms(n)).await;
                if n >= 20 { Err(n) } else { Ok(n) }
            })
            .batch(Batch::size(9), async |_: Vec<u64>| -> Result<(), u64> {
                unreachable!("the open batch should be dropped")
            })
            .build()
            .unwrap();

        let began = rt.now();
        let run = stages.run(&rt, stream::iter([10, 90, 30, 20])).within(ms(5));
        let report = run.abort_at_failure().finish_after_failure().drain_within(ms(500)).await;
        assert_eq!(rt.now(), began + ms(20));
        assert_eq!((report.end, report.failed, report.unprocessed), (RunEnd::Failed, 1, 3));
        assert_eq!((report.stages[0].oldest_call, report.stages[1].taken), (ms(20), 0));
        assert_eq!(report.error.and_then(|error| error.into_failed()), Some(20));
    });
}

#[test]
fn a_healthy_run_keeps_the_tail_that_a_zero_drain_drops() {
    Sim::run(0, |rt| async move {
        let clock = rt.clone();
        let slow = async move |n: u64| {
            clock.sleep(ms(10)).await;
            Ok::<_, String>(n)
        };
        let stages = pipeline::<String>().map_async(Parallel::ordered(4), slow).build().unwrap();
        let run = || stages.run(&rt, stream::iter(0..6));

        assert_eq!(run().drain_within(Duration::ZERO).await.unprocessed, 2);
        assert_eq!(run().abort_at_failure().await.delivered, 6);

        let stopped = run().abort_at_failure().within(ms(5)).await;
        assert_eq!((stopped.end, stopped.delivered, stopped.unprocessed), (RunEnd::TimeUp, 4, 0));
    });
}

#[test]
fn a_dropped_call_that_panics_does_not_hide_the_error() {
    Sim::run(0, |rt| async move {
        let call = async |n: u64| {
            if n == 0 {
                let _bomb = Bomb("on purpose");
                pending::<()>().await;
            }
            Err::<(), _>(n)
        };
        let stages = pipeline::<u64>().map_async(Parallel::unordered(2), call).build().unwrap();

        let report = stages.run(&rt, stream::iter(0..5)).abort_at_failure().await;
        assert_eq!((report.taken, report.failed, report.unprocessed), (2, 1, 1));
        assert_eq!(report.error.and_then(|error| error.into_failed()), Some(1));
    });
}

#[test]
fn a_panicking_key_function_aborts_the_run_while_the_body_is_busy() {
    Sim::run(0, |rt| async move {
        let key = |n: &u64| {
            assert!(*n != 2, "on purpose");
            *n
        };
        let call = async |n: u64| Ok::<_, String>(n);
        let stages = pipeline::<String>().map_async(Parallel::by_key(8, key), call);
        let stages = stages.build().unwrap();

        let began = rt.now();
        let source = stream::iter(0..6).then(async |n| {
            rt.sleep(ms(1)).await;
            n
        });
        let run = stages.run(&rt, source).abort_at_failure();
        let report = run.for_each(async |_| rt.sleep(ms(1_000)).await).await;
        assert_eq!(rt.now(), began + ms(3));
        assert_eq!((report.end, report.taken, report.unprocessed), (RunEnd::Failed, 3, 3));
        assert_eq!((report.stages[0].taken, report.stages[0].errors), (2, 1));
        assert!(report.error.unwrap().to_string().contains("on purpose"));
    });
}
