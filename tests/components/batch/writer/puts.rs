//! When a writer is full, and which put gets room.

use std::pin::pin;
use std::time::Duration;

use futures::future::join_all;
use mtaio::RuntimeExt;
use mtaio::batch::BatchWriter;
use mtaio::queue::PutError;
use mtaio::time::timeout;
use mtaio_sim::Sim;
use mtaio_test::{lets_others_run, poll_once};

use super::{HOUR, MINUTE, Reply, SECOND, Sink, fill};

const fn in_a_second(_: usize) -> (Duration, Reply) {
    (SECOND, Reply::Stored)
}

#[test]
fn by_default_a_batch_waits_a_second_and_the_writer_holds_10_000_items_or_four_batches() {
    for (max_size, max_pending) in [(100, 10_000), (3_000, 12_000)] {
        Sim::run(0, async |rt| {
            let (writer, sink) =
                Sink::attach(&rt, BatchWriter::builder(&rt, max_size), in_a_second);
            fill(&writer, [0]);
            rt.sleep(MINUTE).await;
            assert_eq!(sink.times(), [SECOND]);

            fill(&writer, 0..max_pending);
            assert_eq!(writer.try_put(7), Err(PutError::Full(7)));
            writer.shutdown(HOUR).await.unwrap();
        });
    }
}

#[test]
fn waiting_puts_get_room_in_order_and_nothing_overtakes_them() {
    Sim::run(0, async |rt| {
        let builder = BatchWriter::builder(&rt, 1).max_pending(1);
        let (writer, sink) = Sink::attach(&rt, builder, in_a_second);
        fill(&writer, [0]);
        let mut puts = [1, 2, 3].map(|item| Box::pin(writer.put(item)));
        for put in &mut puts {
            assert!(poll_once(put).await.is_pending());
        }

        rt.sleep(MINUTE).await;
        assert_eq!(writer.stats().pending, 0);
        assert_eq!(writer.try_put(9), Err(PutError::Full(9)), "the room should be reserved");

        // The first put is dropped with its reservation, and the others are polled in reverse.
        let [first, second, third] = puts;
        drop(first);
        assert_eq!(join_all([third, second]).await, [Ok(()); 2]);
        writer.shutdown(MINUTE).await.unwrap();
        assert_eq!(sink.batches(), [[0], [2], [3]]);
        assert_eq!(writer.stats().rejected, 2);
    });
}

#[test]
fn waiting_puts_exceed_the_pending_weight_by_one_item_at_most() {
    Sim::run(0, async |rt| {
        let builder = BatchWriter::builder(&rt, 100).max_weight(100, |_| 4).max_pending_weight(10);
        let (writer, sink) = Sink::attach(&rt, builder, in_a_second);
        let puts = join_all((0..30).map(|item| writer.put(item))).await;
        assert!(puts.iter().all(Result::is_ok));

        writer.shutdown(MINUTE).await.unwrap();
        assert_eq!(Vec::from_iter(sink.batches().iter().map(Vec::len)), [3; 10]);
    });
}

#[test]
fn a_put_that_is_never_polled_counts_as_rejected() {
    Sim::run(0, async |rt| {
        let (writer, sink) = Sink::attach(&rt, BatchWriter::builder(&rt, 1), in_a_second);
        drop(writer.put(1));
        writer.shutdown(MINUTE).await.unwrap();
        assert_eq!(writer.stats().rejected, 1);
        assert!(sink.batches().is_empty());
    });
}

#[test]
fn a_shutdown_returns_the_items_of_waiting_puts_immediately() {
    Sim::run(0, async |rt| {
        let builder = BatchWriter::builder(&rt, 1).max_pending(1);
        let (writer, _) = Sink::attach(&rt, builder, in_a_second);
        fill(&writer, [0]);
        let waiting = writer.clone();
        let put = rt.spawn(async move { waiting.put(1).await });
        rt.run_until_stalled().await;

        let mut shutdown = pin!(writer.shutdown(MINUTE));
        assert!(poll_once(&mut shutdown).await.is_pending());
        assert_eq!(put.await.unwrap(), Err(PutError::Closed(1)));
        assert_eq!(writer.stats().pending, 1);
        shutdown.await.unwrap();
    });
}

#[test]
fn loops_that_never_wait_let_other_tasks_run() {
    Sim::run(0, async |rt| {
        let builder = BatchWriter::builder(&rt, 1).max_pending(usize::MAX);
        let writer = builder.build(async |_: Vec<u32>| anyhow::Ok(()), |_| false).unwrap();
        lets_others_run(&rt, async { while writer.flush(MINUTE).await.is_ok() {} }).await;
        lets_others_run(&rt, async { while writer.put(1).await.is_ok() {} }).await;

        // The task's own loop.
        fill(&writer, 0..10_000);
        let mut seen = Vec::new();
        while writer.stats().pending > 0 {
            rt.spawn(async {}).await.unwrap();
            seen.push(writer.stats().pending);
        }
        assert!(seen.iter().any(|pending| (1..9_000).contains(pending)), "{seen:?}");

        lets_others_run(&rt, async { while writer.shutdown(MINUTE).await.is_ok() {} }).await;
        writer.shutdown(MINUTE).await.unwrap();
    });
}

#[test]
fn a_put_that_is_no_longer_polled_makes_no_batch_wait_for_its_item() {
    Sim::run(0, async |rt| {
        let builder = BatchWriter::builder(&rt, 100).max_pending(10).max_delay(HOUR);
        let (writer, _) = Sink::attach(&rt, builder, in_a_second);
        fill(&writer, 0..10);
        let mut unpolled = Box::pin(writer.put(99));
        assert!(poll_once(&mut unpolled).await.is_pending());

        let puts = async {
            for item in 0..90 {
                writer.put(item).await.unwrap();
            }
        };
        timeout(&rt, MINUTE, puts).await.unwrap();
        writer.shutdown(MINUTE).await.unwrap();
    });
}
