//! The queue, and those for its retries and dead letters.
//!
//! RabbitMQ can't delay a redelivery, so a retry is a copy in `QUEUE.retry.N`, which returns to
//! `QUEUE` when it expires. Only the first message of a queue can expire, so each of these queues
//! holds similar delays.

use std::time::Duration;

use anyhow::{Context, Result};
use lapin::options::QueueDeclareOptions;
use lapin::protocol::constants::REPLY_SUCCESS;
use lapin::protocol::{AMQPErrorKind, AMQPSoftError};
use lapin::types::{AMQPValue, FieldTable};
use lapin::{Connection, ErrorKind};

/// Each retry queue is named after its longest delay in seconds. The last also takes longer ones.
const RETRY_SECONDS: [u64; 7] = [1, 4, 16, 64, 256, 1024, 4096];

/// By default, RabbitMQ 4 deletes a message after 20 redeliveries, even a dead letter that was only
/// inspected. RabbitMQ 3 doesn't take -1 to mean "unlimited".
const NO_DELIVERY_LIMIT: i32 = i32::MAX;

pub(crate) fn retry(queue: &str, delay: Duration) -> String {
    let [.., last] = RETRY_SECONDS;
    let fitting = RETRY_SECONDS.into_iter().find(|&seconds| delay <= Duration::from_secs(seconds));
    format!("{queue}.retry.{}", fitting.unwrap_or(last))
}

pub(crate) fn dead(queue: &str) -> String {
    format!("{queue}.dead")
}

pub(crate) async fn declare_all(connection: &Connection, queue: &str) -> Result<()> {
    declare(connection, queue, &[]).await?;
    declare(connection, &dead(queue), &[]).await?;

    let return_on_expiry = [
        ("x-dead-letter-exchange", ""),
        ("x-dead-letter-routing-key", queue),
        ("x-dead-letter-strategy", "at-least-once"),
        ("x-overflow", "reject-publish"), // That strategy requires it.
    ];
    for delay in RETRY_SECONDS.map(Duration::from_secs) {
        declare(connection, &retry(queue, delay), &return_on_expiry).await?;
    }
    Ok(())
}

/// Declares a quorum queue, because a classic queue doesn't count deliveries.
async fn declare(connection: &Connection, queue: &str, arguments: &[(&str, &str)]) -> Result<()> {
    let mut plain = FieldTable::default();
    for &(name, value) in arguments.iter().chain(&[("x-queue-type", "quorum")]) {
        plain.insert(name.into(), AMQPValue::LongString(value.into()));
    }
    let mut unlimited = plain.clone();
    unlimited.insert("x-delivery-limit".into(), AMQPValue::LongInt(NO_DELIVERY_LIMIT));

    // The arguments of an existing queue can't be changed.
    let result = match try_declare(connection, queue, unlimited).await {
        Err(error) if is_mismatch(&error) => {
            try_declare(connection, queue, plain).await.map(|()| ask_for_policy(connection, queue))
        }
        result => result,
    };
    result.with_context(|| format!("can't declare the queue {queue}"))
}

/// Uses a new channel, because RabbitMQ closes it after an error.
async fn try_declare(connection: &Connection, queue: &str, table: FieldTable) -> lapin::Result<()> {
    let channel = connection.create_channel().await?;
    channel.queue_declare(queue.into(), QueueDeclareOptions::durable(), table).await?;
    channel.close(REPLY_SUCCESS, "declared".into()).await
}

fn is_mismatch(error: &lapin::Error) -> bool {
    let mismatch = AMQPErrorKind::Soft(AMQPSoftError::PRECONDITIONFAILED);
    matches!(error.kind(), ErrorKind::ProtocolError(error) if *error.kind() == mismatch)
}

/// A client can neither set nor see policies.
fn ask_for_policy(connection: &Connection, queue: &str) {
    let vhost = connection.status().vhost();
    tracing::warn!(
        "{queue} was declared without `x-delivery-limit`, so RabbitMQ 4 deletes its messages after \
         20 redeliveries. Unless you have done so, add `delivery-limit` to the queue's policy, or \
         create one: rabbitmqctl set_policy --vhost '{vhost}' --apply-to queues '{queue}' \
         '^{queue}$' '{{\"delivery-limit\":{NO_DELIVERY_LIMIT}}}'"
    );
}
