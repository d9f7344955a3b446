//! `Opened::shutdown`: a shared guard drains its calls, and then leaves as `close` would.

use std::assert_matches;
use std::mem;
use std::sync::Arc;

use futures::future::{BoxFuture, join_all};
use futures::{FutureExt, stream};
use mtaio::batch::Batcher;
use mtaio::error::FlattenErr;
use mtaio::pipeline::{Batch, BoxOpened, BoxPipeline, PipelineError, Stage, pipeline};
use mtaio::supervisor::Supervisor;
use mtaio::time::timeout;
use mtaio::{CancellationToken, EventEmitter, ResourceScope, Retryable, Runtime, RuntimeExt};
use mtaio_sim::Sim;
use mtaio_test::{
    Census, Gate, Rng, WORKER, done_or_dropped, eventually, in_virtual_time, ms, on_every_runtime,
    poll_once, scaled, survives,
};

use super::Record;

#[derive(Clone, Copy, PartialEq)]
enum Flush {
    Succeeds,
    Fails,
    Panics,
}

/// Buffers rows, and writes them when it is closed. A row or a flush takes 5 ms.
#[derive(Clone)]
struct Writer<R> {
    rt: R,
    flush: Flush,
    calls: Census,
    buffered: Record<u64>,
    /// The rows of each flush.
    flushed: Record<Vec<u64>>,
    /// The errors that `on_close_error` has received.
    reported: Record<String>,
}

impl<R: Runtime> Stage<u64> for Writer<R> {
    type Out = u64;
    type Err = String;

    async fn process(&self, row: u64) -> Result<u64, String> {
        let _call = self.calls.enter();
        self.rt.sleep(ms(5)).await;
        self.buffered.push(row);
        Ok(row)
    }

    async fn close(&self) -> Result<(), String> {
        assert_eq!(self.calls.now(), 0, "no call should be in flight");
        let rows = self.buffered.all();
        self.rt.sleep(ms(5)).await;
        self.flushed.push(rows);
        match self.flush {
            Flush::Succeeds => Ok(()),
            Flush::Fails => Err("disk full".to_owned()),
            Flush::Panics => panic!("on purpose"),
        }
    }
}

type BoxError = Box<dyn std::error::Error + Send + Sync>;
type Rows = BoxOpened<u64, u64, String>;

impl<R: Runtime> Writer<R> {
    fn new(rt: &R, flush: Flush) -> Self {
        Self {
            rt: rt.clone(),
            flush,
            calls: Census::default(),
            buffered: Record::default(),
            flushed: Record::default(),
            reported: Record::default(),
        }
    }

    async fn open(&self) -> Arc<Rows> {
        let reported = self.reported.clone();
        let rows = pipeline::<String>().then(self.clone()).build().expect("valid settings");
        let rows = rows.boxed().on_close_error(move |error| reported.push(error.to_string()));
        Arc::new(rows.open(&self.rt).await.expect("`open` should succeed"))
    }
}

const DISK_FULL: &str = "`Writer`: disk full";

fn text<T>(result: Result<T, PipelineError<String>>) -> Result<T, String> {
    result.map_err(String::from)
}

on_every_runtime!(
    seeds = 2;
    random_calls_and_shutdowns_follow_the_model,
    a_guard_that_a_handler_holds_flushes_every_time,
    calls_racing_with_a_shutdown_are_flushed_or_rejected,
);

in_virtual_time!(
    seeds = 20;
    calls_in_flight_finish_and_later_ones_are_rejected,
    process_many_counts_as_one_call,
    other_guards_and_runs_continue,
    calls_waiting_in_a_batch_are_flushed,
    only_the_first_shutdown_gets_the_error_but_all_wait,
    a_second_shutdown_takes_over_from_a_cancelled_one,
    a_cancelled_shutdown_still_flushes_and_reports,
    close_and_drop_after_a_shutdown_do_not_flush_again,
    a_panicking_flush_is_an_error,
    a_scope_flushes_a_guard_that_is_still_shared,
);

