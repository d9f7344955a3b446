//! A panic only affects the item that caused it, and the report names its stage.

use std::future::{pending, poll_fn, ready};
use std::panic::{AssertUnwindSafe, panic_any};
use std::pin::Pin;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::task::{Context, Poll};

use futures_util::{FutureExt as _, Stream, StreamExt as _, stream};
use mtaio::pipeline::{Batch, Letter, Parallel, PipelineError, RunEnd, Stage, pipeline};
use mtaio::{Runtime, RuntimeExt};
use mtaio_sim::{Explore, Sim};
use mtaio_test::{LONG, first_seeds, ms, on_every_runtime};

use crate::pipeline::assert_conserved;

on_every_runtime!(
    seeds = 10;
    a_panic_in_a_calls_destructor_counts_as_a_panic,
    a_panic_before_the_first_poll_is_handled_like_any_other,
    an_item_that_can_not_be_cloned_has_failed,
    a_sink_that_can_not_be_cloned_has_failed,
    a_panic_of_the_source_reaches_the_caller,
    a_panicking_filter_fails_every_input_behind_the_item,
    a_panic_fails_only_one_of_the_items_in_flight,
    a_panic_while_the_body_waits_is_settled_meanwhile,
    an_immediate_or_later_panic_of_the_body_is_reported,
);

/// Ready at its second poll. Its destructor panics.
struct Clingy {
    polled: bool,
    result: Option<Result<u32, String>>,
}

impl Clingy {
    fn new(result: Result<u32, String>) -> Self {
        Self { polled: false, result: Some(result) }
    }
}

impl Future for Clingy {
    type Output = Result<u32, String>;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        if !self.polled {
            self.polled = true;
            cx.waker().wake_by_ref();
            return Poll::Pending;
        }
        Poll::Ready(self.result.take().expect("polled after completion"))
    }
}

impl Drop for Clingy {
    fn drop(&mut self) {
        if self.result.is_none() {
            panic_any("it stays");
        }
    }
}

/// A value whose destructor panics, even during another panic.
struct Rude;

impl Drop for Rude {
    fn drop(&mut self) {
        panic_any("so does this");
    }
}

async fn a_panic_in_a_calls_destructor_counts_as_a_panic<R: Runtime>(rt: R) {
    let clings = |n: u32| Clingy::new(if n == 7 { Err("seven".to_owned()) } else { Ok(n) });
    let fails = pipeline::<String>().then(clings).build().expect("valid settings");
    let report = fails.run(&rt, stream::iter(0..4)).await;
    assert_conserved(&report);
    assert_eq!((report.taken, report.failed, report.end), (1, 1, RunEnd::Failed));
    let error = report.into_result().expect_err("expected a panic").to_string();
    assert!(error.contains("panicked: it stays"), "{error}");
    let report = fails.run(&rt, stream::iter([7])).await;
    assert_eq!(report.failed, 1);
    assert_eq!(
        report.into_result().expect_err("the call should fail").into_failed().as_deref(),
        Some("seven")
    );

    let letters = Arc::new(Mutex::new(Vec::new()));
    let sent = Arc::clone(&letters);
    let sink = async move |letter: Letter<u32, String>| {
        sent.lock().unwrap_or_else(PoisonError::into_inner).push((letter.item, letter.error));
        Ok::<_, String>(())
    };
    let clings = |n: u32| Clingy::new(if n == 7 { Err("seven".to_owned()) } else { Ok(n) });
    let hands = pipeline::<String>()
        .then(clings)
        .try_dead_letter(sink, |_| true)
        .build()
        .expect("valid settings");
    let report = hands.run(&rt, stream::iter([1, 7])).await;
    assert_conserved(&report);
    assert_eq!((report.dead_lettered, report.end), (2, RunEnd::Finished));
    assert_eq!(
        (report.stages[0].taken, report.stages[0].errors, report.stages[0].given),
        (2, 2, 0)
    );
    let letters = std::mem::take(&mut *letters.lock().unwrap_or_else(PoisonError::into_inner));
    assert_eq!(letters, [(1, None), (7, Some("seven".to_owned()))]);

    // An output whose destructor panics does no harm.
    let rude = |_: u32| {
        let clingy = Clingy::new(Ok(1));
        async move { clingy.await.map(|_| Rude) }.boxed()
    };
    let skips = pipeline::<String>().then(rude).skip(|_| true).build().expect("valid settings");
    let report = skips.run(&rt, stream::iter(0..3)).await;
    assert_conserved(&report);
    assert_eq!((report.skipped, report.end), (3, RunEnd::Finished));
}

