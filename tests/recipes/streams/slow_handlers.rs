//! A buffered event handler. Its `main` asserts that one of three receipts fails.

use crate::support::{Fault, Service, finish};

recipe!("docs/components/events.md#slow-handlers", send_receipt);

const MAIL: Service = Service("mail");

async fn send_receipt(order: &Order) -> anyhow::Result<()> {
    MAIL.call(order.id.into()).await
}

#[tokio::test(start_paused = true)]
async fn later_receipts_are_sent_after_one_hangs() {
    MAIL.inject(Fault::Hang, 1..=1);
    finish(main()).await.unwrap();
    assert_eq!(MAIL.succeeded(), [2, 3]);
}