/// Each call and the flush wait for a gate, so that the model decides when they end.
struct Gated {
    calls: Census,
    flush: Gate,
    flushes: Record<()>,
}

impl Stage<Gate> for Gated {
    type Out = ();
    type Err = String;

    async fn process(&self, gate: Gate) -> Result<(), String> {
        let _call = self.calls.enter();
        gate.passed().await;
        Ok(())
    }

    async fn close(&self) -> Result<(), String> {
        assert_eq!(self.calls.now(), 0, "no call should be in flight");
        self.flushes.push(());
        self.flush.passed().await;
        Err("disk full".to_owned())
    }
}

type Pending<'a> = BoxFuture<'a, Result<(), PipelineError<String>>>;

/// A guard, and what it should be doing.
struct Model<'a> {
    guard: &'a BoxOpened<Gate, (), String>,
    is_shut: bool,
    calls: Vec<(Gate, Pending<'a>)>,
    shutdowns: Vec<Pending<'a>>,
}

impl Model<'_> {
    fn has_left(&self) -> bool {
        self.is_shut && self.calls.is_empty()
    }

    async fn step(&mut self, action: u64, index: usize) {
        match action {
            0..=3 => {
                let gate = Gate::default();
                let mut call = self.guard.process(gate.clone()).boxed();
                if self.is_shut {
                    assert_matches!(call.now_or_never(), Some(Err(PipelineError::ShutDown)));
                } else {
                    assert!(poll_once(&mut call).await.is_pending());
                    self.calls.push((gate, call));
                }
            }
            4 | 5 if !self.calls.is_empty() => {
                let (gate, call) = self.calls.remove(index % self.calls.len());
                if action == 4 {
                    gate.open();
                    assert_eq!(text(call.await), Ok(()));
                }
            }
            6 if !self.shutdowns.is_empty() => {
                drop(self.shutdowns.remove(index % self.shutdowns.len()));
            }
            7 => {
                self.is_shut = true;
                self.shutdowns.push(self.guard.shutdown().boxed());
                // This poll starts it, and `check` polls it again.
                let started = self.shutdowns.last_mut().expect("it was just pushed");
                if let std::task::Poll::Ready(result) = poll_once(started).await {
                    *started = std::future::ready(result).boxed();
                }
            }
            _ => {}
        }
    }

    /// Shutdowns wait for the calls, and the last guard's also wait for the flush.
    async fn check(&mut self, is_last: bool) {
        if self.has_left() && !is_last {
            for shutdown in mem::take(&mut self.shutdowns) {
                assert_eq!(text(shutdown.await), Ok(()));
            }
        }
        for shutdown in &mut self.shutdowns {
            assert!(poll_once(shutdown).await.is_pending());
        }
    }
}

