//! Runs that end before their source, and their drain.

use std::time::Duration;

use futures_util::{StreamExt as _, stream};
use mtaio::pipeline::{Batch, Parallel, RunEnd, Stage, pipeline};
use mtaio::time::{Deadline, timeout};
use mtaio::{CancellationToken, Runtime, RuntimeExt};
use mtaio_runtime::Ambient;
use mtaio_sim::{Explore, Sim};
use mtaio_test::{first_seeds, ms, on_every_runtime};

use crate::pipeline::assert_conserved;

#[track_caller]
fn simulated<F: Future<Output = ()>>(scenario: impl Fn(Sim) -> F) {
    Sim::explore(Explore::new().seeds(first_seeds(100)), scenario);
}

#[test]
fn a_cancelled_run_drains() {
    simulated(|rt| async move {
        let (clock, token) = (rt.clone(), CancellationToken::new());
        let stop = token.clone();
        let slow = async move |n: u64| {
            clock.sleep(ms(10)).await;
            if n == 5 {
                stop.cancel();
            }
            Ok::<_, String>(n)
        };
        let pipeline = pipeline::<String>()
            .map_async(Parallel::ordered(4), slow)
            .batch(Batch::size(100), async |batch: Vec<u64>| Ok::<_, String>(batch))
            .build()
            .unwrap();
        let mut source = stream::iter(0..1_000);
        let (out, report) = pipeline.run(&rt, &mut source).until(&token).collect().await;
        assert_eq!(report.end, RunEnd::Cancelled);
        assert_conserved(&report);
        assert_eq!(report.delivered, report.taken, "every item taken should be delivered");
        assert!((6..=10).contains(&report.taken), "{report:?}");
        assert_eq!(
            out.concat(),
            (0..report.taken).collect::<Vec<_>>(),
            "the partial batch should be flushed"
        );
        assert_eq!(
            source.next().await,
            Some(report.taken),
            "the remaining items should stay in the source"
        );
    });
}

#[test]
fn a_cancelled_run_ends_even_if_its_source_never_does() {
    simulated(|rt| async move {
        let token = CancellationToken::new();
        let stop = token.clone();
        let clock = rt.clone();
        let canceller = rt.spawn(async move {
            clock.sleep(ms(50)).await;
            stop.cancel();
        });
        let pipeline = pipeline::<String>()
            .batch(Batch::size(10), async |batch: Vec<u64>| Ok::<_, String>(batch))
            .build()
            .unwrap();
        let source = stream::iter(0..3).chain(stream::pending());
        let begun = rt.now();
        let (out, report) = pipeline.run(&rt, source).until(&token).collect().await;
        assert_eq!((out, report.end), (vec![vec![0, 1, 2]], RunEnd::Cancelled));
        assert_eq!(rt.now() - begun, ms(50));
        canceller.await.unwrap();
    });
}

#[test]
fn a_run_ends_in_its_time_and_at_the_ambient_deadline() {
    simulated(|rt| async move {
        let pipeline = pipeline::<String>().map(|n: u64| n).build().unwrap();
        let source = || stream::iter(0..3).chain(stream::pending());
        let begun = rt.now();
        let report = pipeline.run(&rt, source()).within(ms(20)).await;
        assert_eq!((report.end, report.delivered), (RunEnd::TimeUp, 3));
        assert_eq!(rt.now() - begun, ms(20));

        let task_rt = rt.clone();
        let clone = pipeline.clone();
        let task = Deadline::after(&rt, ms(30)).run(&rt, async {
            let run = async move { clone.run(&task_rt, stream::pending()).await };
            Some(rt.spawn(run))
        });
        let task = task.await.unwrap().unwrap();
        let report = task.await.unwrap();
        assert_eq!((report.end, report.taken), (RunEnd::TimeUp, 0));

        // The earlier limit counts.
        for (within, deadline) in [(20, 30), (30, 20)] {
            let begun = rt.now();
            let run =
                async { Some(pipeline.run(&rt, stream::pending()).within(ms(within)).await.end) };
            let inherited = Deadline::after(&rt, ms(deadline));
            let end = Ambient::empty().with_deadline(inherited.instant()).attach(run).await;
            assert_eq!((end, rt.now() - begun), (Some(RunEnd::TimeUp), ms(20)));
        }
    });
}