async fn a_panic_before_the_first_poll_is_handled_like_any_other<R: Runtime>(rt: R) {
    fn hasty(n: u32) -> impl Future<Output = Result<u32, String>> + Send {
        assert!(n % 3 != 1, "on purpose");
        ready(Ok(n))
    }
    let letters = Arc::new(Mutex::new(Vec::new()));
    let sent = Arc::clone(&letters);
    let sink = async move |letter: Letter<u32, String>| {
        sent.lock().unwrap_or_else(PoisonError::into_inner).push(letter.item);
        Ok::<_, String>(())
    };
    let one = pipeline::<String>().then(hasty).try_dead_letter(sink.clone(), |_| true).build();
    let (out, report) = one.expect("valid settings").run(&rt, stream::iter(0..9)).collect().await;
    assert_eq!((out, report.dead_lettered), (vec![0, 2, 3, 5, 6, 8], 3));
    let many = pipeline::<String>()
        .map_async(Parallel::ordered(3), hasty)
        .try_dead_letter(sink, |_| true)
        .build();
    let (out, report) = many.expect("valid settings").run(&rt, stream::iter(0..9)).collect().await;
    assert_eq!((out, report.dead_lettered), (vec![0, 2, 3, 5, 6, 8], 3));
    let letters = letters.lock().unwrap_or_else(PoisonError::into_inner);
    assert_eq!(*letters, [1, 4, 7, 1, 4, 7]);
}

/// Its clone panics if it is 2. The destructor of its clones panics if it is 4.
struct Fragile(u32, bool);

impl Clone for Fragile {
    fn clone(&self) -> Self {
        assert!(self.0 != 2, "fragile");
        Self(self.0, true)
    }
}

impl Drop for Fragile {
    fn drop(&mut self) {
        if self.0 == 4 && self.1 {
            panic_any("in pieces");
        }
    }
}

async fn an_item_that_can_not_be_cloned_has_failed<R: Runtime>(rt: R) {
    let letters = Arc::new(AtomicU64::new(0));
    let counted = Arc::clone(&letters);
    let sink = async move |letter: Letter<Fragile, String>| {
        counted.fetch_add(u64::from(letter.item.0), Ordering::SeqCst);
        Ok::<_, String>(())
    };
    let stage = async |item: Fragile| match item.0 {
        1 => Err("one".to_owned()),
        _ => Ok(item.0),
    };
    let pipeline = pipeline::<String>()
        .then(stage)
        .try_dead_letter(sink, |_| true)
        .build()
        .expect("valid settings");
    for (items, told) in [([0, 1, 2, 3], "fragile"), ([0, 1, 4, 3], "in pieces")] {
        let items = stream::iter(items).map(|n| Fragile(n, false));
        let (out, report) = pipeline.run(&rt, items).collect().await;
        assert_conserved(&report);
        assert_eq!((out, report.dead_lettered, report.failed), (vec![0], 1, 1));
        let error = report.into_result().expect_err("expected a panic").to_string();
        assert!(error.contains(told), "{error}");
    }
    assert_eq!(letters.load(Ordering::SeqCst), 2, "no other item should become a dead letter");
}