async fn random_calls_and_shutdowns_follow_the_model<R: Runtime>(rt: R) {
    for seed in 0..scaled(500) {
        let mut rng = Rng::new(seed);
        let flush = Gate::default();
        let flushes = Record::default();
        let reported = Record::default();
        let listener = reported.clone();
        let stage =
            Gated { calls: Census::default(), flush: flush.clone(), flushes: flushes.clone() };
        let gated: BoxPipeline<_, _, _> =
            pipeline::<String>().then(stage).build().expect("valid settings").boxed();
        let gated = gated.on_close_error(move |error| listener.push(error.to_string()));

        let guards = [gated.open(&rt).await, gated.open(&rt).await];
        let guards = guards.map(|guard| guard.expect("`open` should succeed"));
        let mut models = guards.each_ref().map(|guard| Model {
            guard,
            is_shut: false,
            calls: Vec::new(),
            shutdowns: Vec::new(),
        });

        // The guards in the order in which they left.
        let mut left = Vec::new();
        while left.len() < 2 || rng.below(8) > 0 {
            let at = rng.below(2) as usize;
            models[at].step(rng.below(8), rng.below(8) as usize).await;
            if models[at].has_left() && !left.contains(&at) {
                left.push(at);
            }
            models[at].check(left.get(1) == Some(&at)).await;
            assert_eq!(gated.is_open(), left.len() < 2);
            assert!(left.len() == 2 || flushes.all().is_empty());
        }

        let waiting = mem::take(&mut models[left[1]].shutdowns);
        flush.open();
        let results = join_all(waiting).await;
        let errors: Vec<_> = results.into_iter().map(|result| text(result).err()).collect();
        if let Some((oldest, others)) = errors.split_first() {
            assert_eq!(oldest.as_deref(), Some("`Gated`: disk full"));
            assert!(others.iter().all(Option::is_none), "{others:?}");
        } else {
            eventually(&rt, "the error is reported", || !reported.all().is_empty()).await;
        }

        drop(models);
        for guard in guards {
            assert_eq!(text(guard.close().await), Ok(()));
        }
        assert_eq!(reported.all().len(), usize::from(errors.is_empty()));
        assert_eq!(flushes.all().len(), 1);
    }
}

/// The README's program: the emitter still holds the guard when `main` returns.
async fn a_guard_that_a_handler_holds_flushes_every_time<R: Runtime>(rt: R) {
    for _ in 0..20 {
        let writer = Writer::new(&rt, Flush::Succeeds);
        let rows = pipeline::<BoxError>().then(writer.clone()).open(&rt).await;
        let rows = Arc::new(rows.expect("`open` should succeed"));
        let events = EventEmitter::new();
        let handler = Arc::clone(&rows);
        events.named("order").on(async move |row: &u64| {
            handler.process(*row).await.flatten_err()?;
            Ok::<_, BoxError>(())
        });
        for row in [1_u64, 2] {
            assert!(events.emit_named("order", row).await.is_ok());
        }

        rows.shutdown().await.flatten_err().expect("the flush should succeed");
        assert_eq!(writer.flushed.all(), [[1, 2]]);
        let late = events.emit_named("order", 3_u64).await;
        assert!(mtaio::with_causes(&late.failures[0].error).contains("was shut down"), "{late:?}");
    }
}

/// Processes rows until the guard is shut down, and returns them.
async fn write_until_rejected(rows: Arc<Rows>, first: u64) -> Vec<u64> {
    let mut written = Vec::new();
    loop {
        match rows.process(first + written.len() as u64).await {
            Ok(row) => written.push(row),
            Err(PipelineError::ShutDown) => return written,
            Err(other) => panic!("{other}"),
        }
    }
}

async fn calls_racing_with_a_shutdown_are_flushed_or_rejected<R: Runtime>(rt: R) {
    let writer = Writer::new(&rt, Flush::Succeeds);
    let rows = writer.open().await;
    let callers = (0..8).map(|n| rt.spawn(write_until_rejected(Arc::clone(&rows), n << 32)));
    let callers: Vec<_> = callers.collect();
    eventually(&rt, "some rows are written", || writer.buffered.all().len() > 20).await;

    let shutdown = rt.spawn(async move { rows.shutdown().await });
    assert_eq!(text(shutdown.await.expect("it should not panic")), Ok(()));
    let mut flushed = writer.flushed.all().concat();
    flushed.sort_unstable();
    let written = join_all(callers).await.into_iter();
    let written: Vec<_> = written.flat_map(|rows| rows.expect("it should not panic")).collect();
    assert_eq!(flushed, written);
}

