//! Texts for a vendor that throttles, fails or hangs.

use std::cell::{Cell, RefCell};

use futures::future::join_all;
use mtaio::Retryable;
use mtaio_tokio::StrictTokio;
use tokio::time::{Instant, sleep};

use crate::support::callers::{leave, with_deadline};
use crate::support::sweeps::{assert_survives_late_commits, twice};
use crate::support::{Capacity, Fault, MINUTE, SECOND, Service, finish};

recipe!("examples/recipes/limit_vendor_quota.rs", post);

const VENDOR: Service = Service("vendor");

thread_local! {
    static ARRIVALS: RefCell<Vec<Instant>> = RefCell::default();
    static LATENCY: Cell<Duration> = const { Cell::new(Duration::ZERO) };
}

async fn post(text: &str) -> anyhow::Result<Reply> {
    ARRIVALS.with_borrow_mut(|arrivals| arrivals.push(Instant::now()));
    sleep(LATENCY.get()).await;
    let Err(error) = VENDOR.call(0).await else { return _post(text).await };
    let delay = error.downcast_ref::<mtaio::RetryAfter>().and_then(Retryable::retry_after);
    delay.map(Reply::RetryAfter).ok_or(error)
}

#[tokio::test(start_paused = true)]
async fn the_program_retries_a_throttled_text() {
    VENDOR.inject(Fault::Throttle(SECOND), 1..=2);
    finish(main()).await.unwrap();
    assert_eq!(VENDOR.called().len(), 4);
}

#[tokio::test(start_paused = true)]
async fn a_rush_stays_within_the_quota_and_its_stale_texts_are_dropped() {
    let quota = quota(&StrictTokio).unwrap();
    for _rush in 0..2 {
        assert_eq!(send_texts(&quota, 400).await, 300);
        let arrivals = ARRIVALS.take();
        assert_eq!(arrivals.len(), 300);
        assert!(arrivals.windows(11).all(|eleven| eleven[10] - eleven[0] > SECOND));
        sleep(MINUTE).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_retry_after_pauses_every_caller() {
    let quota = quota(&StrictTokio).unwrap();
    for first in [1, 8] {
        VENDOR.inject(Fault::Throttle(20 * SECOND), first..=first);
        let later = async {
            sleep(SECOND).await;
            send_texts(&quota, 5).await
        };
        assert_eq!(tokio::join!(send_texts(&quota, 1), later), (1, 5));

        let arrivals = ARRIVALS.take();
        assert!(arrivals[1] - arrivals[0] >= 20 * SECOND);
    }
}

#[tokio::test(start_paused = true)]
async fn a_text_is_stale_after_30_seconds_of_retry_after_zero() {
    let quota = quota(&StrictTokio).unwrap();
    LATENCY.set(SECOND); // So the quota never makes the sender wait.
    for _incident in 0..2 {
        VENDOR.start_incident(Fault::Throttle(Duration::ZERO));
        let throttling = async {
            sleep(10 * MINUTE).await;
            VENDOR.recover();
        };
        let start = Instant::now();
        assert_eq!(tokio::join!(throttling, send_texts(&quota, 1)).1, 0);
        assert!(ARRIVALS.take().iter().all(|arrival| *arrival - start <= 30 * SECOND));

        assert_eq!(send_texts(&quota, 1).await, 1);
    }
}

#[tokio::test(start_paused = true)]
async fn an_endless_retry_after_ends_after_an_hour() {
    let quota = quota(&StrictTokio).unwrap();
    VENDOR.inject(Fault::Throttle(Duration::MAX), 1..=1);
    assert_eq!(send_texts(&quota, 1).await, 0);
    sleep(60 * MINUTE).await;
    assert_eq!(send_texts(&quota, 1).await, 1);
}

#[tokio::test(start_paused = true)]
async fn a_request_that_fails_or_hangs_is_reported_and_not_resent() {
    let quota = quota(&StrictTokio).unwrap();
    for fault in [Fault::Fail, Fault::Hang, Fault::Hang] {
        VENDOR.start_incident(fault);
        assert_eq!(send_texts(&quota, 1).await, 0);
        VENDOR.recover();
        assert_eq!(send_texts(&quota, 1).await, 1);
        assert_eq!(ARRIVALS.take().len(), 2);
    }
}

#[tokio::test(start_paused = true)]
async fn the_deadline_does_not_cancel_a_request_in_flight() {
    VENDOR.inject(Fault::Throttle(29 * SECOND), 1..=1);
    VENDOR.inject(Fault::Delay(5 * SECOND), 2..=2);
    assert_eq!(send_texts(&quota(&StrictTokio).unwrap(), 1).await, 1);
}

#[tokio::test(start_paused = true)]
async fn a_retry_after_is_honored_although_its_caller_has_left() {
    let quota = quota(&StrictTokio).unwrap();
    LATENCY.set(3 * SECOND);
    for deadline in [MINUTE, SECOND] {
        VENDOR.start_incident(Fault::Throttle(MINUTE));
        leave(with_deadline(deadline, send(&StrictTokio, &quota, "Your code is 1234"))).await;
        sleep(5 * SECOND).await;

        VENDOR.recover();
        assert_eq!(send_texts(&quota, 1).await, 0, "the quota should be paused");
        sleep(MINUTE).await;
        assert_eq!(send_texts(&quota, 1).await, 1);
    }
}

#[tokio::test(start_paused = true)]
async fn a_text_that_goes_out_late_is_sent_once() {
    let quota = quota(&StrictTokio).unwrap();
    let text = async |_| send(&StrictTokio, &quota, "Your code is 1234").await;
    let is_sent_once = async |item| VENDOR.succeeded().len() == item as usize + 1;
    assert_survives_late_commits(VENDOR, text, is_sent_once).await;

    VENDOR.start_incident(Fault::CommitAfter(15 * SECOND));
    assert_eq!(send_texts(&quota, 1).await, 0, "the request should time out");
    sleep(MINUTE).await;
    assert_eq!(VENDOR.succeeded().len(), 3);
}

#[tokio::test(start_paused = true)]
async fn the_whole_quota_is_used_when_texts_arrive_twice_as_fast() {
    let quota = quota(&StrictTokio).unwrap();
    let capacity = Capacity { concurrency: 1, latency: SECOND / 10 };
    VENDOR.set_capacity(capacity);

    let text = async |_| send(&StrictTokio, &quota, "Your code is 1234").await;
    twice(capacity, MINUTE).run(&StrictTokio, text).await;
    let sent = VENDOR.succeeded().len();
    assert!((590..=620).contains(&sent), "expected ten a second: {sent}");
}

/// Sends each text from its own task, and returns how many were sent.
async fn send_texts(quota: &WindowLimiter, count: u32) -> usize {
    let spawn = |_| {
        let quota = quota.clone();
        tokio::spawn(async move { send(&StrictTokio, &quota, "Your code is 1234").await })
    };
    finish(join_all((0..count).map(spawn))).await.into_iter().flat_map(Result::unwrap).count()
}