async fn a_sink_that_can_not_be_cloned_has_failed<R: Runtime>(rt: R) {
    #[derive(Debug)]
    struct Unique;

    impl Clone for Unique {
        fn clone(&self) -> Self {
            panic_any("there is one")
        }
    }

    let unique = Unique;
    let sink = move |_: Letter<u32, String>| {
        let _unique = &unique;
        ready(Ok::<_, String>(()))
    };
    let stage = async |_: u32| Err::<u32, _>("no".to_owned());
    let pipeline = pipeline::<String>()
        .then(stage)
        .try_dead_letter(sink, |_| true)
        .build()
        .expect("valid settings");
    let report = pipeline.run(&rt, stream::iter(0..4)).await;
    assert_conserved(&report);
    assert_eq!((report.failed, report.end), (1, RunEnd::Failed));
    let error = report.into_result().expect_err("expected a panic").to_string();
    assert!(error.contains("there is one"), "{error}");
}

async fn a_panic_of_the_source_reaches_the_caller<R: Runtime>(rt: R) {
    struct Counted(Arc<AtomicU64>);

    impl Stage<u32> for Counted {
        type Out = u32;
        type Err = String;

        async fn process(&self, n: u32) -> Result<u32, String> {
            Ok(n)
        }

        async fn close(&self) -> Result<(), String> {
            self.0.fetch_add(1, Ordering::SeqCst);
            Ok(())
        }
    }

    let closed = Arc::new(AtomicU64::new(0));
    let pipeline = pipeline::<String>()
        .then(Counted(Arc::clone(&closed)))
        .skip(|_| true)
        .map(|n| n)
        .map_async(Parallel::ordered(2), async |n: u32| Ok::<_, String>(n))
        .skip(|_| true)
        .buffer(2)
        .batch(Batch::size(2), async |batch: Vec<u32>| Ok::<_, String>(batch))
        .skip(|_| true)
        .build()
        .expect("valid settings");
    let source = stream::iter(0..9).inspect(|n| assert!(*n != 5, "dry"));
    let run = AssertUnwindSafe(pipeline.run(&rt, source).collect()).catch_unwind().await;
    let panic = run.expect_err("expected a panic");
    assert_eq!(panic.downcast_ref::<&str>(), Some(&"dry"));
    while pipeline.is_open() || closed.load(Ordering::SeqCst) == 0 {
        rt.sleep(ms(1)).await;
    }
    assert_eq!(closed.load(Ordering::SeqCst), 1);
}

async fn a_panicking_filter_fails_every_input_behind_the_item<R: Runtime>(rt: R) {
    let whole = async |batch: Vec<u32>| Ok::<_, String>(batch);
    let pipeline = pipeline::<String>()
        .batch(Batch::size(3), whole)
        .filter(|batch| {
            assert!(!batch.contains(&4), "on purpose");
            !batch.contains(&1)
        })
        .build()
        .expect("valid settings");
    let (out, report) = pipeline.run(&rt, stream::iter(0..20)).collect().await;
    assert_conserved(&report);
    assert_eq!((out.len(), report.filtered, report.failed), (0, 3, 3));
    assert_eq!((report.taken, report.unprocessed), (6, 0));
    let [batches, filter] = &report.stages[..] else { panic!("expected two stages") };
    assert_eq!((batches.taken, batches.given, batches.errors), (2, 2, 0));
    assert_eq!((filter.taken, filter.given, filter.errors), (2, 0, 1));
    assert_eq!(report.error.as_ref().and_then(PipelineError::stage), Some("filter"));
}

