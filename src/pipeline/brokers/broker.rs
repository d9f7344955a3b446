use std::error::Error;
use std::time::Duration;

use crate::pipeline::serving::source::Failure;

/// A client of a message broker that acknowledges messages one by one, such as NATS JetStream,
/// RabbitMQ or SQS.
///
/// Pass it to [`BrokerSource`](crate::pipeline::BrokerSource), which has an example.
///
/// # What to implement
///
/// The first five rows are the variants of [`Reply`]. The column for SQS is untested.
///
/// | | NATS JetStream | RabbitMQ | SQS |
/// | --- | --- | --- | --- |
/// | `Done` | `Ack` | ack | `DeleteMessage` |
/// | `Working`, which renews the lease | `Progress` | never sent | `ChangeMessageVisibility` to the lease |
/// | `Retry(delay)` | `Nak(Some(delay))` | publish a copy with a TTL to a retry queue, then ack. The expired copy returns to the original queue | `ChangeMessageVisibility` to the delay |
/// | `Dead(failure)` | publish a dead letter, then `Term` | publish a dead letter, then ack | send a dead letter, then `DeleteMessage` |
/// | `Release`, for an unprocessed message | `Nak(None)` | reject with requeue | `ChangeMessageVisibility` to 0 |
/// | `attempt` | `delivered` | your own header plus `x-delivery-count` | `ApproximateReceiveCount` |
/// | `lease` | `ack_wait` | none | the visibility timeout |
/// | `fetch(max)` | a pull request, within the consumer's `max_batch`, `max_bytes` and `max_expires` | read from the consumer | `ReceiveMessage` for `max.min(10)` |
///
/// Wait for the broker to confirm a copy before you remove the original. A failure's text can quote
/// the payload, so truncate it before you put it in a header.
#[doc(alias = "NATS", alias = "JetStream", alias = "RabbitMQ", alias = "AMQP", alias = "SQS")]
pub trait Broker: Send + Sync + 'static {
    /// One delivery of a message, with whatever [`reply`](Self::reply) needs to identify it. The
    /// pipeline receives it in an `Arc`.
    type Message: Send + Sync + 'static;

    /// Your client's error, `anyhow::Error` or a boxed error.
    ///
    /// With anyhow, convert a boxed error such as `async_nats::Error` with
    /// `anyhow::Error::from_boxed`.
    ///
    /// An error counts as an outage, and the call is retried with a backoff of 0.1 to 10 s. The
    /// exception is a [`GiveUp`](crate::GiveUp), however it is wrapped. A panic is treated like a
    /// `GiveUp`.
    type Error: Into<Box<dyn Error + Send + Sync>>;

    /// Fetches messages, normally up to `max`. It is called when the pipeline has room, and calls
    /// never overlap.
    ///
    /// This method may return more than `max` messages. A busy pipeline often asks for only one
    /// message, so a larger batch saves most of the fetches. The extra messages wait in memory,
    /// where other consumers can't get them. Their leases are renewed, and a run that stops
    /// releases them.
    ///
    /// **If the broker limits the size of a fetch, never request more than that limit**, such as
    /// `max_batch` on NATS or 10 on SQS. If a fetch fails and its size may be the cause, the source
    /// tries a smaller fetch. That prevents a stall, but each oversized fetch costs an error, and
    /// may cost a backoff. If the broker also throttles its clients, those backoffs can cost most
    /// of the throughput.
    ///
    /// A fetch may wait indefinitely. It may also return no messages, and is then called again, at
    /// most every 100 ms.
    ///
    /// Leases are renewed only once this method has returned. So don't wait for a full batch, and
    /// don't let the client prefetch messages that have a lease, as async-nats's
    /// `consumer.messages()` does.
    ///
    /// # Errors
    ///
    /// A [`GiveUp`](crate::GiveUp) or a panic ends the run, once it has finished its messages.
    /// After any other error, the fetch is retried until the run stops. The source doesn't time a
    /// fetch out, so set your client's timeouts.
    ///
    /// **A fetch that hides an error looks like an empty queue.** For example, async-nats returns
    /// an empty batch if the server doesn't respond, which happens on NATS 2.9 once the consumer is
    /// deleted.
    ///
    /// # Cancel safety
    ///
    /// A run that stops doesn't wait for a pending fetch. The fetch continues in the background,
    /// and its messages are released. The fetch is dropped after 1 s, or when the source is
    /// dropped. The broker has to redeliver the messages that the fetch had received by then, as it
    /// does after a crash.
    fn fetch(
        &self,
        max: usize,
    ) -> impl Future<Output = Result<Vec<Self::Message>, Self::Error>> + Send;

    /// Returns how often the message has been delivered, starting at 1.
    ///
    /// The number must grow with each [`Reply::Retry`]. Unless it also grows with a redelivery
    /// after a crash, a message that crashes the process is never set aside.
    fn attempt(&self, message: &Self::Message) -> u32;

    /// Sends a reply, and waits for the broker's confirmation if there is one.
    ///
    /// It is called for many messages concurrently, but calls for one message never overlap.
    ///
    /// # Errors
    ///
    /// After a [`GiveUp`](crate::GiveUp) or a panic, the message counts as lost and gets no further
    /// reply. Return a `GiveUp` if the message is no longer yours, for example because its channel
    /// has closed.
    ///
    /// After other errors, an outcome is retried until the lease expires, for up to 30 s. Then the
    /// message counts as lost, and is released unless its lease has expired. Without a lease, that
    /// release is retried in the background for 30 minutes, for up to 4,096 messages at a time.
    ///
    /// Two exceptions keep failed messages from starving the others:
    ///
    /// - A [`Reply::Dead`] that has failed for 30 s is replaced by a [`Reply::Retry`].
    /// - With a lease, at most 512 outcomes other than [`Reply::Done`] are retried at a time.
    ///   Further messages count as lost, and are redelivered when their leases expire.
    ///
    /// # Cancel safety
    ///
    /// The future is dropped after 10 s. For a renewal, it is dropped after a third of the lease,
    /// if that is shorter. The future is also dropped if the lease expires or the run ends. So a
    /// reply that has reached the broker may be sent again, or be followed by a release.
    fn reply(
        &self,
        message: &Self::Message,
        reply: Reply<'_>,
    ) -> impl Future<Output = Result<(), Self::Error>> + Send;
}

/// The action that a [`Broker`] has to take for a message.
///
/// The enum is exhaustive, since a broker can't safely ignore any reply.
#[derive(Clone, Copy, Debug)]
pub enum Reply<'a> {
    /// The message was processed. Remove it.
    ///
    /// This is the only reply that is still sent after the lease has expired.
    #[doc(alias = "ack")]
    Done,
    /// The message is still in progress. Restart its
    /// [lease](crate::pipeline::BrokerSourceBuilder::lease).
    ///
    /// It is never sent without a lease, nor after any other reply.
    #[doc(alias = "heartbeat")]
    Working,
    /// The attempt failed. Redeliver the message after this delay.
    #[doc(alias = "nack")]
    Retry(Duration),
    /// The message won't be tried again. Store it as a dead letter, and then remove it.
    #[doc(alias = "dead letter")]
    Dead(&'a Failure),
    /// The message was not processed. Redeliver it immediately, if possible without counting the
    /// attempt.
    #[doc(alias = "requeue")]
    Release,
}
