//! Batches by weight and by key.

use std::assert_matches;

use futures_util::{StreamExt as _, stream};
use mtaio::pipeline::{Batch, PipelineError, pipeline};
use mtaio::{Runtime, RuntimeExt};
use mtaio_sim::Sim;
use mtaio_test::ms;

/// A key and a weight.
type Row = (u64, usize);

/// Batches at most 4 rows or a weight of 10 for each of 3 keys, within 100 ms. Each write takes
/// `latency` ms, and the source stays open. Returns the batches with their start times.
async fn batches(rt: &Sim, rows: Vec<Row>, latency: u64) -> Vec<(u128, Vec<Row>)> {
    let clock = rt.clone();
    let began = rt.now();
    let writer = pipeline::<String>()
        .batch_each(Batch::size(4).within(ms(100)), async move |rows: Vec<Row>| {
            let at = (clock.now() - began).as_millis();
            clock.sleep(ms(latency)).await;
            let result = |index| Ok::<_, String>((index == 0).then(|| (at, rows.clone())));
            (0..rows.len()).map(result).collect::<Vec<_>>()
        })
        .max_weight(10, |row| row.1)
        .by_key(3, |row| row.0)
        .filter_map(|batch| batch)
        .build()
        .expect("valid settings");
    let rows = stream::iter(rows).chain(stream::pending());
    writer.run(rt, rows).within(ms(100_000)).collect().await.0
}

#[test]
fn a_heavy_item_goes_alone_and_keeps_its_place() {
    Sim::run(0, |rt| async move {
        let out = batches(&rt, vec![(0, 1), (0, usize::MAX), (0, 6), (0, 5)], 10).await;
        let alone = |at, weight| (at, vec![(0, weight)]);
        assert_eq!(out, [alone(0, 1), alone(10, usize::MAX), alone(20, 6), alone(120, 5)]);
    });
}

#[test]
fn the_oldest_batch_leaves_when_the_keys_run_out() {
    Sim::run(0, |rt| async move {
        let out = batches(&rt, [7, 8, 9, 7, 6].map(|key| (key, 1)).into(), 0).await;
        let out: Vec<_> = out.iter().map(|(at, rows)| (*at, rows[0].0, rows.len())).collect();
        assert_eq!(out, [(0, 7, 2), (100, 8, 1), (100, 9, 1), (100, 6, 1)]);
    });
}

#[test]
fn a_busy_key_does_not_starve_a_quiet_one() {
    Sim::run(0, |rt| async move {
        let out = batches(&rt, [vec![(1, 1)], vec![(0, 3); 100]].concat(), 10).await;
        assert!(out.contains(&(100, vec![(1, 1)])), "{out:?}");
    });
}

#[test]
fn batches_stay_full_for_an_endpoint_that_is_slower_than_the_timer() {
    Sim::run(0, |rt| async move {
        assert_eq!(batches(&rt, vec![(0, 3); 30], 250).await.len(), 10);
    });
}

#[test]
fn random_rows_keep_their_order_and_every_limit() {
    for seed in 0..100 {
        Sim::run(seed, |rt| async move {
            let row =
                |_| (rt.entropy() % (1 + seed % 5), (rt.entropy() % (1 + seed % 13)) as usize);
            let mut rows: Vec<Row> = (0..60).map(row).collect();
            let out = batches(&rt, rows.clone(), seed * 2).await;

            for (_, batch) in &out {
                assert!(batch.len() <= 4 && batch.iter().all(|row| row.0 == batch[0].0));
                assert!(batch.len() == 1 || batch.iter().map(|row| row.1).sum::<usize>() <= 10);
            }
            let mut written: Vec<_> = out.into_iter().flat_map(|(_, batch)| batch).collect();
            written.sort_by_key(|row| row.0);
            rows.sort_by_key(|row| row.0);
            assert_eq!(written, rows);
        });
    }
}

#[test]
fn a_panicking_key_fails_only_its_item_and_open_batches_are_flushed() {
    Sim::run(0, |rt| async move {
        let words = pipeline::<String>()
            .batch(Batch::size(9), async |words: Vec<&'static str>| Ok::<_, String>(words.concat()))
            .by_key(9, |word| word.as_bytes()[0])
            .max_weight(5, |word| word.len())
            .build()
            .unwrap();
        let own = rt.clone();
        let source = stream::iter(["a1", "b1", "a2", "a3", ""]);
        let run =
            rt.spawn(async move { words.run(&own, source).finish_after_failure().collect().await });

        let (out, report) = run.await.expect("the panic should be contained");
        assert_eq!(out, ["a1a2", "b1", "a3"]);
        assert_eq!((report.delivered, report.failed), (4, 1));
        assert_matches!(report.error, Some(PipelineError::Panicked { .. }));
    });
}
