//! The results, the order and the latency of `write`.

use std::error::Error;
use std::pin::pin;
use std::sync::{Arc, Barrier};
use std::time::Duration;

use futures::future::join_all;
use mtaio::batch::BatchWriter;
use mtaio::error::is_timed_out;
use mtaio::queue::PutError;
use mtaio::time::Deadline;
use mtaio::{Retryable, Runtime, RuntimeExt};
use mtaio_sim::Sim;
use mtaio_test::{
    Host, Rng, SmolOwn, block_on, in_virtual_time, lets_others_run, ms, on_every_runtime,
    poll_once, watched,
};

use super::{HOUR, MINUTE, Reply, SECOND, Sink, fill};

const fn in_a_second(_: usize) -> (Duration, Reply) {
    (SECOND, Reply::Stored)
}

/// There are more writes than room, so most have to wait for it.
async fn each_write_gets_its_own_result_and_keeps_its_place<R: Runtime>(rt: R) {
    let is_bad = |item: &u32| item % 7 == 3;
    let builder = BatchWriter::builder(&rt, 4).max_pending(6).max_delay(HOUR);
    let (writer, sink) = Sink::picky(&rt, builder, Reply::Invalid, is_bad);

    let results = join_all((0..25).map(|item| writer.write(item, HOUR))).await;
    for (item, result) in (0..).zip(results) {
        let expected = if is_bad(&item) { Err(true) } else { Ok(()) };
        assert_eq!(result.map_err(|error| error.is_invalid()), expected, "item {item}");
    }
    assert_eq!(sink.stored.all(), Vec::from_iter((0..25).filter(|item| !is_bad(item))));
    writer.shutdown(HOUR).await.expect("each write should have reported its own loss");
}

#[test]
fn writes_that_wait_for_room_keep_their_order_even_if_they_are_not_polled() {
    Sim::run(0, async |rt| {
        let builder = BatchWriter::builder(&rt, 2).max_pending(2);
        let (writer, sink) = Sink::attach(&rt, builder, in_a_second);
        fill(&writer, [0, 1]);
        let mut writes = [2, 3, 4, 5].map(|item| Box::pin(writer.write(item, HOUR)));
        for write in &mut writes {
            assert!(poll_once(write).await.is_pending());
        }
        assert_eq!(writer.try_put(9), Err(PutError::Full(9)));

        let [second, cancelled, fourth, fifth] = writes;
        drop(cancelled);
        rt.sleep(MINUTE).await;
        assert_eq!(sink.batches(), [vec![0, 1], vec![2, 4], vec![5]]);
        assert!(join_all([fifth, fourth, second]).await.iter().all(Result::is_ok));
        writer.shutdown(SECOND).await.unwrap();
    });
}

#[test]
fn a_write_gets_the_room_of_a_cancelled_put() {
    Sim::run(0, async |rt| {
        let builder = BatchWriter::builder(&rt, 1).max_pending(1);
        let (writer, sink) = Sink::attach(&rt, builder, in_a_second);
        fill(&writer, [0]);
        let mut put = Box::pin(writer.put(1));
        let mut write = pin!(writer.write(2, HOUR));
        assert!(poll_once(&mut put).await.is_pending());
        assert!(poll_once(&mut write).await.is_pending());

        rt.sleep(MINUTE).await;
        drop(put);
        write.await.unwrap();
        assert_eq!(sink.batches(), [[0], [2]]);
        writer.shutdown(SECOND).await.unwrap();
    });
}

#[test]
fn a_write_that_ends_early_withdraws_its_item_unless_it_was_sent() {
    Sim::run(0, async |rt| {
        let (writer, sink) = Sink::attach(&rt, BatchWriter::builder(&rt, 100), in_a_second);
        let sent = writer.write(1, ms(10)).await.unwrap_err();
        assert_eq!(sent.to_string(), "the write timed out, and the item may have been stored");
        assert!(sent.was_sent() && sent.is_retryable() && is_timed_out(&sent));

        let unsent = Deadline::after(&rt, ms(10)).attach(writer.write(2, HOUR)).await.unwrap_err();
        assert_eq!(unsent.to_string(), "the write timed out, and the item was not sent");
        assert!(poll_once(&mut pin!(writer.write(3, HOUR))).await.is_pending());

        writer.shutdown(MINUTE).await.unwrap();
        assert_eq!((sink.batches(), writer.stats().rejected), (vec![vec![1]], 2));
    });
}

