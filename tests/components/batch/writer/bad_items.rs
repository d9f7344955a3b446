//! What one bad item, or one bad client, costs the others with the default settings.

use std::time::Duration;

use futures::future::join_all;
use mtaio::batch::{BatchWriter, BatchWriterBuilder, WriteError};
use mtaio::time::Backoff;
use mtaio::{Retryable, Runtime, RuntimeExt};
use mtaio_test::{in_virtual_time, ms, poll_once};

use super::{HOUR, MINUTE, Reply, SECOND, Sink, fill};

const LIMIT: Duration = Duration::from_secs(2);
const CALL: Duration = Duration::from_millis(20);

/// The items from this one on are bad.
const BAD: u32 = 1_000_000;

fn builder(rt: &impl Runtime) -> BatchWriterBuilder<u32> {
    BatchWriter::builder(rt, 100)
}

/// Builds a writer whose calls get `reply` if they have a bad item.
fn refusing(
    rt: &impl Runtime,
    reply: Reply,
    is_bad: impl Fn(&u32) -> bool + Clone + Send + 'static,
) -> (BatchWriter<u32>, Sink) {
    Sink::serve(rt, builder(rt), move |_, items| {
        (CALL, if items.iter().any(&is_bad) { reply } else { Reply::Stored })
    })
}

/// Builds a writer whose calls all get `reply` until `outage` has passed.
fn broken_for(rt: &impl Runtime, outage: Duration, reply: Reply) -> (BatchWriter<u32>, Sink) {
    let clock = rt.clone();
    let recovers = rt.now() + outage;
    Sink::attach(rt, builder(rt), move |_| {
        (CALL, if clock.now() < recovers { reply } else { Reply::Stored })
    })
}

/// Starts a write of each item at its time, and returns the errors.
async fn failed_writes(
    rt: &impl Runtime,
    writer: &BatchWriter<u32>,
    arrivals: impl Iterator<Item = (Duration, u32)>,
) -> Vec<WriteError> {
    let writes = arrivals.map(async |(at, item)| {
        rt.sleep(at).await;
        writer.write(item, LIMIT).await.err()
    });
    join_all(writes).await.into_iter().flatten().collect()
}

fn discarded(sink: &Sink) -> Vec<u32> {
    sink.discards.all().into_iter().flat_map(|(items, _)| items).collect()
}

async fn a_write_that_is_invalid_misses_blocks_others_only_until_it_ends<R: Runtime>(rt: R) {
    let (writer, sink) = refusing(&rt, Reply::Down, |item| *item == 30);
    let failed = failed_writes(&rt, &writer, (0..600).map(|item| (item * ms(100), item))).await;
    assert!(failed.len() <= 22, "{} writes failed", failed.len());
    assert_eq!(discarded(&sink), [30]);
    writer.shutdown(SECOND).await.unwrap();
}

async fn an_outage_keeps_puts_and_the_writes_that_still_wait<R: Runtime>(rt: R) {
    let (writer, sink) = broken_for(&rt, MINUTE, Reply::Down);
    let put = async { fill(&writer, [2]) };
    let (ended, waiting, ()) = futures::join!(writer.write(0, LIMIT), writer.write(1, HOUR), put);
    assert!(ended.unwrap_err().was_sent() && waiting.is_ok());
    writer.shutdown(SECOND).await.unwrap();
    assert_eq!((discarded(&sink), sink.stored.all()), (vec![0], vec![1, 2]));
}

async fn a_put_behind_a_write_that_has_ended_gets_its_whole_retry_time<R: Runtime>(rt: R) {
    let clock = rt.clone();
    let recovers = rt.now() + 70 * SECOND;
    let builder = builder(&rt).backoff(Backoff::constant(SECOND)).max_retry_time(MINUTE);
    let (writer, sink) = Sink::attach(&rt, builder, move |_| {
        (CALL, if clock.now() < recovers { Reply::Down } else { Reply::Stored })
    });

    let late_put = async {
        rt.sleep(45 * SECOND).await;
        fill(&writer, [2]);
    };
    let (ended, _, ()) =
        futures::join!(writer.write(0, 50 * SECOND), writer.write(1, HOUR), late_put);
    assert!(ended.unwrap_err().was_sent());
    writer.shutdown(MINUTE).await.unwrap();
    assert!(sink.stored.all().contains(&2));
}

