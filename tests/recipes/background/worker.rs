//! A worker and a periodic task under a supervisor, which is shut down after an hour by default.

use std::cell::Cell;

use tokio::time::{Instant, sleep};

use crate::support::{Fault, MINUTE, SECOND, Service, finish};

recipe!("examples/recipes/supervisor_queue_worker.rs", next_order, ship, fetch_prices);

const WAREHOUSE: Service = Service("warehouse");
const QUEUE: Service = Service("queue");
const SUPPLIER: Service = Service("supplier");

const ORDERS: u64 = 20;

thread_local!(static UPTIME: Cell<Duration> = const { Cell::new(Duration::from_hours(1)) });

// How many of the next shipments panic.
thread_local!(static PANICS: Cell<u32> = const { Cell::new(0) });

// How long the queue takes to deliver an order, or to fail.
thread_local!(static LATENCY: Cell<Duration> = const { Cell::new(Duration::from_secs(10)) });

/// Delivers the unshipped orders in turn. Then the queue goes quiet.
async fn next_order() -> anyhow::Result<u64> {
    sleep(LATENCY.get()).await;
    QUEUE.call(0).await?;

    let next = WAREHOUSE.called().last().map_or(0, |last| last + 1);
    match (next..ORDERS).chain(0..next).find(|order| !WAREHOUSE.succeeded().contains(order)) {
        Some(order) => Ok(order),
        None => _next_order().await,
    }
}

async fn ship(order: u64) -> anyhow::Result<()> {
    assert_eq!(PANICS.replace(PANICS.get().saturating_sub(1)), 0, "the worker crashed");
    WAREHOUSE.call(order).await
}

async fn fetch_prices() -> anyhow::Result<()> {
    SUPPLIER.call(0).await
}

#[tokio::test(start_paused = true)]
async fn every_order_is_shipped_despite_panics_errors_and_hangs() {
    PANICS.set(2);
    QUEUE.inject(Fault::Fail, 5..=6);
    WAREHOUSE.inject(Fault::Hang, 3..=3);
    WAREHOUSE.inject(Fault::Fail, 8..=9);
    WAREHOUSE.inject(Fault::Hang, 15..=15);

    let start = Instant::now();
    finish(main()).await.unwrap();
    assert_eq!(WAREHOUSE.succeeded().len() as u64, ORDERS);
    assert!(start.elapsed() < 60 * MINUTE + SECOND, "an idle worker should not delay the shutdown");
}

#[tokio::test(start_paused = true)]
async fn a_worker_that_keeps_failing_stops_the_service_after_an_hour() {
    UPTIME.set(120 * MINUTE);
    let start = Instant::now();
    QUEUE.start_incident(Fault::Fail);
    let error = format!("{:#}", finish(main()).await.unwrap_err());
    assert!(error.contains("shipping") && error.contains("queue is down"), "{error}");
    assert!((60 * MINUTE..70 * MINUTE).contains(&start.elapsed()), "{:?}", start.elapsed());
}

/// That is why the page asks for an alert.
#[tokio::test(start_paused = true)]
async fn a_worker_that_takes_minutes_to_fail_never_reaches_the_limit() {
    LATENCY.set(2 * MINUTE);
    QUEUE.start_incident(Fault::Fail);
    finish(main()).await.unwrap();
    assert!(QUEUE.called().len() > 25, "it was restarted {} times", QUEUE.called().len());
}

#[tokio::test(start_paused = true)]
async fn the_service_survives_two_brief_outages_or_throttles_in_an_hour() {
    for fault in [Fault::Fail, Fault::Throttle(SECOND)] {
        [QUEUE, WAREHOUSE].into_iter().for_each(Service::reset);
        LATENCY.set(Duration::ZERO);
        WAREHOUSE.poison(Fault::Hang, [0]); // Its redeliveries keep the worker polling the queue.
        let outages = async {
            for _ in 0..2 {
                // The ten seconds begin at the worker's next poll.
                let polls = QUEUE.called().len();
                QUEUE.start_incident(fault);
                while QUEUE.called().len() == polls {
                    sleep(SECOND / 10).await;
                }
                sleep(10 * SECOND).await;
                QUEUE.recover();
                sleep(20 * MINUTE).await;
            }
        };
        tokio::select! {
            biased;
            () = outages => {}
            exit = main() => panic!("the service exited after {fault:?}: {exit:?}"),
        }

        let failures = QUEUE.called().len() - QUEUE.succeeded().len();
        assert!(failures > 10, "the outages caused only {failures} restarts");
        assert_eq!(WAREHOUSE.succeeded(), Vec::from_iter(1..ORDERS));
    }
}

#[tokio::test(start_paused = true)]
async fn refreshes_continue_after_each_hang_or_outage() {
    SUPPLIER.inject(Fault::Hang, 3..=3);
    SUPPLIER.inject(Fault::Fail, 10..=29);
    SUPPLIER.inject(Fault::Hang, 40..=41);
    finish(main()).await.unwrap();

    // The three hangs take 90 s in all, which leaves time for 59 runs.
    assert_eq!(SUPPLIER.succeeded().len(), 59 - 23);
}

#[tokio::test(start_paused = true)]
async fn orders_that_always_fail_do_not_stop_the_service() {
    WAREHOUSE.poison(Fault::Fail, 0..3);
    finish(main()).await.unwrap();
    assert_eq!(WAREHOUSE.succeeded(), Vec::from_iter(3..ORDERS));
}

#[tokio::test(start_paused = true)]
async fn a_shipment_that_commits_after_its_timeout_holds_up_no_other() {
    WAREHOUSE.inject(Fault::CommitAfter(LIMIT + 15 * SECOND), 1..=1);
    finish(main()).await.unwrap();
    assert_eq!(WAREHOUSE.succeeded()[..3], [1, 0, 2]);
    assert_eq!(WAREHOUSE.succeeded().len() as u64, ORDERS);
}

mod mtaio_tokio {
    pub(super) use mtaio_tokio::Tokio;

    pub(super) fn shutdown_signal() -> std::io::Result<impl Future<Output = ()>> {
        Ok(tokio::time::sleep(super::UPTIME.get()))
    }
}
