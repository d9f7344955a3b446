//! The waits and the results of flushes.

use std::error::Error;
use std::pin::pin;

use futures::future::join_all;
use mtaio::batch::BatchWriter;
use mtaio::error::is_timed_out;
use mtaio::time::{Backoff, Deadline};
use mtaio::{GiveUp, Retryable, Runtime, RuntimeExt};
use mtaio_sim::Sim;
use mtaio_test::{Wakes, ms, poll_once, poll_with};

use super::{HOUR, MINUTE, Reply, SECOND, Sink, fill};

#[test]
fn a_later_discard_does_not_fail_a_flush_that_is_polled_late() {
    Sim::run(0, async |rt| {
        let script = |call| (SECOND, [Reply::Stored, Reply::Invalid][call]);
        let (writer, _) = Sink::attach(&rt, BatchWriter::builder(&rt, 1), script);
        fill(&writer, [1]);
        let mut flush = pin!(writer.flush(MINUTE));
        assert!(poll_once(&mut flush).await.is_pending());

        fill(&writer, [2]);
        rt.sleep(HOUR).await;
        flush.await.unwrap();
        assert_eq!(writer.shutdown(MINUTE).await.unwrap_err().discarded, 1);
    });
}

#[test]
fn a_flush_is_woken_once_however_many_batches_come_first() {
    Sim::run(0, async |rt| {
        let builder = BatchWriter::builder(&rt, 1);
        let (writer, _) = Sink::attach(&rt, builder, |_| (SECOND, Reply::Stored));
        fill(&writer, 0..50);
        let wakes = Wakes::new();
        let mut flush = pin!(writer.flush(HOUR));
        while poll_with(flush.as_mut(), &wakes).is_pending() {
            rt.sleep(ms(700)).await;
        }
        assert_eq!(wakes.count(), 1);
        writer.shutdown(MINUTE).await.unwrap();
    });
}

#[test]
fn concurrent_writes_share_batches() {
    Sim::run(0, async |rt| {
        let builder = BatchWriter::builder(&rt, 100);
        let (writer, sink) = Sink::attach(&rt, builder, |_| (SECOND, Reply::Stored));
        let requests = (0..10).map(async |item| {
            rt.sleep(item * ms(10)).await;
            writer.write(item, MINUTE).await.unwrap();
        });
        join_all(requests).await;
        assert_eq!(sink.batches(), [vec![0], (1..10).collect()]);
        writer.shutdown(MINUTE).await.unwrap();
    });
}

#[test]
fn a_flush_ends_at_the_inherited_deadline_with_the_last_failure() {
    Sim::run(0, async |rt| {
        let builder = BatchWriter::builder(&rt, 9);
        let (writer, _) = Sink::attach(&rt, builder, |_| (ms(10), Reply::Down));
        fill(&writer, [1, 2]);
        let begun = rt.now();
        let error = Deadline::after(&rt, SECOND).attach(writer.flush(HOUR)).await.unwrap_err();
        assert_eq!(rt.now() - begun, SECOND);

        assert_eq!(error.to_string(), "not all items were written: 0 discarded, 2 still pending");
        assert_eq!(error.source().unwrap().to_string(), "down");
        assert!(is_timed_out(&error));
        writer.shutdown(SECOND).await.unwrap_err();
    });
}

#[test]
fn the_error_has_the_message_of_a_give_up_but_is_none() {
    Sim::run(0, async |rt| {
        let builder = BatchWriter::builder(&rt, 1).max_retry_time(ms(0));
        let (writer, _) = Sink::attach(&rt, builder, |_| (SECOND, Reply::GiveUp));
        fill(&writer, [1]);
        let error = writer.shutdown(MINUTE).await.unwrap_err();
        assert_eq!(error.source().unwrap().to_string(), "never");
        assert!(!GiveUp::is_in(&error) && !error.is_retryable());
        assert!(!is_timed_out(&error));
    });
}

#[test]
fn constant_flushes_cause_one_retry_per_first_delay() {
    Sim::run(0, async |rt| {
        let builder = BatchWriter::builder(&rt, 1).backoff(Backoff::exponential(SECOND));
        let (writer, sink) = Sink::attach(&rt, builder, |_| (ms(0), Reply::Down));
        fill(&writer, [1]);
        for _ in 0..450 {
            writer.flush(ms(10)).await.unwrap_err();
        }
        assert_eq!(sink.times(), [0, 1, 2, 3, 4].map(|seconds| seconds * SECOND));
        writer.shutdown(SECOND).await.unwrap_err();
    });
}