async fn an_item_that_panics_is_discarded_once_the_sink_has_stored_another<R: Runtime>(rt: R) {
    let (writer, sink) = refusing(&rt, Reply::Panic, |item| *item == 42);
    let results = join_all((0..300).map(|item| writer.write(item, MINUTE))).await;
    assert_eq!(results.iter().filter(|result| result.is_err()).count(), 1);

    let error = results[42].as_ref().unwrap_err();
    assert!(error.was_sent() && !error.is_invalid() && !error.is_retryable());
    assert_eq!(error.to_string(), "the sink panicked, and the item may have been stored");
    assert_eq!(discarded(&sink), [42]);
    writer.shutdown(SECOND).await.unwrap();
}

async fn a_first_item_that_panics_is_discarded_after_ten_minutes<R: Runtime>(rt: R) {
    let (writer, sink) = refusing(&rt, Reply::Panic, |item| *item == 0);
    fill(&writer, 0..300);
    rt.sleep(9 * MINUTE).await;
    assert!(discarded(&sink).is_empty());
    rt.sleep(3 * MINUTE).await;
    assert_eq!(sink.stored.all(), Vec::from_iter(1..300));
    writer.shutdown(SECOND).await.unwrap_err();
}

async fn a_first_item_that_panics_is_discarded_once_try_put_overflows<R: Runtime>(rt: R) {
    let (writer, sink) = refusing(&rt, Reply::Panic, |item| *item == 0);
    fill(&writer, 0..10_000);
    for _ in 0..240 {
        let _ = writer.try_put(1);
        rt.sleep(SECOND).await;
    }
    assert_eq!(discarded(&sink), [0]);
    assert_eq!(writer.shutdown(SECOND).await.unwrap_err().discarded, 1);
}

async fn an_item_that_panics_is_the_only_loss_of_a_short_shutdown<R: Runtime>(rt: R) {
    for bad in [0, 42, 99] {
        let (writer, _) = refusing(&rt, Reply::Panic, move |item| *item == bad);
        fill(&writer, 0..300);
        assert_eq!(writer.shutdown(SECOND).await.unwrap_err().discarded, 1, "item {bad}");
    }
}

async fn a_sink_that_panics_in_an_outage_loses_few_items<R: Runtime>(rt: R) {
    for (outage, max_lost) in [(5 * MINUTE, 0), (HOUR, 35)] {
        let (writer, sink) = broken_for(&rt, outage, Reply::Panic);
        fill(&writer, 0..3_000);
        let _ = writer.flush(2 * HOUR).await;
        let _ = writer.shutdown(SECOND).await;
        assert!(discarded(&sink).len() <= max_lost, "{:?}", writer.stats());
    }
}

async fn a_shutdown_skips_a_search_that_would_cost_later_batches<R: Runtime>(rt: R) {
    for (limit, max_lost) in [(10 * SECOND, 900), (MINUTE, 9)] {
        let (writer, _) = Sink::serve(&rt, builder(&rt), |_, items| {
            let is_bad = items.iter().any(|item| item % 1_000 == 500);
            (ms(100), if is_bad { Reply::Invalid } else { Reply::Stored })
        });
        fill(&writer, 0..9_000);
        let lost = writer.shutdown(limit).await.unwrap_err().discarded;
        assert!(lost <= max_lost, "{lost} items were lost in {limit:?}");
    }
}

async fn a_late_shutdown_still_halves_for_a_sink_that_refuses_all_large_calls<R: Runtime>(rt: R) {
    let (writer, sink) = Sink::serve(&rt, builder(&rt), |_, items| {
        (ms(100), if items.len() > 50 { Reply::Invalid } else { Reply::Stored })
    });
    writer.write(0, SECOND).await.unwrap();
    fill(&writer, 0..9_000);
    writer.shutdown(5 * SECOND).await.unwrap_err();
    assert!(sink.stored.all().len() >= 1_300, "{:?}", writer.stats());
}

async fn a_shutdown_finds_the_item_that_a_writer_is_stuck_on<R: Runtime>(rt: R) {
    for (bad, limit) in [(0, 5 * SECOND), (42, 5 * SECOND), (99, 5 * MINUTE)] {
        let (writer, sink) = refusing(&rt, Reply::Down, move |item| *item == bad);
        fill(&writer, 0..9_000);
        rt.sleep(15 * MINUTE).await;
        writer.shutdown(limit).await.unwrap_err();
        assert_eq!(discarded(&sink).len(), 1, "item {bad}");
    }
}

