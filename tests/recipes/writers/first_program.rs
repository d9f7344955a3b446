//! The first program, with other work than its three events.

use std::cell::Cell;

use tokio::time::{Instant, sleep};

use super::conditions::{SINK, assert_stored, write};
use crate::support::{Fault, MINUTE, SECOND, finish, tracing_subscriber};

recipe!("docs/components/background_writes.md#usage", upload, work);

#[derive(Clone, Copy)]
enum Work {
    Example,
    /// Puts this many events without a pause.
    Burst(u64),
    /// Puts an event each second, for this many seconds.
    Steady(u64),
    /// Puts an invalid event, and three more in its batch.
    Invalid,
    /// Puts events of 0.5 MB without a pause.
    Large,
}

thread_local!(static WORK: Cell<Work> = const { Cell::new(Work::Example) });

async fn upload(events: Vec<String>) -> anyhow::Result<()> {
    if events.iter().any(String::is_empty) {
        return _upload(events).await.map_err(|error| error.context("the upload failed"));
    }
    write(events.iter().map(|event| event.parse().unwrap_or(0)).collect()).await
}

async fn work(events: &BatchWriter<String>) -> anyhow::Result<()> {
    let (count, pause) = match WORK.get() {
        Work::Example => return _work(events).await,
        Work::Burst(count) => (count, None),
        Work::Steady(count) => (count, Some(SECOND)),
        Work::Invalid => {
            events.try_put(String::new())?;
            (3, None)
        }
        Work::Large => loop {
            events.try_put(" ".repeat(500_000))?;
        },
    };
    for number in 0..count {
        events.try_put(number.to_string())?;
        if let Some(pause) = pause {
            sleep(pause).await;
        }
    }
    Ok(())
}

#[tokio::test(start_paused = true)]
async fn three_events_are_one_batch_and_the_exit_does_not_wait_for_more() {
    let start = Instant::now();
    finish(main()).await.unwrap();
    assert_eq!((SINK.called(), start.elapsed()), (vec![3], Duration::ZERO));
}

#[tokio::test(start_paused = true)]
async fn transient_errors_at_the_exit_lose_nothing() {
    SINK.inject(Fault::Fail, 1..=2);
    finish(main()).await.unwrap();
    assert_eq!(SINK.succeeded(), [3]);
}

#[tokio::test(start_paused = true)]
async fn an_outage_at_the_exit_is_reported_within_the_limit() {
    for fault in [Fault::Fail, Fault::Hang, Fault::Reject, Fault::Throttle(MINUTE)] {
        SINK.start_incident(fault);
        let start = Instant::now();
        let error = finish(main()).await.unwrap_err();
        assert_eq!(error.downcast::<mtaio::batch::FlushError>().unwrap().discarded, 3);
        assert!(start.elapsed() <= 5 * SECOND, "during {fault:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn work_that_fills_the_writer_fails_and_the_accepted_events_are_still_written() {
    WORK.set(Work::Burst(10_001));
    let error = finish(main()).await.unwrap_err();
    assert!(error.downcast::<mtaio::queue::PutError<String>>().unwrap().is_full());
    assert_stored(0..10_000);
}

#[tokio::test(start_paused = true)]
async fn a_service_loses_nothing_in_outages_of_nine_minutes_or_in_hangs() {
    WORK.set(Work::Steady(3_000));
    let incidents = async {
        for (fault, minutes) in [(Fault::Fail, 9), (Fault::Hang, 5)].repeat(2) {
            SINK.start_incident(fault);
            sleep(minutes * MINUTE).await;
            SINK.recover();
            sleep(5 * MINUTE).await;
        }
    };
    futures::join!(finish(main()), incidents).0.unwrap();
    assert_stored(0..3_000);
}

#[tokio::test(start_paused = true)]
async fn an_invalid_event_costs_no_other_and_fails_the_exit() {
    WORK.set(Work::Invalid);
    let error = finish(main()).await.unwrap_err();
    assert!(format!("{error:#}").contains("rejected an invalid event"), "{error:#}");
    assert_stored(0..3);
}

#[tokio::test(start_paused = true)]
async fn large_events_fill_the_writer_at_64_mb() {
    WORK.set(Work::Large);
    finish(main()).await.unwrap_err();
    assert_eq!(SINK.succeeded(), [2; 64]);
}
