//! The queue, and those for its retries and dead letters.
//!
//! RabbitMQ can't delay a redelivery, so a retry is a copy in `QUEUE.retry.N`, which returns to
//! `QUEUE` when it expires. Only the first message of a queue can expire, so each of these queues
//! holds similar delays.

use std::time::Duration;

use anyhow::{Context, Result};
use lapin::Connection;
use lapin::options::QueueDeclareOptions;
use lapin::protocol::constants::REPLY_SUCCESS;
use lapin::types::{AMQPValue, FieldTable};

/// Each retry queue is named after its longest delay in seconds. The last also takes longer ones.
const RETRY_SECONDS: [u64; 7] = [1, 4, 16, 64, 256, 1024, 4096];

/// By default, RabbitMQ 4 deletes a message after 20 redeliveries, even a dead letter that was only
/// inspected. RabbitMQ 3 doesn't take -1 to mean "unlimited".
///
/// Any other program that declares one of these queues has to pass the same `x-delivery-limit`.
const NO_DELIVERY_LIMIT: i32 = i32::MAX;

pub(crate) async fn declare_all(connection: &Connection, queue: &str) -> Result<()> {
    let retries = RETRY_SECONDS.map(|seconds| Queue::retry(queue, Duration::from_secs(seconds)));
    for queue in [Queue::new(queue.into(), &[]), Queue::dead(queue)].iter().chain(&retries) {
        queue.declare(connection).await?;
    }
    Ok(())
}

/// A quorum queue, because a classic queue doesn't count deliveries.
pub(crate) struct Queue {
    pub(crate) name: String,
    arguments: FieldTable,
}

impl Queue {
    pub(crate) fn retry(queue: &str, delay: Duration) -> Self {
        let [.., last] = RETRY_SECONDS;
        let fitting = RETRY_SECONDS.into_iter().find(|&max| delay <= Duration::from_secs(max));
        let return_on_expiry = [
            ("x-dead-letter-exchange", ""),
            ("x-dead-letter-routing-key", queue),
            ("x-dead-letter-strategy", "at-least-once"),
            ("x-overflow", "reject-publish"), // That strategy requires it.
        ];
        Self::new(format!("{queue}.retry.{}", fitting.unwrap_or(last)), &return_on_expiry)
    }

    pub(crate) fn dead(queue: &str) -> Self {
        Self::new(format!("{queue}.dead"), &[])
    }

    fn new(name: String, extra: &[(&str, &str)]) -> Self {
        let mut arguments = FieldTable::default();
        for &(key, value) in extra.iter().chain(&[("x-queue-type", "quorum")]) {
            arguments.insert(key.into(), AMQPValue::LongString(value.into()));
        }
        Self { name, arguments }
    }

    pub(crate) async fn declare(&self, connection: &Connection) -> Result<()> {
        let mut unlimited = self.arguments.clone();
        unlimited.insert("x-delivery-limit".into(), AMQPValue::LongInt(NO_DELIVERY_LIMIT));
        if self.declare_with(connection, unlimited).await? {
            return Ok(());
        }

        // The arguments of an existing queue can't be changed, and a client can't see its policy.
        let name = &self.name;
        let vhost = connection.status().vhost();
        if self.declare_with(connection, self.arguments.clone()).await? {
            tracing::warn!(
                "{name} exists without `x-delivery-limit`, which explains lapin's error above. \
                 RabbitMQ 4 deletes its messages after 20 redeliveries, unless its policy has a \
                 `delivery-limit`. If it has no policy yet, run: rabbitmqctl set_policy \
                 --vhost '{vhost}' --apply-to queues '{name}' '^{name}$' \
                 '{{\"delivery-limit\":{NO_DELIVERY_LIMIT}}}'"
            );
        } else {
            tracing::warn!(
                "{name} exists with its own `x-delivery-limit`, which explains lapin's errors \
                 above. Unless that is -1 on RabbitMQ 4, messages that exceed it are deleted"
            );
        }
        Ok(())
    }

    /// Returns `false` if the queue exists with another delivery limit.
    async fn declare_with(&self, connection: &Connection, arguments: FieldTable) -> Result<bool> {
        let name = self.name.as_str();
        let channel = connection.create_channel().await?; // An error closes it.
        match channel.queue_declare(name.into(), QueueDeclareOptions::durable(), arguments).await {
            Ok(_) => Ok(channel.close(REPLY_SUCCESS, "declared".into()).await.map(|()| true)?),
            Err(error) if error.to_string().contains("inequivalent arg 'x-delivery-limit'") => {
                Ok(false)
            }
            Err(error) => Err(error).with_context(|| format!("can't declare the queue {name}")),
        }
    }
}