#[test]
fn a_shutdown_cancelled_at_any_await_flushes_once_and_loses_no_error() {
    survives(|rt: Sim| async move {
        let writer = Writer::new(&rt, Flush::Fails);
        let rows = writer.open().await;
        let caller = rt.spawn(write_until_rejected(Arc::clone(&rows), 0));
        rt.sleep(ms(7)).await;

        let shared = Arc::clone(&rows);
        let first = rt.spawn_named(WORKER, async move { shared.shutdown().await });
        rt.sleep(ms(rt.entropy() % 15)).await;
        let second = rows.shutdown().await;
        assert_eq!(writer.flushed.all(), [caller.await.unwrap()]);

        let results = done_or_dropped(first.await).into_iter().chain([second]);
        let returned: Vec<_> = results.filter_map(|result| text(result).err()).collect();
        assert_eq!([returned, writer.reported.all()].concat(), [DISK_FULL]);
    });
}

#[test]
fn a_call_cancelled_at_any_await_does_not_hold_up_a_shutdown() {
    survives(|rt: Sim| async move {
        let writer = Writer::new(&rt, Flush::Succeeds);
        let rows = writer.open().await;
        let caller = rt.spawn_named(WORKER, write_until_rejected(Arc::clone(&rows), 0));
        rt.sleep(ms(12)).await;

        rows.shutdown().await.unwrap();
        done_or_dropped(caller.await);
        assert_eq!(writer.flushed.all(), [writer.buffered.all()]);
    });
}

async fn calls_in_flight_finish_and_later_ones_are_rejected<R: Runtime>(rt: R) {
    let writer = Writer::new(&rt, Flush::Succeeds);
    let rows = writer.open().await;
    drop(rows.shutdown()); // It was never polled.
    let unpolled = rows.process(2);

    let start = rt.now();
    let (early, shutdown, late) = futures::join!(rows.process(1), rows.shutdown(), unpolled);
    assert_eq!((text(early), text(shutdown)), (Ok(1), Ok(())));
    assert_eq!((writer.flushed.all(), rt.now() - start), (vec![vec![1]], ms(10)));
    assert!(!rows.pipeline().is_open());

    let late = late.expect_err("the call should be rejected");
    assert_eq!(late.to_string(), "the pipeline was shut down and accepts no more items");
    assert_eq!(late.stage(), None);
    assert!(!PipelineError::<mtaio::JoinError>::ShutDown.is_retryable());
}

async fn process_many_counts_as_one_call<R: Runtime>(rt: R) {
    let writer = Writer::new(&rt, Flush::Succeeds);
    let rows = writer.open().await;

    let (many, shutdown) = futures::join!(rows.process_many(1..=3), rows.shutdown());
    assert_eq!((text(many), text(shutdown)), (Ok(vec![1, 2, 3]), Ok(())));
    assert_eq!(writer.flushed.all(), [[1, 2, 3]]);
    assert_matches!(rows.process_many([4]).await, Err(PipelineError::ShutDown));
}

async fn other_guards_and_runs_continue<R: Runtime>(rt: R) {
    let writer = Writer::new(&rt, Flush::Fails);
    let rows = writer.open().await;
    let other = rows.pipeline().open(&rt).await.expect("`open` should succeed");
    let mut run = Box::pin(rows.pipeline().run(&rt, stream::iter(2..=3)).into_future());
    assert!(poll_once(&mut run).await.is_pending());
    let mut call = other.process(1).boxed();
    assert!(poll_once(&mut call).await.is_pending());

    // Neither the other guard's call nor the run is being polled.
    assert_eq!(text(rows.shutdown().await), Ok(()));
    assert_eq!(text(call.await), Ok(1));
    assert_eq!(text(other.process(4).await), Ok(4));
    assert_eq!(text(other.shutdown().await), Ok(()));
    assert!(writer.flushed.all().is_empty());

    let report = run.await;
    assert_eq!((report.delivered, report.close_errors.len()), (2, 1));
    assert_eq!(writer.flushed.all(), [[1, 4, 2, 3]]);

    // The pipeline can be opened again, but a guard stays shut down.
    let reopened = rows.pipeline().open(&rt).await.expect("`open` should succeed");
    assert_eq!(text(reopened.process(5).await), Ok(5));
    assert_matches!(rows.process(6).await, Err(PipelineError::ShutDown));
    assert_eq!(text(rows.shutdown().await), Ok(()));
    assert_eq!(text(reopened.close().await), Err(DISK_FULL.to_owned()));
}

