//! The connection that publishes retries and dead letters.
//!
//! During a memory or disk alarm, RabbitMQ stops reading from any connection that publishes. Copies
//! therefore use their own, so that acknowledgements can still drain the queue.

use anyhow::{Result, bail, ensure};
use async_lock::Mutex;
use lapin::options::BasicPublishOptions;
use lapin::protocol::constants::REPLY_SUCCESS;
use lapin::{BasicProperties, Channel, Confirmation, Connection};

use crate::queues::Queue;

pub(crate) struct Publisher {
    connection: Connection,
    /// Each channel carries one copy at a time. With several, lapin can blame the wrong one for a
    /// returned message, and confirm the one that was lost.
    idle: Mutex<Vec<Channel>>,
}

impl Publisher {
    pub(crate) fn new(connection: Connection) -> Self {
        Self { connection, idle: Mutex::default() }
    }

    pub(crate) fn is_open(&self) -> bool {
        self.connection.status().connected()
    }

    /// Waits until RabbitMQ has stored the message.
    pub(crate) async fn publish(
        &self,
        queue: &Queue,
        body: &[u8],
        properties: BasicProperties,
    ) -> Result<()> {
        // Otherwise each try would add a duplicate, which is stored when the alarm ends.
        let is_blocked = self.connection.status().blocked();
        ensure!(!is_blocked, "can't publish: RabbitMQ has a memory or disk alarm");

        let name = queue.name.as_str();
        let options = BasicPublishOptions { mandatory: true, ..Default::default() };
        let channel = self.channel().await?;
        let sent = channel.basic_publish("".into(), name.into(), options, body, properties).await?;
        let confirmation = sent.await?;
        self.idle.lock().await.push(channel);

        match confirmation {
            Confirmation::Ack(None) => Ok(()),
            Confirmation::Ack(Some(_returned)) => {
                queue.declare(&self.connection).await?;
                bail!("{name} was missing, and has been declared again")
            }
            _ => bail!("{name} didn't accept a message"),
        }
    }

    pub(crate) async fn close(&self) -> Result<()> {
        if self.is_open() && !self.connection.status().blocked() {
            self.connection.close(REPLY_SUCCESS, "stopped".into()).await?;
        }
        Ok(())
    }

    async fn channel(&self) -> Result<Channel> {
        if let Some(channel) = self.idle.lock().await.pop() {
            return Ok(channel);
        }
        let channel = self.connection.create_channel().await?;
        channel.confirm_select(Default::default()).await?;
        Ok(channel)
    }
}
