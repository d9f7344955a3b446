//! The guide's rule for choosing `drain_within`, applied to pipelines with random settings.

use std::future::pending;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use futures_util::future::BoxFuture;
use futures_util::{FutureExt, StreamExt, stream};
use mtaio::pipeline::{Batch, BoxPipeline, Many, Ordered, Parallel, Pipeline, Unordered, pipeline};
use mtaio::{Runtime, RuntimeExt};
use mtaio_sim::Sim;
use mtaio_test::{Rng, ms, scaled};

#[test]
#[ignore = "slow"]
fn a_drain_that_follows_the_rule_drops_only_items_that_hang() {
    let mut too_short = 0;
    let seeds = scaled(1_500);
    for seed in 0..seeds {
        assert_eq!(dropped_items(seed, 100), 0, "seed {seed}");
        too_short += u64::from(seed % 5 == 0 && dropped_items(seed, 25) > 0);
    }
    // Otherwise the pipelines are too idle to test the rule, or the rule is needlessly long.
    assert!(too_short >= seeds / 25, "a quarter of the time failed only {too_short} pipelines");
}

#[test]
fn the_example_of_drain_within_follows_the_rule() {
    let fetch = Stage { slowest: 1_000, concurrency: 8, holds: 300, batches: None };
    let insert = Stage { slowest: 500, concurrency: 1, holds: 300, batches: Some((1, 100)) };
    assert_eq!(drain_time(&[fetch, insert]), 7_000);
}

/// The figures that the rule needs for one stage.
#[derive(Clone, Copy, Debug)]
struct Stage {
    /// In milliseconds.
    slowest: u64,
    concurrency: u64,
    holds: u64,
    /// The number of open batches, and their size.
    batches: Option<(u64, u64)>,
}

/// The rule, in milliseconds.
fn drain_time(stages: &[Stage]) -> u64 {
    let mut sum = 0;
    let mut earlier_items: u64 = 0;
    for stage in stages {
        let (open, size) = stage.batches.unwrap_or((0, 1));
        let waiting_calls = open + earlier_items.div_ceil(size);
        sum += stage.slowest * (1 + waiting_calls.div_ceil(stage.concurrency));
        earlier_items += stage.holds;
    }
    sum << stages.iter().filter(|stage| stage.batches.is_some()).count()
}

/// Stops a random pipeline at a random time, with `percent` of the rule's time for its drain.
/// Returns the number of unprocessed items that didn't hang.
fn dropped_items(seed: u64, percent: u64) -> u64 {
    Sim::run(seed, async move |rt| {
        let mut plan = Plan { rt: rt.clone(), rng: Rng::new(seed), stages: Vec::new() };
        let hung = Arc::new(AtomicU64::new(0));
        let pipeline = plan.build(&hung);

        // The source has a backlog, or bursts with pauses between them.
        let burst = 1 + plan.rng.below(40);
        let pause = ms(plan.rng.pick(&[0, 0, 30, 300]));
        let clock = rt.clone();
        let source = stream::iter(0..2_000).then(move |item| {
            clock.sleep(pause * u32::from(item % burst == 0)).map(move |()| item)
        });

        // The last call must not end at the same instant as the drain.
        let drain = ms(drain_time(&plan.stages) * percent / 100 + 1);
        let run = pipeline.run(&rt, source.chain(stream::pending()));
        let report = run.within(ms(1 + plan.rng.below(3_000))).drain_within(drain).await;
        report.unprocessed - hung.load(Ordering::Relaxed)
    })
}

type Reply<T> = BoxFuture<'static, T>;

/// Draws the settings of each stage, and records them for the rule.
struct Plan {
    rt: Sim,
    rng: Rng,
    stages: Vec<Stage>,
}

