//! The default backoff, timeout and retry time, and delays that the sink asks for.

use std::io;
use std::time::Duration;

use mtaio::RuntimeExt;
use mtaio::batch::BatchWriter;
use mtaio::time::{Backoff, Deadline};
use mtaio_sim::Sim;
use mtaio_test::ms;

use super::{HOUR, Log, MINUTE, Reply, SECOND, Sink, fill};

fn gaps(sink: &Sink) -> Vec<Duration> {
    sink.times().windows(2).map(|pair| pair[1] - pair[0]).collect()
}

#[test]
fn by_default_a_batch_is_retried_forever_with_jitter() {
    Sim::run(0, async |rt| {
        let builder = BatchWriter::builder(&rt, 1);
        let (writer, sink) = Sink::attach(&rt, builder, |_| (ms(0), Reply::Down));
        fill(&writer, [1]);
        rt.sleep(HOUR).await;

        let last = *sink.times().last().unwrap();
        assert!(last >= HOUR - 30 * SECOND, "{last:?}");
        let gaps = gaps(&sink);
        assert!(gaps[0] <= SECOND && gaps.iter().all(|gap| *gap <= 30 * SECOND), "{gaps:?}");
        assert!(gaps[6..].iter().any(|gap| *gap < 10 * SECOND), "{gaps:?}");
        assert!(gaps[6..].iter().any(|gap| *gap > 20 * SECOND), "{gaps:?}");

        assert_eq!(sink.discards.all(), []);
        writer.shutdown(SECOND).await.unwrap_err();
    });
}

#[test]
fn the_default_timeout_grows_up_to_six_minutes_and_falls_back() {
    Sim::run(0, async |rt| {
        let builder = BatchWriter::builder(&rt, 1);
        let script = |call| (if call == 5 { SECOND } else { HOUR }, Reply::Stored);
        let (writer, sink) = Sink::attach(&rt, builder.backoff(Backoff::constant(SECOND)), script);
        fill(&writer, [1, 2]);
        rt.sleep(HOUR).await;

        let gaps = Vec::from_iter(gaps(&sink).iter().map(Duration::as_secs));
        assert!(gaps[0] == 31 && gaps[..5].is_sorted() && gaps[3] == gaps[4], "{gaps:?}");
        assert!((181..=361).contains(&gaps[4]) && gaps[6] <= 61, "{gaps:?}");
        writer.shutdown(SECOND).await.unwrap_err();
    });
}

#[test]
fn retry_after_is_limited_to_an_hour_and_uses_up_no_retry_time() {
    Sim::run(0, async |rt| {
        let throttled = Reply::RetryAfter(Duration::MAX);
        let script = move |call| (ms(0), if call < 100 { throttled } else { Reply::Stored });
        let builder = BatchWriter::builder(&rt, 1).max_retry_time(10 * MINUTE);
        let (writer, sink) = Sink::attach(&rt, builder, script);
        fill(&writer, [1]);
        writer.flush(Duration::MAX).await.unwrap();

        // The flush removes the jitter from one retry.
        let gaps = gaps(&sink);
        assert_eq!((gaps.len(), gaps[0]), (100, HOUR));
        assert!(gaps.iter().all(|gap| (HOUR..=HOUR + 30 * SECOND).contains(gap)), "{gaps:?}");
        assert!(gaps.iter().any(|gap| *gap > HOUR + 20 * SECOND), "{gaps:?}");
        writer.shutdown(SECOND).await.unwrap();
    });
}

#[test]
fn slow_calls_that_ask_for_a_delay_use_up_no_retry_time() {
    Sim::run(0, async |rt| {
        let throttled = Reply::RetryAfter(31 * SECOND);
        let script = move |call| (2 * SECOND, if call < 400 { throttled } else { Reply::Stored });
        let builder = BatchWriter::builder(&rt, 1).max_retry_time(10 * MINUTE);
        let (writer, _) = Sink::attach(&rt, builder, script);
        fill(&writer, [1]);
        writer.flush(Duration::MAX).await.unwrap();
        writer.shutdown(SECOND).await.unwrap();
    });
}

#[test]
fn a_flush_that_has_ended_leaves_later_retries_their_jitter() {
    let reply = Reply::RetryAfter(MINUTE);
    let retry_gap = |is_flushed: bool| {
        Sim::run(0, async |rt| {
            let script = move |call| (ms(0), if call == 1 { reply } else { Reply::Stored });
            let (writer, sink) = Sink::attach(&rt, BatchWriter::builder(&rt, 1), script);
            fill(&writer, [1]);
            if is_flushed {
                writer.flush(SECOND).await.unwrap();
            }
            rt.sleep(HOUR).await;

            fill(&writer, [2]);
            rt.sleep(HOUR).await;
            writer.shutdown(SECOND).await.unwrap();
            gaps(&sink)[1]
        })
    };
    assert_eq!(retry_gap(true), retry_gap(false));
}

#[test]
fn a_backoff_of_zero_still_lets_time_pass() {
    Sim::run(0, async |rt| {
        let builder = BatchWriter::builder(&rt, 1).backoff(Backoff::constant(Duration::ZERO));
        let fail = async |_: Vec<u32>| Err::<(), _>("down");
        let writer = builder.max_retry_time(ms(50)).build(fail, |_| false).unwrap();
        fill(&writer, [1]);
        assert_eq!(writer.flush(SECOND).await.unwrap_err().discarded, 1);
        writer.shutdown(SECOND).await.unwrap_err();
    });
}

#[test]
fn the_hook_can_downcast_the_error_of_an_invalid_batch() {
    Sim::run(0, async |rt| {
        let kinds = Log::new();
        let seen = kinds.clone();
        let builder = BatchWriter::builder(&rt, 1).on_discard(move |_, error| {
            seen.push(error.downcast_ref::<io::Error>().map(io::Error::kind));
        });
        let fail = async |_: Vec<u32>| Err(io::Error::from(io::ErrorKind::InvalidInput));
        let writer = builder.build(fail, |_| true).unwrap();
        fill(&writer, [1]);
        writer.shutdown(SECOND).await.unwrap_err();
        assert_eq!(kinds.all(), [Some(io::ErrorKind::InvalidInput)]);
    });
}

#[test]
fn calls_inherit_no_deadline() {
    Sim::run(0, async |rt| {
        let write = async |_: Vec<u32>| Deadline::current().map_or(Ok(()), |_| Err("a deadline"));
        let request = async {
            let writer = BatchWriter::builder(&rt, 1).build(write, |_| true).unwrap();
            writer.put(1).await.unwrap();
            writer.shutdown(SECOND).await.unwrap();
        };
        Deadline::after(&rt, MINUTE).attach(request).await;
    });
}