async fn each_write_ends_at_its_own_limit<R: Runtime>(rt: R) {
    let (writer, _) = Sink::attach(&rt, BatchWriter::builder(&rt, 3), |_| (HOUR, Reply::Stored));
    let writes = [(0, 9), (0, 2), (1, 7), (1, 0), (3, 1), (5, 2), (20, 1)].map(|(start, limit)| {
        let clock = rt.clone();
        let writer = writer.clone();
        // Each has its own task, so that no other write causes a poll.
        rt.spawn(async move {
            clock.sleep(start * SECOND).await;
            let began = clock.now();
            writer.write(0, limit * SECOND).await.unwrap_err();
            assert_eq!((clock.now() - began).as_secs(), u64::from(limit));
        })
    });
    assert!(join_all(writes).await.iter().all(Result::is_ok));
    writer.shutdown(SECOND).await.unwrap();
}

in_virtual_time!(seeds = 10; each_write_ends_at_its_own_limit);

/// On a real clock, the writes share a timer. One that this timer missed would wait for an hour.
async fn writes_with_different_limits_all_time_out_and_none_early<R: Runtime>(rt: R) {
    let builder = BatchWriter::builder(&rt, 3).timeout(HOUR);
    let (writer, _) = Sink::attach(&rt, builder, |_| (HOUR, Reply::Stored));
    let mut patient = pin!(writer.write(0, HOUR));
    assert!(poll_once(&mut patient).await.is_pending());

    let writes = [(0, 30), (0, 5), (1, 20), (1, 0), (10, 1), (50, 5)].map(|(start, limit)| {
        let clock = rt.clone();
        let writer = writer.clone();
        rt.spawn(async move {
            clock.sleep(ms(start)).await;
            let began = clock.now();
            assert!(is_timed_out(&writer.write(1, ms(limit)).await.unwrap_err()));
            assert!(clock.now() - began >= ms(limit));
        })
    });
    assert!(join_all(writes).await.iter().all(Result::is_ok));
    Deadline::after(&rt, ms(5)).attach(writer.write(2, HOUR)).await.unwrap_err();

    writer.shutdown(ms(1)).await.unwrap();
    assert!(!patient.await.unwrap_err().is_retryable());
}

on_every_runtime!(
    each_write_gets_its_own_result_and_keeps_its_place,
    writes_with_different_limits_all_time_out_and_none_early,
);

#[test]
fn a_write_times_out_while_a_call_blocks_its_thread() {
    watched("a_write_times_out_while_a_call_blocks_its_thread", || {
        SmolOwn::run(async |rt| {
            let barrier = Arc::new(Barrier::new(2));
            let in_call = Arc::clone(&barrier);
            let write = async move |_: Vec<u32>| {
                in_call.wait();
                in_call.wait();
                anyhow::Ok(())
            };
            let writer = BatchWriter::builder(&rt, 1).build(write, |_| false).unwrap();
            fill(&writer, [1]);

            barrier.wait();
            assert!(!block_on(writer.write(2, ms(5))).unwrap_err().was_sent());
            barrier.wait();
            writer.shutdown(HOUR).await.unwrap();
        });
    });
}

#[test]
fn a_shutdown_tells_each_write_whether_its_item_was_sent() {
    Sim::run(0, async |rt| {
        let builder = BatchWriter::builder(&rt, 1).max_pending(2);
        let (writer, _) = Sink::attach(&rt, builder, |_| (ms(1), Reply::Down));
        let writes = join_all((0..3).map(|item| writer.write(item, HOUR)));
        let (results, stopped) = futures::join!(writes, writer.shutdown(SECOND));
        stopped.expect("each write should report its own loss");

        let errors = Vec::from_iter(results.into_iter().map(Result::unwrap_err));
        assert_eq!(Vec::from_iter(errors.iter().map(|it| it.was_sent())), [true, false, false]);
        assert!(errors.iter().all(|error| !error.is_invalid() && !error.is_retryable()));
        assert_eq!(errors[0].source().unwrap().to_string(), "down");
        assert_eq!((writer.stats().discarded, writer.stats().rejected), (2, 1));

        lets_others_run(&rt, async { while writer.write(3, HOUR).await.is_err() {} }).await;
    });
}

#[test]
fn with_calls_of_10_ms_the_median_write_takes_at_most_20_ms() {
    for (per_second, max_median) in [(1, ms(10)), (500, ms(20))] {
        Sim::run(0, async |rt| {
            let builder = BatchWriter::builder(&rt, 100);
            let (writer, _) = Sink::attach(&rt, builder, |_| (ms(10), Reply::Stored));
            let mut rng = Rng::new(0);
            let arrivals = (0..1_000).map(|_| ms(rng.below(1_000_000 / per_second)));

            let mut times = join_all(arrivals.map(async |arrival| {
                rt.sleep(arrival).await;
                let began = rt.now();
                writer.write(0, MINUTE).await.unwrap();
                rt.now() - began
            }))
            .await;
            times.sort();
            assert!(times[500] <= max_median, "{:?} at {per_second} a second", times[500]);
            writer.shutdown(SECOND).await.unwrap();
        });
    }
}