impl Plan {
    fn build(&mut self, hung: &Arc<AtomicU64>) -> BoxPipeline<u64, (), String, Many> {
        let limit = self.rng.pick(&[1, 2, 8]);
        let lookahead = limit * self.rng.pick(&[1, 3, 10]);
        let start = pipeline::<String>();

        let pipeline = match self.rng.below(4) {
            0 => start
                .map_async(ordered(limit, lookahead), self.each_item(limit, lookahead))
                .buffer(self.buffer())
                .then(self.each_item(1, 1))
                .flat_map(|_| [()])
                .build()
                .map(Pipeline::boxed),
            1 => {
                let start =
                    start.map_async(ordered(limit, lookahead), self.each_item(limit, lookahead));
                let (batch, insert) = self.batch(None);
                start
                    .batch(batch, move |_| insert().map(Ok::<_, String>))
                    .build()
                    .map(Pipeline::boxed)
            }
            2 => {
                let start = start
                    .map_async(unordered(limit), self.hanging(limit, hung))
                    .buffer(self.buffer())
                    .map_async(unordered(4), self.each_item(4, 4));
                let keys = self.rng.pick(&[1, 2, 5]);
                let (batch, insert) = self.batch(Some(keys));
                start
                    .batch(batch, move |_| insert().map(Ok::<_, String>))
                    .by_key(keys as usize, move |item| (item % 8).min(keys - 1))
                    .build()
                    .map(Pipeline::boxed)
            }
            _ => {
                let start = start.map_async(unordered(limit), self.hanging(limit, hung));
                let (first, embed) = self.batch(None);
                let embed = move |items: Vec<u64>| {
                    embed().map(|()| Vec::from_iter(items.into_iter().map(Ok::<_, String>)))
                };
                let (second, insert) = self.batch(None);
                start
                    .batch_each(first, embed)
                    .batch(second, move |_| insert().map(Ok::<_, String>))
                    .build()
                    .map(Pipeline::boxed)
            }
        };
        pipeline.expect("valid settings")
    }

    fn each_item(
        &mut self,
        concurrency: u64,
        holds: u64,
    ) -> impl Fn(u64) -> Reply<Result<u64, String>> + AsyncFn(u64) -> Result<u64, String> + Clone + use<>
    {
        let call = self.calls(concurrency, holds, None);
        move |item| call().map(move |()| Ok(item)).boxed()
    }

    /// Like [`each_item`](Self::each_item), but one of the first items may hang.
    fn hanging(
        &mut self,
        concurrency: u64,
        hung: &Arc<AtomicU64>,
    ) -> impl Fn(u64) -> Reply<Result<u64, String>> + AsyncFn(u64) -> Result<u64, String> + Clone + use<>
    {
        let call = self.each_item(concurrency, concurrency);
        let hangs = self.rng.pick(&[true, false]).then_some(self.rng.below(30));
        let hung = Arc::clone(hung);
        move |item| {
            if hangs != Some(item) {
                return call(item);
            }
            hung.fetch_add(1, Ordering::Relaxed);
            pending().boxed()
        }
    }

    fn buffer(&mut self) -> usize {
        let holds = self.rng.pick(&[1, 10, 50]);
        self.stages.push(Stage { slowest: 0, concurrency: 1, holds, batches: None });
        holds as usize
    }

    fn batch(&mut self, keys: Option<u64>) -> (Batch, impl Fn() -> Reply<()> + Clone + use<>) {
        let size = self.rng.pick(&[2, 10, 50]);
        let concurrency = self.rng.pick(&[1, 1, 2, 4]);
        let within = ms(self.rng.pick(&[5, 100, 60_000]));
        let batch = Batch::size(size as usize).within(within).concurrency(concurrency as usize);

        // One key's calls follow each other, and most items may have the same key.
        let counted = if keys.is_some() { 1 } else { concurrency };
        let open = keys.unwrap_or(1);
        (batch, self.calls(counted, size * (open + 2 * concurrency), Some((open, size))))
    }

    /// Adds a stage whose calls take either the same time, or anything up to that.
    fn calls(
        &mut self,
        concurrency: u64,
        holds: u64,
        batches: Option<(u64, u64)>,
    ) -> impl Fn() -> Reply<()> + Clone + use<> {
        let slowest = self.rng.pick(&[10, 50, 200, 1_000]);
        self.stages.push(Stage { slowest, concurrency, holds, batches });

        let spread = self.rng.pick(&[1, slowest]);
        let rt = self.rt.clone();
        move || rt.sleep(ms(slowest - rt.entropy() % spread)).boxed()
    }
}

fn ordered(limit: u64, lookahead: u64) -> Parallel<Ordered> {
    Parallel::ordered(limit as usize).lookahead(lookahead as usize)
}

fn unordered(limit: u64) -> Parallel<Unordered> {
    Parallel::unordered(limit as usize)
}