async fn an_outage_that_ends_in_a_shutdown_costs_at_most_one_item<R: Runtime>(rt: R) {
    for (outage, lost) in [(MINUTE, 0), (15 * MINUTE, 1)] {
        let (writer, sink) = broken_for(&rt, outage + 25 * SECOND, Reply::Down);
        fill(&writer, 0..300);
        rt.sleep(outage).await;
        let _ = writer.shutdown(30 * SECOND).await;
        assert_eq!(discarded(&sink).len(), lost, "after {outage:?}");
    }
}

fn valid_writes() -> impl Iterator<Item = (Duration, u32)> {
    (0..1_000).map(|item| (item * ms(10) + ms(1), item))
}

async fn runs_of_invalid_writes_let_no_valid_write_time_out<R: Runtime>(rt: R) {
    let (writer, _) = refusing(&rt, Reply::Invalid, |item| *item >= BAD);
    let invalid = (0..50).map(|index| (index / 5 * SECOND, BAD + index));
    let (valid, invalid) = futures::join!(
        failed_writes(&rt, &writer, valid_writes()),
        failed_writes(&rt, &writer, invalid)
    );
    assert_eq!((valid.len(), invalid.len()), (0, 50));
    assert!(invalid.iter().all(|error| error.was_sent()));
    assert!(invalid.iter().all(|error| error.is_invalid() != error.is_retryable()));
    writer.shutdown(SECOND).await.unwrap();
}

async fn invalid_writes_whose_callers_are_cancelled_cause_no_backoff<R: Runtime>(rt: R) {
    let (writer, _) = refusing(&rt, Reply::Invalid, |item| *item >= BAD);
    let mut writes = Box::pin(join_all((BAD..BAD + 20).map(|item| writer.write(item, HOUR))));
    assert!(poll_once(&mut writes).await.is_pending());
    rt.sleep(ms(1)).await;
    drop(writes);

    writer.write(0, LIMIT).await.unwrap();
    writer.shutdown(SECOND).await.unwrap();
}

async fn a_false_outage_calls_few_writes_invalid<R: Runtime>(rt: R) {
    let (writer, _) = broken_for(&rt, MINUTE, Reply::Invalid);
    let failed = failed_writes(&rt, &writer, valid_writes()).await;
    assert!(failed.iter().filter(|error| error.is_invalid()).count() <= 20);
    writer.shutdown(SECOND).await.unwrap();
}

async fn puts_keep_their_backoffs_beside_impatient_writes<R: Runtime>(rt: R) {
    let (writer, _) = broken_for(&rt, 8 * SECOND, Reply::Invalid);
    fill(&writer, BAD..BAD + 1_000);
    failed_writes(&rt, &writer, valid_writes()).await;
    assert!(writer.shutdown(MINUTE).await.unwrap_err().discarded <= 15);
}

async fn a_client_that_retries_an_invalid_write_learns_that_it_is_invalid<R: Runtime>(rt: R) {
    let (writer, _) = refusing(&rt, Reply::Invalid, |_| true);
    for item in 0..10 {
        let mut attempts = 1;
        while !writer.write(item, ms(500)).await.unwrap_err().is_invalid() {
            attempts += 1;
            assert!(attempts <= 5, "item {item}");
        }
    }
    writer.shutdown(SECOND).await.unwrap();
}

in_virtual_time!(
    seeds = 10;
    a_write_that_is_invalid_misses_blocks_others_only_until_it_ends,
    an_outage_keeps_puts_and_the_writes_that_still_wait,
    a_put_behind_a_write_that_has_ended_gets_its_whole_retry_time,
    an_item_that_panics_is_discarded_once_the_sink_has_stored_another,
    a_first_item_that_panics_is_discarded_after_ten_minutes,
    a_first_item_that_panics_is_discarded_once_try_put_overflows,
    an_item_that_panics_is_the_only_loss_of_a_short_shutdown,
    a_sink_that_panics_in_an_outage_loses_few_items,
    a_shutdown_skips_a_search_that_would_cost_later_batches,
    a_late_shutdown_still_halves_for_a_sink_that_refuses_all_large_calls,
    a_shutdown_finds_the_item_that_a_writer_is_stuck_on,
    an_outage_that_ends_in_a_shutdown_costs_at_most_one_item,
    runs_of_invalid_writes_let_no_valid_write_time_out,
    invalid_writes_whose_callers_are_cancelled_cause_no_backoff,
    a_false_outage_calls_few_writes_invalid,
    puts_keep_their_backoffs_beside_impatient_writes,
    a_client_that_retries_an_invalid_write_learns_that_it_is_invalid,
);