#[test]
fn items_that_do_not_drain_in_time_are_unprocessed() {
    simulated(|rt| async move {
        let token = CancellationToken::new();
        let (clock, stop) = (rt.clone(), token.clone());
        let stuck = async move |n: u64| {
            if n == 2 {
                stop.cancel();
            }
            clock.sleep(if n < 3 { ms(10) } else { Duration::from_hours(1) }).await;
            Ok::<_, String>(n)
        };
        let pipeline =
            pipeline::<String>().map_async(Parallel::unordered(4), stuck).build().unwrap();
        let run = pipeline.run(&rt, stream::iter(0..4)).until(&token).drain_within(ms(100));
        let begun = rt.now();
        let report = run.await;
        assert!(rt.now() - begun <= ms(110), "{:?}", rt.now() - begun);
        assert_conserved(&report);
        assert_eq!(report.delivered, 3);
        assert_eq!(report.unprocessed, report.taken - 3);
    });
}

#[test]
fn a_failing_stage_ends_the_run_and_items_in_flight_continue() {
    simulated(|rt| async move {
        let clock = rt.clone();
        let stage = async move |n: u64| {
            clock.sleep(ms(10 + n)).await;
            if n == 2 { Err("2 fails".to_owned()) } else { Ok(n) }
        };
        let pipeline =
            pipeline::<String>().map_async(Parallel::unordered(4), stage).build().unwrap();
        let (out, report) = pipeline.run(&rt, stream::iter(0..100)).collect().await;
        assert_eq!((report.end, report.failed), (RunEnd::Failed, 1));
        assert_conserved(&report);
        assert_eq!(report.delivered, out.len() as u64);
        assert!(report.taken < 10, "{report:?}");
        let error = report.into_result().unwrap_err();
        assert_eq!(error.into_failed().as_deref(), Some("2 fails"));
    });
}

#[test]
fn sources_without_items() {
    simulated(|rt| async move {
        let pipeline = pipeline::<String>()
            .batch(Batch::size(10), async |batch: Vec<u64>| Ok::<_, String>(batch))
            .build()
            .unwrap();
        let (out, report) = pipeline.run(&rt, stream::empty()).collect().await;
        assert_eq!((out.len(), report.taken, report.end), (0, 0, RunEnd::Finished));
        let token = CancellationToken::new();
        token.cancel();
        let report = pipeline.run(&rt, stream::iter(0..9)).until(&token).await;
        assert_eq!((report.taken, report.end), (0, RunEnd::Cancelled));
    });
}

/// The drain starts in time even if a stage takes forever.
#[test]
fn a_hung_stage_does_not_delay_the_drain_timer() {
    simulated(|rt| async move {
        let stuck = async |_: u64| std::future::pending::<Result<u64, String>>().await;
        let one = pipeline::<String>().then(stuck).build().unwrap();
        let full =
            pipeline::<String>().map_async(Parallel::ordered(2), stuck).map(|n| n).build().unwrap();
        let begun = rt.now();
        let report = one.run(&rt, stream::iter(0..9)).within(ms(20)).drain_within(ms(30)).await;
        assert_eq!((report.end, report.unprocessed), (RunEnd::TimeUp, 1));
        assert_eq!(rt.now() - begun, ms(50));

        let report = full.run(&rt, stream::iter(0..9)).within(ms(20)).drain_within(ms(30)).await;
        assert_eq!((report.end, report.unprocessed), (RunEnd::TimeUp, 2));
        assert_eq!(rt.now() - begun, ms(100));

        let token = CancellationToken::new();
        let (clock, stop) = (rt.clone(), token.clone());
        let canceller = rt.spawn(async move {
            clock.sleep(ms(5)).await;
            stop.cancel();
        });
        let run = one.run(&rt, stream::iter(0..9)).until(&token).drain_within(ms(30));
        let report = run.await;
        assert_eq!((report.end, report.unprocessed), (RunEnd::Cancelled, 1));
        assert_eq!(rt.now() - begun, ms(135));
        canceller.await.unwrap();
    });
}

