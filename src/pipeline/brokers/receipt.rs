use std::sync::Arc;

use super::broker::{Broker, Reply};
use super::client::{Client, Loss};
use super::delivery::{Delivery, Phase};
use crate::macros::debug_shows;

/// The [receipt](crate::pipeline::Source::Receipt) for a message from a
/// [`BrokerSource`](crate::pipeline::BrokerSource).
///
/// The message's lease is renewed until the receipt is settled or dropped. Dropping an unsettled
/// receipt releases the message in the background, unless its lease has expired.
pub struct BrokerReceipt<B: Broker> {
    pub(super) client: Arc<Client<B>>,
    pub(super) delivery: Arc<Delivery<B::Message>>,
    pub(super) attempt: u32,
}

impl<B: Broker> Drop for BrokerReceipt<B> {
    fn drop(&mut self) {
        let status = &self.delivery.status;
        let reply = match status.phase() {
            Phase::Replied | Phase::Lost => return,
            // Only the acknowledgement was cancelled, so a release would make a duplicate.
            Phase::Replying { is_done: true } => Reply::Done,
            Phase::Working | Phase::Replying { is_done: false } => Reply::Release,
        };
        if status.is_lost(&self.client.rt) {
            self.client.lose(&self.delivery, Loss::Expired);
            return;
        }

        let client = Arc::clone(&self.client);
        let delivery = Arc::clone(&self.delivery);
        let send = Orphan { client, delivery }.conclude(reply, self.attempt);
        self.client.spawn("broker reply", send).detach();
    }
}

/// A delivery whose receipt was dropped. If its task is dropped too, it has to end as lost, or its
/// lease would be renewed forever.
struct Orphan<B: Broker> {
    client: Arc<Client<B>>,
    delivery: Arc<Delivery<B::Message>>,
}

impl<B: Broker> Orphan<B> {
    async fn conclude(self, reply: Reply<'static>, attempt: u32) {
        self.client.conclude(&self.delivery, reply, attempt).await;
    }
}

impl<B: Broker> Drop for Orphan<B> {
    fn drop(&mut self) {
        self.client.lose(&self.delivery, Loss::RuntimeGone);
    }
}

debug_shows! {
    [B: Broker] BrokerReceipt[B] { attempt: attempt, phase: delivery.status.phase() }
}