async fn a_panic_fails_only_one_of_the_items_in_flight<R: Runtime>(rt: R) {
    let clock = rt.clone();
    let stage = async move |n: u64| {
        clock.sleep(ms(n % 3)).await;
        assert!(n % 4 != 3, "on purpose");
        Ok::<_, String>(n)
    };
    let pipeline = pipeline::<String>()
        .map_async(Parallel::unordered(5), stage)
        .skip(|_| true)
        .then(async |n: u64| {
            assert!(!n.is_multiple_of(5), "on purpose");
            Ok::<_, String>(n)
        })
        .skip(|_| true)
        .build()
        .expect("valid settings");
    let (mut out, report) = pipeline.run(&rt, stream::iter(0..20)).collect().await;
    out.sort_unstable();
    let expected: Vec<_> = (0..20).filter(|n| n % 4 != 3 && n % 5 != 0).collect();
    assert_eq!(out, expected);
    assert_conserved(&report);
    assert_eq!((report.skipped, report.unprocessed, report.end), (8, 0, RunEnd::Finished));
    let [first, second] = &report.stages[..] else { panic!("expected two stages") };
    assert_eq!((first.taken, first.given, first.errors), (20, 15, 5));
    assert_eq!((second.taken, second.given, second.errors), (15, 12, 3));
}

async fn a_panic_while_the_body_waits_is_settled_meanwhile<R: Runtime>(rt: R) {
    let seen = Arc::new(AtomicU64::new(0));
    let counted = Arc::clone(&seen);
    let stage = async move |n: u32| {
        counted.fetch_add(1, Ordering::SeqCst);
        assert!(n == 0 || n == 3, "{n}");
        Ok::<_, String>(n)
    };
    let pipeline = pipeline::<String>().then(stage).skip(|_| true).build().expect("valid settings");
    let mut out = Vec::new();
    let body = async |n| {
        // The stages continue meanwhile.
        while seen.load(Ordering::SeqCst) < 4 {
            rt.yield_now().await;
        }
        out.push(n);
    };
    let report = pipeline.run(&rt, stream::iter(0..4)).for_each(body).await;
    assert_eq!((out, report.skipped, report.delivered), (vec![0, 3], 2, 2));
    assert_conserved(&report);
}

async fn an_immediate_or_later_panic_of_the_body_is_reported<R: Runtime>(rt: R) {
    let pipeline = pipeline::<String>().map(|n: u32| n).build().expect("valid settings").boxed();
    for waits in [false, true] {
        let clock = rt.clone();
        let run = pipeline.run(&rt, stream::iter(0..9)).for_each(move |n| {
            assert!(waits || n != 2, "at once");
            let clock = clock.clone();
            async move {
                clock.yield_now().await;
                assert!(!waits || n != 2, "later");
            }
        });
        let report = run.await;
        assert_conserved(&report);
        assert_eq!((report.delivered, report.failed, report.taken), (2, 1, 3));
        let error = report.into_result().expect_err("expected a panic").to_string();
        assert_eq!(error, format!("`body` panicked: {}", if waits { "later" } else { "at once" }));
    }
}

/// One stage panics while a later one waits: the report names the one that panicked.
#[test]
fn the_report_names_the_panicking_stage_and_not_a_waiting_one() {
    Sim::explore(Explore::new().seeds(first_seeds(50)), |rt| async move {
        let clock = rt.clone();
        let waits = async move |n: u64| {
            clock.sleep(ms(10)).await;
            Ok::<_, String>(n)
        };
        let clock = rt.clone();
        let panics = async move |n: u64| {
            clock.sleep(ms(1)).await;
            assert!(n != 1, "one");
            Ok::<_, String>(n)
        };
        let pipeline = pipeline::<String>().then(panics).map(|n| n).then(waits).build().unwrap();
        let (out, report) = pipeline.run(&rt, stream::iter(0..9)).collect().await;
        assert_eq!(out, [0]);
        assert_conserved(&report);
        assert_eq!((report.taken, report.failed, report.unprocessed), (2, 1, 0));
        assert_eq!((report.stages[0].errors, report.stages[2].errors), (1, 0));
        assert_eq!(rt.now() - mtaio::Instant::ZERO, ms(11));
    });
}

