//! Items with many outputs.

use futures_util::stream;
use mtaio::pipeline::{Batch, Emit, Letter, Parallel, RunEnd, Transform, pipeline};
use mtaio::{Runtime, RuntimeExt};
use mtaio_test::{in_virtual_time, ms, on_every_runtime};

use super::assert_conserved;

on_every_runtime!(
    seeds = 5;
    an_item_gets_its_worst_outputs_outcome,
    nested_outputs_and_batches_count_each_item_once,
    a_transform_keeps_its_counts_and_reports_lost_outputs,
    a_panic_in_the_iterator_fails_the_item,
    no_output_passes_a_failed_one,
);

in_virtual_time!(seeds = 5; outputs_are_produced_on_demand, only_unfinished_items_are_unprocessed);

async fn an_item_gets_its_worst_outputs_outcome<R: Runtime>(rt: R) {
    let letters = pipeline::<String>()
        .flat_map(|word: String| word.into_bytes())
        .filter(|letter| *letter != b'f')
        .then(async |letter: u8| if letter == b's' { Err("skip") } else { Ok(letter) })
        .skip(|_| true)
        .then(async |letter: u8| if letter == b'l' { Err("letter") } else { Ok(letter) })
        .try_dead_letter(async |_: Letter<u8, &'static str>| Ok::<_, String>(()), |_| true)
        .then(async |letter: u8| if letter == b'x' { Err("fail") } else { Ok(letter) })
        .build()
        .expect("valid settings");

    // Filtered, delivered, skipped, dead-lettered and failed items, and lost outputs.
    for (word, expected) in [
        ("", [1, 0, 0, 0, 0, 0]),
        ("ff", [1, 0, 0, 0, 0, 0]),
        ("faf", [0, 1, 0, 0, 0, 0]),
        ("asa", [0, 0, 1, 0, 0, 1]),
        ("asls", [0, 0, 0, 1, 0, 3]),
        ("alxa", [0, 0, 0, 0, 1, 2]),
    ] {
        let it = letters.run(&rt, stream::iter([word.to_owned()])).await;
        assert_conserved(&it);
        let counts =
            [it.filtered, it.delivered, it.skipped, it.dead_lettered, it.failed, it.lost_outputs];
        assert_eq!(counts, expected, "{word:?}");
    }
}

async fn nested_outputs_and_batches_count_each_item_once<R: Runtime>(rt: R) {
    let insert = async |rows: Vec<u64>| if rows.contains(&26) { Err("refused") } else { Ok(()) };
    let import = pipeline::<String>()
        .flat_map(|file: u64| [2 * file, 2 * file + 1])
        .flat_map(|page: u64| 5 * page..5 * page + 5)
        .batch(Batch::size(8), insert)
        .skip(|_| true)
        .build()
        .expect("valid settings");

    // Rows 24 to 31 are lost, which belong to two files.
    let report = import.run(&rt, stream::iter(0..10)).await;
    assert_conserved(&report);
    assert_eq!((report.delivered, report.skipped, report.lost_outputs), (8, 2, 8));
}

#[derive(Clone)]
struct Chunks;

impl Transform<u64> for Chunks {
    type Out = u64;
    type Err = String;

    async fn push(&mut self, _file: u64, out: &mut Emit<u64>) -> Result<(), String> {
        out.extend(0..100);
        Ok(())
    }

    async fn finish(&mut self, _: &mut Emit<u64>) -> Result<(), String> {
        Ok(())
    }
}

async fn a_transform_keeps_its_counts_and_reports_lost_outputs<R: Runtime>(rt: R) {
    let embed = async |chunk: u64| if chunk == 0 { Ok(()) } else { Err("refused") };
    let sink = async |_: Letter<u64, &'static str>| Ok::<_, String>(());

    let old = pipeline::<String>().transform(Chunks).then(embed).try_dead_letter(sink, |_| true);
    let report = old.build().expect("valid settings").run(&rt, stream::iter(0..10)).await;
    assert_eq!((report.delivered, report.dead_lettered, report.lost_outputs), (10, 0, 990));

    let new =
        pipeline::<String>().flat_map(|_: u64| 0..100).then(embed).try_dead_letter(sink, |_| true);
    let report = new.build().expect("valid settings").run(&rt, stream::iter(0..10)).await;
    assert_eq!((report.delivered, report.dead_lettered, report.lost_outputs), (0, 10, 990));
}

async fn a_panic_in_the_iterator_fails_the_item<R: Runtime>(rt: R) {
    let split = |file: u64| (0..3).inspect(move |chunk| assert_ne!((file, *chunk), (1, 2)));
    let chunks = pipeline::<String>().flat_map(split).named("split");

    let report = chunks.build().expect("valid settings").run(&rt, stream::iter(0..9)).await;
    assert_conserved(&report);
    assert_eq!((report.delivered, report.failed, report.outputs), (1, 1, 5));
    assert_eq!(report.error.expect("the run should fail").stage(), Some("split"));
}

async fn no_output_passes_a_failed_one<R: Runtime>(rt: R) {
    let import = pipeline::<String>()
        .flat_map(|file: u64| 10 * file..10 * file + 10)
        .map_async(Parallel::ordered(4), async |n: u64| if n == 25 { Err("no") } else { Ok(n) })
        .build()
        .expect("valid settings");

    let (rows, report) = import.run(&rt, stream::iter(0..9)).collect().await;
    assert_conserved(&report);
    assert_eq!((rows, report.delivered, report.failed), ((0..25).collect(), 2, 1));
}

async fn outputs_are_produced_on_demand<R: Runtime>(rt: R) {
    let clock = rt.clone();
    let embed = async move |_: u64| {
        clock.sleep(ms(10)).await;
        Ok::<_, String>(())
    };
    let endless = pipeline::<String>().flat_map(|_: u64| 0..).then(embed);
    let endless = endless.build().expect("valid settings");

    let report = endless.run(&rt, stream::iter(0..9)).within(ms(50)).drain_within(ms(5)).await;
    assert_eq!((report.end, report.taken, report.unprocessed), (RunEnd::TimeUp, 1, 1));
    assert_eq!((report.stages[0].given, report.outputs), (6, 5));
}

async fn only_unfinished_items_are_unprocessed<R: Runtime>(rt: R) {
    let clock = rt.clone();
    let embed = async move |n: u64| {
        clock.sleep(ms(if n == 4 { 60_000 } else { 1 })).await;
        Ok::<_, String>(())
    };
    let import = pipeline::<String>()
        .flat_map(|file: u64| 3 * file..3 * file + 3)
        .map_async(Parallel::unordered(4), embed)
        .build()
        .expect("valid settings");

    let report = import.run(&rt, stream::iter(0..3)).within(ms(50)).drain_within(ms(5)).await;
    assert_eq!((report.delivered, report.unprocessed, report.lost_outputs), (2, 1, 1));
}
