//! Renews all leases of a source in one task.
//!
//! It has to be a task, because a run polls nothing for a message that waits before a stage.

use std::pin::pin;
use std::sync::{Arc, Weak};
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::future::{Either, select};
use futures_util::stream::FuturesUnordered;
use mtaio_runtime::{DynRuntime, Runtime, RuntimeExt};

use super::broker::{Broker, Reply};
use super::client::{Client, Loss, REPLY_TIMEOUT};
use super::delivery::Delivery;
use crate::retryable::GiveUp;
use crate::sync::lock;

/// Starts the task unless it is running. Each fetch checks this, because a source may be built
/// outside a runtime, or outlive one. The caller must have the turn to fetch.
pub(super) fn ensure_renewals<B: Broker>(client: &Arc<Client<B>>) {
    let Some(lease) = client.settings.lease else { return };

    let task = lock(&client.renewal_task).take();
    let task = task.filter(|task| !task.is_finished()).unwrap_or_else(|| {
        let renew = renew_leases(client.rt.clone(), Arc::downgrade(client), lease);
        client.spawn("broker renewals", renew)
    });
    *lock(&client.renewal_task) = Some(task);
}

/// Checks all deliveries eight times per lease. A renewal is due after a quarter of the lease and
/// times out after another third, so even one that hangs is retried before the expiry.
async fn renew_leases<B: Broker>(rt: DynRuntime, client: Weak<Client<B>>, lease: Duration) {
    let limit = REPLY_TIMEOUT.min(lease / 3);
    let mut renewals = FuturesUnordered::new();

    loop {
        let mut tick = pin!(rt.sleep(lease / 8));
        while let Either::Right((renewed, _)) = select(tick.as_mut(), renewals.next()).await {
            if renewed.is_none() {
                tick.await;
                break;
            }
        }

        let Some(client) = client.upgrade() else { return };
        for delivery in client.deliveries() {
            if delivery.status.needs_renewal(&rt) {
                renewals.push(renew(Arc::clone(&client), delivery, limit));
            } else if delivery.status.is_lost(&rt) {
                delivery.status.announce_loss();
            }
        }
    }
}

async fn renew<B: Broker>(
    client: Arc<Client<B>>,
    delivery: Arc<Delivery<B::Message>>,
    limit: Duration,
) {
    // An earlier renewal may still be in flight, or the outcome may have been sent since the tick.
    let Some(_turn) = delivery.turn.try_acquire() else { return };
    if !delivery.status.needs_renewal(&client.rt) {
        return;
    }

    let sent = client.rt.now();
    match client.reply(&delivery.message, Reply::Working, limit).await {
        Ok(()) => {
            delivery.status.renewed(&client.rt, sent);
            client.recorder.replied(Reply::Working);
        }
        Err(error) if GiveUp::is_in(&*error) => client.lose(&delivery, Loss::Rejected),
        // The renewal is still due at the next tick.
        Err(_) => {}
    }
}
