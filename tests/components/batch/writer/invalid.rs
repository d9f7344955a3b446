//! The rules for runs of invalid items, and for an item that `is_invalid` misses.

use std::pin::pin;
use std::time::Duration;

use futures::future::join_all;
use mtaio::batch::{BatchWriter, BatchWriterBuilder};
use mtaio::{Runtime, RuntimeExt};
use mtaio_sim::{Explore, Sim};
use mtaio_test::{ms, poll_once};

use super::{HOUR, MINUTE, Reply, SECOND, Sink, fill};

fn builder(rt: &Sim) -> BatchWriterBuilder<u32> {
    BatchWriter::builder(rt, 100)
}

#[test]
fn one_invalid_item_among_100_costs_at_most_15_calls() {
    for bad in 0..100 {
        Sim::run(0, async |rt| {
            let (writer, sink) = Sink::picky(&rt, builder(&rt), Reply::Invalid, move |n| *n == bad);
            fill(&writer, 0..100);
            assert_eq!(writer.shutdown(SECOND).await.unwrap_err().discarded, 1);
            assert_eq!(sink.discards.all(), [(vec![bad], "an item is invalid".to_owned())]);
            assert!(writer.stats().calls <= 15, "{:?}", writer.stats());
        });
    }
}

#[test]
fn a_shutdown_spends_at_most_half_of_its_time_on_the_backoffs_of_all_runs() {
    let is_bad = |item: &u32| item % 20 < 10;
    Sim::explore(Explore::new().seeds(0..20), async |rt| {
        let (writer, sink) = Sink::picky(&rt, builder(&rt), Reply::Invalid, is_bad);
        fill(&writer, 0..300);
        let began = rt.now();
        assert_eq!(writer.shutdown(20 * SECOND).await.unwrap_err().discarded, 150);
        assert_eq!(rt.now() - began, 10 * SECOND);
        assert_eq!(sink.stored.all(), Vec::from_iter((0..300).filter(|item| !is_bad(item))));
    });
}

#[test]
fn a_short_shutdown_writes_an_item_that_was_put_during_a_backoff() {
    Sim::explore(Explore::new().seeds(0..20), async |rt| {
        let (writer, sink) = Sink::picky(&rt, builder(&rt), Reply::Invalid, |item| *item < 3);
        fill(&writer, 0..3);
        writer.flush(SECOND).await.unwrap_err();
        fill(&writer, [3]);
        writer.shutdown(ms(10)).await.unwrap_err();
        assert_eq!(sink.stored.all(), [3]);
    });
}

#[test]
fn callers_that_have_left_do_not_end_the_backoffs() {
    Sim::run(0, async |rt| {
        let (writer, _) = Sink::picky(&rt, builder(&rt), Reply::Invalid, |_| true);
        fill(&writer, 0..300);
        writer.flush(ms(1)).await.unwrap_err();
        writer.write(300, ms(1)).await.unwrap_err();
        rt.sleep(MINUTE).await;
        assert!((3..15).contains(&writer.stats().discarded), "{:?}", writer.stats());
        writer.shutdown(SECOND).await.unwrap_err();
    });
}

#[test]
fn a_long_run_delays_an_import_by_30_s() {
    Sim::run(0, async |rt| {
        let (writer, sink) = Sink::picky(&rt, builder(&rt), Reply::Invalid, |item| *item < 1_000);
        let began = rt.now();
        for item in 0..12_000 {
            writer.put(item).await.unwrap();
        }
        writer.shutdown(HOUR).await.unwrap_err();
        assert_eq!(sink.stored.all(), Vec::from_iter(1_000..12_000));
        assert_eq!(rt.now() - began, 30 * SECOND);
    });
}

#[test]
fn a_run_delays_an_item_that_nobody_waits_for_by_an_hour() {
    Sim::run(0, async |rt| {
        let (writer, sink) = Sink::picky(&rt, builder(&rt), Reply::Invalid, |item| *item < 1_000);
        fill(&writer, 0..1_001);
        rt.sleep(HOUR - SECOND).await;
        assert!(writer.stats().discarded < 300);
        rt.sleep(2 * SECOND).await;
        assert_eq!(sink.stored.all(), [1_000]);
        writer.shutdown(SECOND).await.unwrap_err();
    });
}

#[test]
fn a_long_run_is_discarded_in_parts_before_try_put_fails_but_never_a_write() {
    Sim::run(0, async |rt| {
        let is_bad = |item: &u32| *item < 1_000 && *item != 700;
        let (writer, sink) = Sink::picky(&rt, builder(&rt), Reply::Invalid, is_bad);
        fill(&writer, 0..700);
        let (written, ()) =
            futures::join!(writer.write(700, SECOND), async { fill(&writer, 701..9_000) });
        written.unwrap();

        rt.sleep(SECOND).await;
        assert!(sink.stored.all().len() >= 8_000 - 300 / 16, "{:?}", writer.stats());
        assert!(writer.stats().calls < 300, "{:?}", writer.stats());
        writer.shutdown(SECOND).await.unwrap_err();
    });
}

#[test]
fn without_retries_no_item_is_sent_twice() {
    Sim::run(0, async |rt| {
        let builder = builder(&rt).max_retry_time(Duration::ZERO);
        let (writer, sink) = Sink::picky(&rt, builder, Reply::Invalid, |item| *item == 1);
        let results = join_all((0..3).map(|item| writer.write(item, SECOND))).await;
        assert!(results.into_iter().all(|result| !result.unwrap_err().is_invalid()));
        assert_eq!(sink.batches(), [[0, 1, 2]]);
        writer.shutdown(SECOND).await.unwrap();
    });
}

#[test]
fn an_item_that_is_invalid_misses_blocks_a_writer_that_has_room() {
    for reply in [Reply::GiveUp, Reply::Down] {
        Sim::run(0, async |rt| {
            let (writer, sink) = Sink::picky(&rt, builder(&rt), reply, |item| *item == 1);
            fill(&writer, 0..3);
            rt.sleep(2 * HOUR).await;
            assert!(sink.batches().iter().all(|batch| *batch == [0, 1, 2]));
            assert_eq!(writer.shutdown(SECOND).await.unwrap_err().discarded, 1);
        });
    }
}

#[test]
fn rejections_never_cost_a_write_a_writer_that_put_fills_or_a_throttled_one() {
    #[derive(Clone, Copy, Debug, PartialEq)]
    enum First {
        TryPut,
        Write,
        OnlyPuts,
    }

    for (first, reply, max_retry_time, is_kept) in [
        (First::TryPut, Reply::Down, None, false),
        (First::TryPut, Reply::Down, Some(2 * HOUR), true),
        (First::TryPut, Reply::RetryAfter(SECOND), None, true),
        (First::Write, Reply::Down, None, true),
        (First::OnlyPuts, Reply::Down, None, true),
    ] {
        Sim::run(0, async |rt| {
            let builder = builder(&rt).max_pending(4).max_retry_time(max_retry_time);
            let (writer, _) = Sink::picky(&rt, builder, reply, |_| true);
            let mut write = pin!(writer.write(0, 2 * HOUR));
            match first {
                First::TryPut => {}
                First::Write => assert!(poll_once(&mut write).await.is_pending()),
                First::OnlyPuts => drop(join_all((0..4).map(|item| writer.put(item))).await),
            }

            for item in 4..3_600 {
                let _ = writer.try_put(item);
                rt.sleep(SECOND).await;
            }
            assert_eq!(writer.stats().discarded == 0, is_kept, "{first:?} with {reply:?}");
            writer.shutdown(SECOND).await.unwrap_err();
        });
    }
}
