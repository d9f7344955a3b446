//! The costs of items with many outputs, and how soon a run over them stops.

use allocation_counter::measure;
use futures_util::stream;
use mtaio::pipeline::{Batch, BoxPipeline, Emit, Many, Parallel, RunEnd, Transform, pipeline};
use mtaio::{Runtime, RuntimeExt};
use mtaio_sim::{Explore, Sim};
use mtaio_test::{grows_with_the_work, ms};

use super::assert_conserved;
use super::stalling::Stalling;

/// Counts its items. At the end, it emits every `step`th number below the count.
#[derive(Clone)]
struct Count {
    count: u64,
    step: usize,
}

impl Transform<u64> for Count {
    type Out = u64;
    type Err = String;

    async fn push(&mut self, _: u64, _: &mut Emit<u64>) -> Result<(), String> {
        self.count += 1;
        Ok(())
    }

    async fn finish(&mut self, out: &mut Emit<u64>) -> Result<(), String> {
        out.extend((0..self.count).step_by(self.step));
        Ok(())
    }
}

const TOTAL: Count = Count { count: 0, step: usize::MAX };

fn halves(n: u64) -> [u64; 2] {
    [2 * n, 2 * n + 1]
}

/// Splits each line twice, shuffles the words, and skips one word of every third line.
fn shuffled_count(rt: &Sim, total: Result<u64, String>) -> BoxPipeline<u64, u64, String, Many> {
    let clock = rt.clone();
    let check = async move |word: u64| {
        let delay = if word == 12 { 1_000 } else { clock.entropy() % 5 };
        clock.sleep(ms(delay)).await;
        if word.is_multiple_of(12) { Err("not a word") } else { Ok(word) }
    };
    let counting = pipeline::<String>()
        .flat_map(halves)
        .flat_map(halves)
        .map_async(Parallel::unordered(8), check)
        .skip(|_| true)
        .transform(TOTAL)
        .then(async move |_: u64| total.clone());
    counting.build().expect("valid settings").boxed()
}

#[test]
fn a_transform_after_flat_map_needs_constant_memory() {
    let peak = |lines, is_shuffled| {
        let count = async |rt: Sim| {
            let counting = if is_shuffled {
                shuffled_count(&rt, Ok(0))
            } else {
                pipeline::<String>().flat_map(halves).transform(TOTAL).build().unwrap().boxed()
            };
            let report = counting.run(&rt, stream::iter(0..lines)).await;
            assert_eq!(report.delivered + report.skipped, lines);
        };
        measure(|| Sim::run(0, count)).bytes_max
    };

    for is_shuffled in [false, true] {
        let [few, many] = [500, 5_000].map(|lines| peak(lines, is_shuffled));
        println!("{few} bytes for 500 lines, {many} for 5,000");
        assert!(many < 2 * few);
    }
}

#[test]
fn a_transform_after_flat_map_takes_linear_time() {
    let counting = pipeline::<String>().flat_map(halves).transform(Count { count: 0, step: 4 });
    let counting = counting.build().unwrap();
    grows_with_the_work("counting words", |lines| {
        let report = Sim::run(0, async |rt| counting.run(&rt, stream::iter(0..lines as u64)).await);
        assert_eq!(report.delivered, lines as u64);
    });
}

#[test]
#[ignore = "slow"]
fn absorbed_items_keep_their_worst_outcome() {
    Sim::explore(Explore::new().seeds(0..10), |rt| async move {
        let report = shuffled_count(&rt, Ok(0)).run(&rt, stream::iter(0..300)).await;
        assert_eq!((report.delivered, report.skipped), (200, 100));

        let failing = shuffled_count(&rt, Err("disk full".to_owned()));
        assert_eq!(failing.run(&rt, stream::iter(0..300)).await.failed, 300);

        let report = failing.run(&rt, stream::iter(0..300)).drain_within(ms(1)).await;
        assert_eq!(report.unprocessed, 300);
        assert_conserved(&report);
    });
}

#[derive(Clone)]
struct Expand;

impl Transform<u64> for Expand {
    type Out = u64;
    type Err = String;

    async fn push(&mut self, rows: u64, out: &mut Emit<u64>) -> Result<(), String> {
        out.extend(0..rows);
        Ok(())
    }

    async fn finish(&mut self, _: &mut Emit<u64>) -> Result<(), String> {
        Ok(())
    }
}

#[test]
fn a_drain_expires_in_the_middle_of_an_item_even_if_no_stage_waits() {
    Sim::run(0, |rt| async move {
        let rt = Stalling::new(rt);
        let clock = rt.clone();
        // The item takes 4 s in all.
        let compute = move |row: u64| clock.stall(u64::from(row.is_multiple_of(100)));
        let rows = || pipeline::<String>().flat_map(|rows: u64| 0..rows).map(compute.clone());
        let one = async |(): ()| Ok::<_, String>(());
        let all = async |_: Vec<()>| Ok::<_, String>(());

        for work in [
            rows().then(one).build().unwrap().boxed(),
            rows().map_async(Parallel::unordered(4), one).build().unwrap().boxed(),
            rows().batch(Batch::size(10), all).build().unwrap().boxed(),
            rows().batch(Batch::size(10).concurrency(2), all).build().unwrap().boxed(),
            pipeline::<String>().transform(Expand).map(compute.clone()).build().unwrap().boxed(),
        ] {
            let begun = rt.now();
            let run = work.run(&rt, stream::iter([400_000; 2])).within(ms(10));
            let report = run.drain_within(ms(100)).await;
            let took = rt.now() - begun;
            println!("{took:?}");
            assert!((ms(110)..ms(150)).contains(&took));
            assert_eq!((report.end, report.taken), (RunEnd::TimeUp, 1));
        }
    });
}