async fn calls_waiting_in_a_batch_are_flushed<R: Runtime>(rt: R) {
    let writer = Writer::new(&rt, Flush::Succeeds);
    let echo = async |rows: Vec<u64>| rows.into_iter().map(Ok::<_, String>).collect::<Vec<_>>();
    let batcher =
        Batcher::builder_in_order(&rt, echo).max_delay(ms(50)).build().expect("valid settings");
    let shared = batcher.clone();
    let rows = pipeline::<String>()
        .batch_each(Batch::size(100).within(ms(1_000)), echo)
        .then(async move |row: u64| shared.call(row).await.map_err(|error| error.to_string()))
        .then(writer.clone())
        .build()
        .expect("valid settings");
    let rows = rows.open(&rt).await.expect("`open` should succeed");

    let shutdown = async {
        rt.sleep(ms(10)).await;
        assert_eq!(batcher.stats().batches, 0, "the calls should be waiting");
        assert_eq!(text(rows.shutdown().await), Ok(()));
        assert_eq!(writer.flushed.all().concat().len(), 3);
    };
    let (calls, ()) = futures::join!(join_all((1..=3).map(|row| rows.process(row))), shutdown);
    assert!(calls.iter().all(Result::is_ok), "{calls:?}");
    assert_eq!(batcher.stats().batches, 1);
}

async fn only_the_first_shutdown_gets_the_error_but_all_wait<R: Runtime>(rt: R) {
    let writer = Writer::new(&rt, Flush::Fails);
    let rows = writer.open().await;
    let mut first = rows.shutdown().boxed();
    assert!(poll_once(&mut first).await.is_pending());

    // The first one blocks nothing, although it isn't polled.
    assert_eq!(text(rows.shutdown().await), Ok(()));
    assert_eq!(writer.flushed.all().len(), 1);
    assert_eq!(text(first.await), Err(DISK_FULL.to_owned()));
    assert_eq!(text(rows.shutdown().await), Ok(()));
    assert_eq!((writer.flushed.all().len(), writer.reported.all().len()), (1, 0));
}

async fn a_second_shutdown_takes_over_from_a_cancelled_one<R: Runtime>(rt: R) {
    let writer = Writer::new(&rt, Flush::Fails);
    let rows = writer.open().await;
    let retrying = async {
        // During the drain, and during the flush.
        for _ in 0..2 {
            assert!(timeout(&rt, ms(4), rows.shutdown()).await.is_err());
        }
        rows.shutdown().await
    };

    let (call, shutdown) = futures::join!(rows.process(1), retrying);
    assert_eq!((text(call), text(shutdown)), (Ok(1), Err(DISK_FULL.to_owned())));
    assert!(writer.reported.all().is_empty());
}

async fn a_cancelled_shutdown_still_flushes_and_reports<R: Runtime>(rt: R) {
    let writer = Writer::new(&rt, Flush::Fails);
    let rows = writer.open().await;

    let (call, shutdown) = futures::join!(rows.process(1), timeout(&rt, ms(1), rows.shutdown()));
    assert!(call.is_ok() && shutdown.is_err());
    rt.sleep(ms(10)).await;
    assert_eq!(writer.flushed.all(), [[1]]);
    assert_eq!(writer.reported.all(), [DISK_FULL]);
    assert_eq!(text(rows.shutdown().await), Ok(()));
}

