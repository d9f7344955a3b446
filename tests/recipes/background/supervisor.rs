//! The first program of "Supervision", which is shut down after an hour by default.

use std::cell::Cell;

use tokio::time::sleep;

use crate::support::{Fault, MINUTE, SECOND, Service, finish};

recipe!("docs/components/supervision.md#usage", consume_orders, fetch_prices);

const QUEUE: Service = Service("queue");
const SUPPLIER: Service = Service("supplier");

thread_local!(static UPTIME: Cell<Duration> = const { Cell::new(Duration::from_hours(1)) });

async fn consume_orders(stop: CancellationToken) -> anyhow::Result<()> {
    while !stop.is_cancelled() {
        QUEUE.call(0).await?;
        sleep(SECOND).await;
    }
    Ok(())
}

async fn fetch_prices() -> anyhow::Result<()> {
    SUPPLIER.call(0).await
}

#[tokio::test(start_paused = true)]
async fn the_service_survives_two_outages_of_fifteen_minutes_in_an_hour() {
    let outages = async {
        for _ in 0..2 {
            sleep(10 * MINUTE).await;
            QUEUE.start_incident(Fault::Fail);
            sleep(15 * MINUTE).await;
            QUEUE.recover();
        }
    };
    futures::join!(finish(main()), outages).0.unwrap();

    let failures = QUEUE.called().len() - QUEUE.succeeded().len();
    assert!(failures > 10, "the outages caused only {failures} restarts");
    assert!(QUEUE.succeeded().len() > 1_700, "it should resume after each outage");
}

#[tokio::test(start_paused = true)]
async fn an_outage_that_lasts_stops_the_service_after_an_hour() {
    UPTIME.set(120 * MINUTE);
    QUEUE.start_incident(Fault::Fail);
    let start = tokio::time::Instant::now();
    let error = format!("{:#}", finish(main()).await.unwrap_err());
    assert!(error.contains("orders") && error.contains("queue is down"), "{error}");
    assert!((3_600..=4_000).contains(&start.elapsed().as_secs()), "{:?}", start.elapsed());
}

#[tokio::test(start_paused = true)]
async fn refreshes_continue_after_a_hang_and_a_consumer_that_hangs_fails_the_shutdown() {
    SUPPLIER.hang_once();
    QUEUE.hang_once();
    finish(main()).await.unwrap_err();
    assert!(SUPPLIER.succeeded().len() > 55, "only {} refreshes", SUPPLIER.succeeded().len());
}

mod mtaio_tokio {
    pub(super) use mtaio_tokio::Tokio;

    pub(super) fn shutdown_signal() -> std::io::Result<impl Future<Output = ()>> {
        Ok(tokio::time::sleep(super::UPTIME.get()))
    }
}
