//! How long a run keeps the thread, and how the time of a stage is measured.

use std::future::IntoFuture as _;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::task::Poll;
use std::time::Duration;

use futures_util::stream;
use mtaio::pipeline::{Batch, Emit, Parallel, RunEnd, Transform, pipeline};
use mtaio::{CancellationToken, Instant, Runtime, RuntimeExt};
use mtaio_runtime::Coop;
use mtaio_sim::Sim;
use mtaio_test::{Hooked, Hooks, Wakes, ms, poll_with};

use crate::pipeline::assert_conserved;

/// The simulator with a clock that advances whenever it is read.
pub type Ticking = Hooked<Sim, TickOnRead>;

#[derive(Clone)]
pub struct TickOnRead {
    step: Duration,
    looks: Arc<AtomicU64>,
}

impl TickOnRead {
    pub fn wrap(sim: &Sim, step: Duration) -> Ticking {
        Hooked { rt: sim.clone(), hooks: Self { step, looks: Arc::default() } }
    }

    fn looks(&self) -> u64 {
        self.looks.load(Ordering::SeqCst)
    }
}

impl Hooks for TickOnRead {
    fn now(&self, _: &impl Runtime) -> Instant {
        let looks = self.looks.fetch_add(1, Ordering::SeqCst);
        Instant::ZERO + self.step * u32::try_from(looks).expect("the number should fit")
    }
}

/// Even if no item gets through the pipeline.
#[test]
fn a_run_yields_after_128_items() {
    Sim::run(0, |rt| async move {
        let taken = Arc::new(AtomicU64::new(0));
        let counted = Arc::clone(&taken);
        let source = stream::repeat_with(move || counted.fetch_add(1, Ordering::SeqCst));
        let pipeline = pipeline::<String>().filter(|_: &u64| false).build().unwrap();
        // Otherwise the first poll would do the setup.
        let _open = pipeline.open(&rt).await.unwrap();
        let mut run = Box::pin(pipeline.run(&rt, source).into_future());
        for _ in 0..3 {
            Coop::begin_task();
            assert!(poll_with(run.as_mut(), &Wakes::new()).is_pending());
            let taken = taken.swap(0, Ordering::SeqCst);
            assert!((128..=129).contains(&taken), "{taken}");
        }
    });
}

/// The stage polls its source and its calls again after they yield, so it has to yield by itself.
#[test]
fn concurrent_batches_that_never_wait_yield() {
    Sim::run(0, |rt| async move {
        for (operations, is_refused) in (0..4).flat_map(|n| [(n, false), (n, true)]) {
            // Like a call that passes some limiters, and that an open breaker may then refuse.
            let call = async move |_: Vec<u64>| {
                for _ in 0..operations {
                    Coop::new().await;
                }
                if is_refused { Err("refused".to_owned()) } else { Ok(()) }
            };
            let batches = pipeline::<String>().batch(Batch::size(1).concurrency(4), call);
            let pipeline = batches.by_key(100, |n| n % 50).skip(|_| true).build().unwrap();
            let _open = pipeline.open(&rt).await.unwrap();

            let taken = AtomicU64::new(0);
            let source = stream::iter((0..20_000).map(|_| taken.fetch_add(1, Ordering::SeqCst)));
            let mut run = pipeline.run(&rt, source).into_future();
            for _ in 0..3 {
                Coop::begin_task();
                let wakes = Wakes::new();
                let is_pending = poll_with(run.as_mut(), &wakes).is_pending();
                let taken = taken.load(Ordering::SeqCst);
                assert!(is_pending, "{operations} operations, refused: {is_refused}: took {taken}");
                assert!(wakes.count() > 0, "the run should wake itself");
            }
        }
    });
}

/// Emits many items for one.
#[derive(Clone)]
struct Flood;

impl Transform<u64> for Flood {
    type Out = u64;
    type Err = String;

    async fn push(&mut self, n: u64, out: &mut Emit<u64>) -> Result<(), String> {
        out.extend(0..n);
        Ok(())
    }

    async fn finish(&mut self, _out: &mut Emit<u64>) -> Result<(), String> {
        Ok(())
    }
}

#[test]
fn a_stage_with_many_outputs_yields() {
    Sim::run(0, |rt| async move {
        let pipeline = pipeline::<String>().transform(Flood).build().unwrap();
        let token = CancellationToken::new();
        let stop = token.clone();
        let seen = Arc::new(AtomicU64::new(0));
        let counted = Arc::clone(&seen);
        let other = rt.spawn({
            let rt = rt.clone();
            async move {
                // This task gets a turn although all outputs are ready.
                while seen.load(Ordering::SeqCst) == 0 {
                    rt.yield_now().await;
                }
                stop.cancel();
                seen.load(Ordering::SeqCst)
            }
        });
        let run = pipeline.run(&rt, stream::iter([10_000, 10_000])).until(&token);
        let report = run
            .for_each(async move |_| {
                counted.fetch_add(1, Ordering::SeqCst);
            })
            .await;
        assert_eq!((report.outputs, report.end), (10_000, RunEnd::Cancelled));
        assert_conserved(&report);
        let seen = other.await.unwrap();
        assert!(seen <= 4 * 1_024, "the other task waited for {seen} outputs");
    });
}

