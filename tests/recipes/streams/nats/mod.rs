//! The consumer for NATS, on a fake client. It is shut down after five minutes.

mod async_nats;

use self::async_nats::{DEAD_LETTERS, SERVER, acknowledged, publish};
use crate::support::{Capacity, Fault, Service, finish};

recipe!("examples/recipes/broker_nats.rs", bill);

const BANK: Service = Service("bank");

async fn bill(message: Arc<Message>) -> anyhow::Result<()> {
    BANK.call(message.payload[0].into()).await
}

#[tokio::test(start_paused = true)]
async fn every_order_is_billed_although_all_slots_hang_twice() {
    BANK.inject(Fault::Hang, 1..=16);
    BANK.inject(Fault::Hang, 40..=55);
    consume(100).await;
    assert_eq!(acknowledged(), Vec::from_iter(0..100));
    assert_eq!(BANK.succeeded().len(), 100);
}

#[tokio::test(start_paused = true)]
async fn every_order_is_billed_once_despite_two_outages_of_the_server() {
    SERVER.inject(Fault::Fail, 2..=20);
    SERVER.inject(Fault::Fail, 80..=100);
    consume(100).await;
    assert_eq!(acknowledged(), Vec::from_iter(0..100));
    assert_eq!(BANK.succeeded().len(), 100);
}

#[tokio::test(start_paused = true)]
async fn a_rejected_order_becomes_a_dead_letter_and_a_failed_one_is_retried() {
    BANK.inject(Fault::Reject, 1..=1);
    BANK.inject(Fault::Fail, 2..=2);
    DEAD_LETTERS.inject(Fault::Fail, 1..=2);
    consume(3).await;
    assert_eq!(DEAD_LETTERS.succeeded(), [0]);
    assert_eq!(acknowledged(), [1, 2]);
}

#[tokio::test(start_paused = true)]
async fn an_order_that_outlasts_its_lease_is_billed_once() {
    BANK.start_incident(Fault::Delay(Duration::from_secs(50)));
    consume(1).await;
    assert_eq!(BANK.called(), [0]);
    assert_eq!(acknowledged(), [0]);
}

#[tokio::test(start_paused = true)]
async fn bad_orders_become_dead_letters_although_the_server_and_their_stream_hang() {
    BANK.poison(Fault::Reject, 0..3);
    SERVER.hang_once();
    SERVER.inject(Fault::Hang, 10..=12);
    DEAD_LETTERS.hang_once();
    consume(20).await;
    assert!((0..3).all(|order| DEAD_LETTERS.succeeded().contains(&order)));
    assert_eq!(acknowledged(), Vec::from_iter(3..20));
}

#[tokio::test(start_paused = true)]
async fn an_order_whose_bill_commits_after_its_timeout_is_redelivered() {
    BANK.inject(Fault::CommitAfter(Duration::from_secs(90)), 1..=1);
    consume(1).await;
    assert_eq!(BANK.succeeded(), [0, 0], "the page asks for idempotent writes");
    assert_eq!(acknowledged(), [0]);
}

#[tokio::test(start_paused = true)]
async fn every_order_is_billed_once_by_a_bank_that_takes_half_of_the_concurrent_calls() {
    BANK.set_capacity(Capacity { concurrency: 8, latency: Duration::from_secs(10) });
    consume(100).await;
    assert_eq!(acknowledged(), Vec::from_iter(0..100));
    assert_eq!(BANK.called().len(), 100);
}

async fn consume(orders: u8) {
    (0..orders).for_each(publish);
    finish(main()).await.unwrap();
}

mod mtaio_tokio {
    pub(super) use mtaio_tokio::Tokio;

    pub(super) fn shutdown_signal() -> std::io::Result<impl Future<Output = ()>> {
        Ok(tokio::time::sleep(5 * crate::support::MINUTE))
    }
}

mod tracing_subscriber {
    pub(super) struct Builder;

    pub(super) fn fmt() -> Builder {
        Builder
    }

    impl Builder {
        pub(super) fn init(self) {}
    }
}