/// A source that is always ready lets other tasks run, even if all its items are filtered out.
#[test]
fn a_run_without_output_can_be_cancelled() {
    simulated(|rt| async move {
        let token = CancellationToken::new();
        let stop = token.clone();
        let canceller = rt.spawn(async move { stop.cancel() });
        let pipeline = pipeline::<String>().filter(|_: &u64| false).build().unwrap();
        let report = pipeline.run(&rt, stream::repeat(1)).until(&token).await;
        assert_eq!((report.end, report.delivered), (RunEnd::Cancelled, 0));
        assert_conserved(&report);
        canceller.await.unwrap();
    });
}

#[test]
fn huge_time_limits_do_not_overflow() {
    simulated(|rt| async move {
        let pipeline = pipeline::<String>().map(|n: u64| n).build().unwrap();
        let run = pipeline.run(&rt, stream::iter(0..3));
        let report = run.within(Duration::MAX).drain_within(Duration::MAX).await;
        assert_eq!((report.end, report.delivered), (RunEnd::Finished, 3));
    });
}

/// The caller's deadline ends the intake. Calls for items in flight would fail if they inherited a
/// deadline that has passed.
#[test]
fn items_in_flight_are_finished_after_the_callers_deadline() {
    simulated(|rt| async move {
        let clock = rt.clone();
        let call = async move |n: u64| {
            timeout(&clock, ms(50), clock.sleep(ms(20))).await.map_err(|late| late.to_string())?;
            Ok::<_, String>(n)
        };
        let calls = pipeline::<String>().map_async(Parallel::ordered(4), call).build().unwrap();
        let mut delivered = 0;
        let run = calls.run(&rt, stream::iter(0..)).for_each(async |_| {
            timeout(&rt, ms(5), rt.sleep(ms(1))).await.unwrap();
            delivered += 1;
        });
        let deadline = Deadline::after(&rt, ms(30)).instant();
        let report = Ambient::empty().with_deadline(deadline).attach(run).await;
        assert_eq!((report.end, report.taken), (RunEnd::TimeUp, delivered), "{report:?}");
        assert!(delivered > 4);
    });
}

/// A stage that fails wherever it inherits a deadline.
struct Unhurried<R>(R);

fn check(step: &str) -> Result<(), String> {
    Deadline::current().map_or(Ok(()), |_| Err(format!("{step} has a deadline")))
}

impl<R: Runtime> Stage<u64> for Unhurried<R> {
    type Out = u64;
    type Err = String;

    async fn process(&self, n: u64) -> Result<u64, String> {
        self.0.sleep(ms(20)).await;
        check("the drain").map(|()| n)
    }

    async fn setup(&self) -> Result<(), String> {
        check("the setup")
    }

    async fn close(&self) -> Result<(), String> {
        check("the close")
    }
}

async fn the_callers_deadline_ends_the_intake_alone<R: Runtime>(rt: R) {
    let pipeline =
        pipeline::<String>().then(Unhurried(rt.clone())).build().expect("valid settings");
    let run = async { pipeline.run(&rt, stream::iter(0_u64..)).await };
    let report = Ambient::current().with_deadline(rt.now() + ms(30)).attach(run).await;
    assert_eq!((report.end, report.delivered), (RunEnd::TimeUp, report.taken), "{report:?}");
    assert!(report.close_errors.is_empty(), "{report:?}");
}

on_every_runtime!(seeds = 10; the_callers_deadline_ends_the_intake_alone);