#[test]
fn every_call_that_waits_is_timed() {
    Sim::run(0, |rt| async move {
        for longest in [0, 50] {
            let clock = rt.clone();
            let slow = async move |n: u64| {
                clock.sleep(ms(if n == longest { 30 } else { 10 })).await;
                Ok::<_, String>(n)
            };
            let pipeline = pipeline::<String>()
                .then(slow.clone())
                .map_async(Parallel::ordered(4), slow)
                .build()
                .unwrap();
            let report = pipeline.run(&rt, stream::iter(0..100)).await;
            for stage in &report.stages {
                assert_eq!((stage.mean_latency, stage.longest_latency), (ms(1_020) / 100, ms(30)));
                assert_eq!((stage.taken, stage.given), (100, 100));
            }
        }
    });
}

/// The first call often initializes something, such as a client or a regex.
#[test]
fn a_slow_first_poll_does_not_stand_for_the_fast_calls_after_it() {
    Sim::run(0, |rt| async move {
        let clock = TickOnRead::wrap(&rt, Duration::from_nanos(100));
        let looks = Arc::clone(&clock.hooks.looks);
        let parse = async move |n: u64| {
            if n == 0 {
                looks.fetch_add(6_000_000, Ordering::SeqCst); // Computes for 600 ms.
            }
            Ok::<_, String>(n)
        };

        let pipeline = pipeline::<String>().then(parse).build().unwrap();
        let report = pipeline.run(&clock, stream::iter(0..60)).await;
        let stage = &report.stages[0];
        assert_eq!((stage.mean_latency.as_millis(), stage.longest_latency.as_millis()), (10, 600));
    });
}

/// Takes a second per item, and no time to finish.
#[derive(Clone)]
struct Slow(Sim);

impl Transform<u64> for Slow {
    type Out = u64;
    type Err = String;

    async fn push(&mut self, _: u64, _: &mut Emit<u64>) -> Result<(), String> {
        self.0.sleep(ms(1_000)).await;
        Ok(())
    }

    async fn finish(&mut self, _: &mut Emit<u64>) -> Result<(), String> {
        Ok(())
    }
}

#[test]
fn finishing_a_transform_does_not_lower_its_mean() {
    Sim::run(0, |rt| async move {
        let pipeline = pipeline::<String>().transform(Slow(rt.clone())).build().unwrap();
        let report = pipeline.run(&rt, stream::iter(0..2)).await;
        assert_eq!(report.stages[0].mean_latency, ms(1_000));
    });
}

/// Items that are dropped on their way count as taken, but not as given.
#[test]
fn unprocessed_items_are_not_counted_as_given() {
    Sim::run(0, |rt| async move {
        let clock = rt.clone();
        let stage = async move |n: u64| {
            clock.sleep(if n == 0 { ms(1) } else { ms(10_000) }).await;
            Ok::<_, String>(n)
        };
        let one = pipeline::<String>().then(stage.clone()).build().unwrap();
        let many = pipeline::<String>().map_async(Parallel::unordered(3), stage).build();
        let many = many.unwrap();
        let report = one.run(&rt, stream::iter(0..9)).within(ms(5)).drain_within(ms(5)).await;
        assert_eq!((report.delivered, report.unprocessed), (1, 1));
        assert_eq!((report.stages[0].taken, report.stages[0].given), (2, 1));
        let report = many.run(&rt, stream::iter(0..9)).within(ms(5)).drain_within(ms(5)).await;
        assert_eq!((report.delivered, report.unprocessed), (1, 3));
        assert_eq!((report.stages[0].taken, report.stages[0].given), (4, 1));
    });
}

#[test]
fn a_run_without_a_time_limit_reads_no_clock() {
    Sim::run(0, |rt| async move {
        let clock = TickOnRead::wrap(&rt, Duration::ZERO);
        let mut polls = 0;
        let source = stream::poll_fn(move |cx| {
            polls += 1;
            match polls {
                2_001 => Poll::Ready(None),
                n if n % 100 == 0 => {
                    cx.waker().wake_by_ref();
                    Poll::Pending
                }
                n => Poll::Ready(Some(n)),
            }
        });
        let pipeline = pipeline::<String>().filter(|_: &u64| false).build().unwrap();
        let report = pipeline.run(&clock, source).await;
        assert_eq!((report.filtered, clock.looks()), (1_980, 0));
    });
}