/// A call may panic at any poll.
#[test]
fn a_call_that_panics_at_a_later_poll_is_settled() {
    Sim::run(0, |rt| async move {
        let stage = |n: u32| {
            let mut polls = 0;
            poll_fn(move |cx| {
                polls += 1;
                assert!(polls < 3 || n.is_multiple_of(2), "on purpose");
                if polls < 3 || n % 2 == 1 {
                    cx.waker().wake_by_ref();
                    return Poll::Pending;
                }
                Poll::Ready(Ok::<_, String>(n))
            })
        };
        let one = pipeline::<String>().then(stage).skip(|_| true).build().unwrap();
        let (out, report) = one.run(&rt, stream::iter(0..6)).collect().await;
        assert_eq!((out, report.skipped), (vec![0, 2, 4], 3));
        let many =
            pipeline::<String>().map_async(Parallel::ordered(4), stage).skip(|_| true).build();
        let (out, report) = many.unwrap().run(&rt, stream::iter(0..6)).collect().await;
        assert_eq!((out, report.skipped), (vec![0, 2, 4], 3));
    });
}

/// Only the destructors of its copies panic.
struct Original {
    is_copy: bool,
}

impl Clone for Original {
    fn clone(&self) -> Self {
        Self { is_copy: true }
    }
}

impl Drop for Original {
    fn drop(&mut self) {
        assert!(!self.is_copy, "a copy was dropped");
    }
}

fn originals() -> impl Stream<Item = Original> + Send {
    stream::iter(0..3).map(|_| Original { is_copy: false })
}

async fn store_letter(_: Letter<Original, String>) -> Result<(), String> {
    Ok(())
}

#[test]
fn batch_each_survives_the_destructors_of_its_kept_copies() {
    // The drain times out before a slow call ends.
    for (call, outcomes) in [(ms(1), (3, 0)), (LONG, (0, 3))] {
        for batch in [Batch::size(3), Batch::size(3).concurrency(2)] {
            Sim::run(0, async |rt| {
                let clock = rt.clone();
                let store = async move |items: Vec<Original>| {
                    clock.sleep(call).await;
                    vec![Ok::<_, String>(()); items.len()]
                };
                let stages = pipeline::<String>().batch_each(batch, store);
                let stages = stages.try_dead_letter(store_letter, |_| true).build().unwrap();

                let report = stages.run(&rt, originals()).within(ms(5)).drain_within(ms(5)).await;
                assert_conserved(&report);
                assert_eq!((report.delivered, report.unprocessed), outcomes);
                assert!(report.error.is_none(), "{report:?}");
            });
        }
    }
}

#[test]
fn a_drain_timeout_survives_the_destructors_of_kept_copies() {
    Sim::run(0, async |rt| {
        let hang = async |_: Original| pending::<Result<(), String>>().await;

        let one = pipeline::<String>()
            .then(hang)
            .try_dead_letter(store_letter, |_| true)
            .build()
            .unwrap();
        let report = one.run(&rt, originals()).within(ms(5)).drain_within(ms(5)).await;
        assert_eq!((report.unprocessed, report.end), (1, RunEnd::TimeUp));

        let many = pipeline::<String>().map_async(Parallel::ordered(3), hang);
        let many = many.try_dead_letter(store_letter, |_| true).build().unwrap();
        let report = many.run(&rt, originals()).within(ms(5)).drain_within(ms(5)).await;
        assert_eq!((report.unprocessed, report.end), (3, RunEnd::TimeUp));
    });
}

#[test]
fn a_drain_timeout_survives_the_destructor_of_a_call() {
    Sim::run(0, async |rt| {
        let hang = async |_: u32| {
            let _rude = Rude;
            pending::<Result<(), String>>().await
        };
        let stages = pipeline::<String>().then(hang).build().unwrap();

        let report = stages.run(&rt, stream::iter(0..3)).within(ms(5)).drain_within(ms(5)).await;
        assert_eq!((report.unprocessed, report.end), (1, RunEnd::TimeUp));
    });
}
