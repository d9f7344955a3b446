//! A queue, as its publishers and operators see it.

use std::process::Command;
use std::time::Duration;

use anyhow::Result;
use lapin::message::Delivery;
use lapin::options::{BasicGetOptions, QueueDeclareOptions};
use lapin::protocol::constants::REPLY_SUCCESS;
use lapin::types::{AMQPValue, FieldTable};
use lapin::{BasicProperties, Channel, Connection};
use mtaio::time::timeout;
use mtaio_test::consumers::Queue;
use mtaio_test::process::wait_until;

use crate::rabbit::Rabbit;

/// More than RabbitMQ 4's default delivery limit of 20.
pub(crate) const MANY_DELIVERIES: usize = 25;

pub(crate) type Client = Rabbit<async_rs::Tokio>;

pub(crate) struct RabbitQueue {
    pub(crate) url: String,
    pub(crate) name: String,
    /// The runtime of its consumers.
    pub(crate) runtime: &'static str,
}

impl RabbitQueue {
    /// Calls the program's `Broker` directly.
    pub(crate) fn with_broker<T>(&self, call: impl AsyncFnOnce(&Client) -> Result<T>) -> T {
        let result = mtaio_tokio::block_on(async |rt| {
            let io = async_rs::Runtime::tokio_current();
            let broker = Rabbit::connect(&rt, io, &self.url, &self.name, 200).await?;
            let output = timeout(&rt, Duration::from_mins(4), call(&broker)).await??;
            broker.close().await?;
            anyhow::Ok(output)
        });
        result.unwrap().unwrap()
    }

    pub(crate) fn declare(&self) {
        self.with_broker(async |_| Ok(()));
    }

    /// Declares the queues exactly as the program of commit a9303886 does when it starts.
    pub(crate) fn declare_as_before(&self) {
        let return_on_expiry = [
            ("x-dead-letter-exchange", ""),
            ("x-dead-letter-routing-key", &self.name),
            ("x-dead-letter-strategy", "at-least-once"),
            ("x-overflow", "reject-publish"),
        ];
        self.with_channel(async |channel| {
            for (suffix, extra) in [("", &[][..]), (".retry", &return_on_expiry), (".dead", &[])] {
                let mut table = FieldTable::default();
                for &(name, value) in extra.iter().chain(&[("x-queue-type", "quorum")]) {
                    table.insert(name.into(), AMQPValue::LongString(value.into()));
                }
                let name = format!("{}{suffix}", self.name);
                channel.queue_declare(name.into(), QueueDeclareOptions::durable(), table).await?;
            }
            Ok(())
        });
    }

    pub(crate) fn send(&self, exchange: &str, key: &str, body: &str, properties: BasicProperties) {
        self.with_channel(async |channel| {
            channel.confirm_select(Default::default()).await?;
            let options = Default::default();
            let body = body.as_bytes();
            let sent =
                channel.basic_publish(exchange.into(), key.into(), options, body, properties);
            assert!(sent.await?.await?.is_ack());
            Ok(())
        });
    }

    /// Waits for a message in the queue with this suffix, and leaves it there.
    pub(crate) fn inspect(&self, suffix: &str) -> Delivery {
        let queue = format!("{}{suffix}", self.name);
        let mut message = None;
        wait_until(&format!("{queue} has a message"), || {
            message = self.with_channel(async |channel| {
                Ok(channel.basic_get(queue.as_str().into(), Default::default()).await?)
            });
            message.is_some()
        });
        message.unwrap().delivery
    }

    pub(crate) fn with_channel<T>(&self, call: impl AsyncFnOnce(&Channel) -> Result<T>) -> T {
        let result = mtaio_tokio::block_on(async |_| {
            let connection = Connection::connect(&self.url, Default::default()).await?;
            let channel = connection.create_channel().await?;
            let output = call(&channel).await?;
            connection.close(REPLY_SUCCESS, "done".into()).await?;
            anyhow::Ok(output)
        });
        result.unwrap().unwrap()
    }
}

impl Queue for RabbitQueue {
    fn consumer(&self) -> Command {
        let mut command = Command::new(env!("CARGO_BIN_EXE_rabbitmq-consumer"));
        command.args([self.runtime, &self.url, &self.name]);
        command
    }

    fn publish(&self, bodies: Vec<String>) {
        self.with_channel(async |channel| {
            channel.confirm_select(Default::default()).await?;
            let mut confirms = Vec::new();
            for body in bodies {
                let queue = self.name.as_str().into();
                let sent = channel.basic_publish(
                    "".into(),
                    queue,
                    Default::default(),
                    body.as_bytes(),
                    BasicProperties::default(),
                );
                confirms.push(sent.await?);
            }
            for confirm in confirms {
                assert!(confirm.await?.is_ack());
            }
            Ok(())
        });
    }

    fn backlog(&self) -> u64 {
        self.with_channel(async |channel| {
            let passive = QueueDeclareOptions { passive: true, ..Default::default() };
            let mut messages = 0;
            let retries = [1, 4, 16, 64, 256, 1024, 4096].map(|it| format!(".retry.{it}"));
            for suffix in retries.iter().map(String::as_str).chain([""]) {
                let name = format!("{}{suffix}", self.name);
                let queue = channel.queue_declare(name.into(), passive, Default::default()).await?;
                messages += u64::from(queue.message_count());
            }
            Ok(messages)
        })
    }

    fn take_dead_letters(&self) -> Vec<(String, String)> {
        self.with_channel(async |channel| {
            let queue = format!("{}.dead", self.name);
            let options = BasicGetOptions { no_ack: true };
            let mut letters = Vec::new();
            while let Some(letter) = channel.basic_get(queue.as_str().into(), options).await? {
                let headers = letter.properties.headers().as_ref().unwrap().inner();
                let error = headers["error"].as_long_string().unwrap().to_string();
                letters.push((String::from_utf8(letter.delivery.data)?, error));
            }
            Ok(letters)
        })
    }
}
