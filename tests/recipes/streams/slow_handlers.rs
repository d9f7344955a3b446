//! A buffered event handler that sends receipts.

use tokio::time::{Instant, sleep};

use crate::support::callers::with_deadline;
use crate::support::{Capacity, Fault, MINUTE, SECOND, Service, finish};

recipe!("examples/recipes/event_slow_handler.rs", send_receipt);

const MAIL: Service = Service("mail");

async fn send_receipt(order: &Order) -> anyhow::Result<()> {
    MAIL.call(order.id.into()).await
}

#[tokio::test(start_paused = true)]
async fn later_receipts_are_sent_after_each_hang_or_error() {
    MAIL.inject(Fault::Hang, 1..=1);
    MAIL.inject(Fault::Fail, 3..=3);
    MAIL.inject(Fault::Hang, 5..=5);
    let emitter = EventEmitter::new();
    let receipts = subscribe(&Tokio::current().unwrap(), &emitter).unwrap();
    for id in 1..=6 {
        emitter.emit(Order { id }).await;
        sleep(MINUTE).await;
    }

    assert_eq!(MAIL.succeeded(), [2, 4, 6]);
    assert_eq!(receipts.shutdown(MINUTE).await.unwrap_err().failed, 3);
}

#[tokio::test(start_paused = true)]
async fn a_slow_handler_never_delays_the_publisher_which_learns_of_each_missed_event() {
    MAIL.start_incident(Fault::Delay(SECOND));
    let emitter = EventEmitter::new();
    let receipts = subscribe(&Tokio::current().unwrap(), &emitter).unwrap();

    let start = Instant::now();
    let mut missed = 0;
    for id in 1..=1_500 {
        missed += emitter.emit(Order { id }).await.failed();
    }
    assert_eq!(start.elapsed(), Duration::ZERO);

    receipts.shutdown(60 * MINUTE).await.unwrap();
    let stats = receipts.stats();
    assert!(missed >= 499 && stats.dropped == 0, "{missed} emits failed: {stats:?}");
    assert_eq!(MAIL.succeeded().len() + missed, 1_500);
}

#[tokio::test(start_paused = true)]
async fn a_shutdown_sends_the_buffered_receipts_and_reports_a_failure() {
    MAIL.inject(Fault::Fail, 1..=1);
    let error = format!("{:#}", finish(main()).await.unwrap_err());
    assert!(error.contains("1 failed") && error.contains("mail is down"), "{error}");
    assert_eq!(MAIL.succeeded(), [2, 3]);
}

#[tokio::test(start_paused = true)]
async fn a_shutdown_during_an_outage_fails_in_time() {
    MAIL.start_incident(Fault::Hang);
    let start = Instant::now();
    finish(main()).await.unwrap_err();
    assert!(start.elapsed() < 9 * SECOND);
}

#[tokio::test(start_paused = true)]
async fn a_receipt_outlasts_its_publishers_deadline() {
    MAIL.start_incident(Fault::Delay(5 * SECOND));
    let emitter = EventEmitter::new();
    let _receipts = subscribe(&Tokio::current().unwrap(), &emitter).unwrap();
    with_deadline(SECOND, emitter.emit(Order { id: 1 })).await;

    sleep(MINUTE).await;
    assert_eq!(MAIL.succeeded(), [1]);
}

#[tokio::test(start_paused = true)]
async fn a_receipt_that_goes_out_after_its_timeout_counts_as_failed_and_is_not_sent_again() {
    MAIL.inject(Fault::CommitAfter(15 * SECOND), 1..=1);
    let emitter = EventEmitter::new();
    let receipts = subscribe(&Tokio::current().unwrap(), &emitter).unwrap();
    for id in 1..=2 {
        emitter.emit(Order { id }).await;
    }

    sleep(MINUTE).await;
    assert_eq!(MAIL.succeeded(), [2, 1]);
    assert_eq!(receipts.shutdown(MINUTE).await.unwrap_err().failed, 1);
}

#[tokio::test(start_paused = true)]
async fn at_twice_the_capacity_no_receipt_times_out_and_the_missed_ones_are_reported() {
    let capacity = Capacity { concurrency: 1, latency: SECOND / 10 };
    MAIL.set_capacity(capacity);
    let emitter = EventEmitter::new();
    let receipts = subscribe(&Tokio::current().unwrap(), &emitter).unwrap();
    let mut missed = 0;
    for id in 1..=2_400 {
        missed += emitter.emit(Order { id }).await.failed();
        sleep(capacity.interval() / 2).await;
    }

    // Half were sent as they arrived, and 1,000 are in the buffer.
    receipts.shutdown(60 * MINUTE).await.unwrap();
    let stats = receipts.stats();
    assert!(stats.failed == 0 && (195..=205).contains(&missed), "{missed} emits failed: {stats:?}");
    assert_eq!(MAIL.succeeded().len() + missed, 2_400);
}
