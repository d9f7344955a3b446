//! A keyed stage reads past a slow key only as far as its lookahead, and a stream never does.

use std::future::pending;
use std::pin::pin;

use futures_util::{StreamExt as _, stream};
use mtaio::pipeline::{ByKey, Parallel, pipeline};
use mtaio::time::timeout;
use mtaio::{Runtime, RuntimeExt, StreamExt as _};
use mtaio_sim::Sim;
use mtaio_test::{Census, ms};

use super::{Record, assert_conserved};

const KEYS: u64 = 10;

type KeyOf = fn(&u64) -> u64;

fn by_key(limit: usize) -> Parallel<ByKey<KeyOf>> {
    Parallel::by_key(limit, |item| item % KEYS)
}

/// The first call of key 0 never ends.
async fn hang_at_zero(item: u64) -> Result<u64, String> {
    if item == 0 { pending().await } else { Ok(item) }
}

#[test]
fn other_keys_pass_a_hung_one_until_its_items_fill_the_lookahead() {
    // By default, the stage holds the hung item and four that wait.
    for (parallel, held) in
        [(by_key(4), 5), (by_key(4).lookahead(4), 5), (by_key(4).lookahead(100), 100)]
    {
        Sim::run(0, async |rt| {
            let stages = pipeline::<String>().map_async(parallel, hang_at_zero).build().unwrap();
            let run = stages.run(&rt, stream::iter(0..10_000)).within(ms(1_000));
            let report = run.drain_within(ms(1_000)).await;

            assert_conserved(&report);
            assert_eq!(report.taken, (held - 1) * KEYS + 1);
            assert_eq!(report.delivered, report.taken - held);
        });
    }
}

#[test]
fn a_streams_lookahead_admits_no_more_items_of_a_hung_key() {
    Sim::run(0, async |rt| {
        let calls = stream::iter(0..10_000).map_async(4, hang_at_zero).unwrap();
        let mut calls = pin!(calls.lookahead(100).unwrap().by_key(|item| item % KEYS));
        while timeout(&rt, ms(1_000), calls.next()).await.is_ok() {}

        assert_eq!((calls.stats().waiting, calls.stats().taken), (4, 4 * KEYS + 1));
    });
}

#[test]
fn a_lookahead_below_the_limit_is_rejected() {
    let stages = pipeline::<String>().map_async(by_key(8).lookahead(7), hang_at_zero);
    assert_eq!(stages.build().unwrap_err().field(), "lookahead");
}

#[test]
fn the_method_can_be_named_by_its_path() {
    let ordered = [7].into_iter().fold(Parallel::ordered(8), Parallel::lookahead);
    let stages = pipeline::<String>().map_async(ordered, hang_at_zero);
    assert_eq!(stages.build().unwrap_err().field(), "lookahead");
}

#[test]
fn keys_keep_their_order_and_the_limit_holds_with_a_slow_consumer_and_a_stop() {
    for seed in 0..100 {
        Sim::run(seed, async |rt| {
            let limit = 1 + rt.entropy() % 4;
            let lookahead = limit + rt.entropy() % 40;
            let calls = Census::default();
            let started = Record::default();

            let (clock, running, log) = (rt.clone(), calls.clone(), started.clone());
            let call = async move |item: u64| {
                let _call = running.enter();
                log.push(item);
                let is_slow = item.is_multiple_of(KEYS);
                clock.sleep(ms(clock.entropy() % if is_slow { 200 } else { 5 })).await;
                Ok::<_, String>(item)
            };
            let parallel = by_key(limit as usize).lookahead(lookahead as usize);
            let stages = pipeline::<String>().map_async(parallel, call).build().unwrap();

            let run = stages.run(&rt, stream::iter(0..300)).within(ms(1 + rt.entropy() % 5_000));
            let run = run.drain_within(ms(1 + rt.entropy() % 500));
            let report = run.for_each(async |_| rt.sleep(ms(rt.entropy() % 10)).await).await;

            assert_conserved(&report);
            assert!(calls.most() as u64 <= limit);
            assert!(report.unprocessed <= lookahead + limit + 1, "{report:?}");
            for key in 0..KEYS {
                let items = started.all().into_iter().filter(|item| item % KEYS == key);
                assert!(items.zip(0..).all(|(item, turn)| item == key + turn * KEYS));
            }
        });
    }
}