async fn close_and_drop_after_a_shutdown_do_not_flush_again<R: Runtime>(rt: R) {
    for (is_awaited, is_closed) in [(true, true), (true, false), (false, true), (false, false)] {
        let writer = Writer::new(&rt, Flush::Fails);
        let rows = Arc::into_inner(writer.open().await).expect("it is not shared");

        let limit = if is_awaited { ms(10) } else { ms(1) };
        let shutdown = timeout(&rt, limit, rows.shutdown()).await;
        assert_eq!(shutdown.ok().map(text), is_awaited.then(|| Err(DISK_FULL.to_owned())));
        if is_closed {
            assert_eq!(rows.close().await.is_ok(), is_awaited);
            assert_eq!(writer.flushed.all().len(), 1);
        } else {
            drop(rows);
        }

        rt.sleep(ms(20)).await;
        assert_eq!(writer.flushed.all().len(), 1);
        assert_eq!(writer.reported.all().len(), usize::from(!is_awaited && !is_closed));
    }
}

async fn a_panicking_flush_is_an_error<R: Runtime>(rt: R) {
    let rows = Writer::new(&rt, Flush::Panics).open().await;
    assert_eq!(text(rows.shutdown().await), Err("`Writer` panicked: on purpose".to_owned()));
    assert_eq!(text(rows.shutdown().await), Ok(()));
}

async fn a_scope_flushes_a_guard_that_is_still_shared<R: Runtime>(rt: R) {
    let writer = Writer::new(&rt, Flush::Fails);
    let rows = writer.open().await;
    let scope = ResourceScope::new(&rt);
    scope.add_with("rows", Arc::clone(&rows), async |rows| text(rows.shutdown().await));
    assert_eq!(text(rows.process(1).await), Ok(1));

    let error = scope.close().await.expect_err("the flush should fail");
    assert!(mtaio::with_causes(&error).contains(DISK_FULL), "{error}");
    assert_eq!(writer.flushed.all(), [[1]]);
}

/// The guide's order: the supervisor stops the callers, and then the guard is shut down.
#[test]
fn a_supervised_service_flushes_what_its_tasks_have_written() {
    Sim::run(0, |rt| async move {
        let writer = Writer::new(&rt, Flush::Succeeds);
        let rows = Arc::new(pipeline::<BoxError>().then(writer.clone()).open(&rt).await?);
        let stop = CancellationToken::new();
        stop.cancel_on(&rt, rt.sleep(ms(12)));

        let tasks = Supervisor::new(&rt, &stop);
        let (shared, stopping) = (Arc::clone(&rows), stop.clone());
        tasks.try_spawn_once("writer", async move {
            for row in (0..).take_while(|_| !stopping.is_cancelled()) {
                shared.process(row).await.flatten_err()?;
            }
            Ok::<_, BoxError>(())
        });

        let ended = tasks.run_until(stop.cancelled(), ms(100)).await;
        rows.shutdown().await.flatten_err()?;
        assert_eq!(writer.flushed.all(), [[0, 1, 2]]);
        Ok::<_, BoxError>(ended?)
    })
    .unwrap();
}

#[test]
fn close_does_not_wait_for_a_leaked_call() {
    Sim::run(0, |rt| async move {
        let forever = async |(): ()| std::future::pending::<Result<(), String>>().await;
        let stuck = pipeline::<String>().then(forever).build().unwrap();
        let opened = stuck.open(&rt).await.unwrap();
        let mut call = opened.process(()).boxed();
        assert!(poll_once(&mut call).await.is_pending());
        mem::forget(call);

        opened.close().await.unwrap();
        assert!(!stuck.is_open());
    });
}

#[test]
fn without_a_runtime_a_shutdown_fails_once() {
    let rows = Sim::run(0, |rt| async move { Writer::new(&rt, Flush::Succeeds).open().await });
    assert_matches!(rows.shutdown().now_or_never(), Some(Err(PipelineError::RuntimeGone)));
    assert_matches!(rows.shutdown().now_or_never(), Some(Ok(())));
}
