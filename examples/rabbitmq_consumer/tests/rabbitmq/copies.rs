//! Retries and dead letters, which are copies of a message.

use std::time::Duration;

use anyhow::Result;
use futures_util::future::join_all;
use lapin::message::Delivery;
use lapin::types::{AMQPValue, FieldTable};
use lapin::{BasicProperties, Connection};
use mtaio::pipeline::{Broker, Failure, Reply};
use mtaio_test::consumers::Queue;

use crate::message::Message;
use crate::queue::{Client, RabbitQueue};

pub(crate) fn copies_keep_their_properties_and_routing_key(queue: &RabbitQueue) {
    queue.declare();
    queue.with_channel(async |channel| {
        let (options, arguments) = Default::default();
        let name = queue.name.as_str().into();
        Ok(channel.queue_bind(name, "amq.topic".into(), "eu.*".into(), options, arguments).await?)
    });

    let kept = BasicProperties::default()
        .with_app_id("shop".into())
        .with_content_encoding("identity".into())
        .with_content_type("application/json".into())
        .with_correlation_id("cart-3".into())
        .with_delivery_mode(2)
        .with_message_id("order-7".into())
        .with_priority(3)
        .with_reply_to("receipts".into())
        .with_timestamp(1_700_000_000)
        .with_type("order".into());
    let cc = AMQPValue::FieldArray(vec![text(&queue.name)].into());
    let mut headers = FieldTable::default();
    headers.insert("tenant".into(), text("acme"));
    headers.insert("CC".into(), cc.clone());
    let all = kept.clone().with_expiration("3600000".into()).with_user_id("guest".into());
    queue.send("amq.topic", "eu.new", "{}", all.with_headers(headers));

    let assert_intact = |copy: &Delivery| {
        let headers = copy.properties.headers().clone().unwrap();
        assert_eq!(copy.properties, kept.clone().with_headers(headers.clone()));
        for (name, value) in [
            ("tenant", text("acme")),
            ("original-cc", cc.clone()),
            ("original-exchange", text("amq.topic")),
            ("original-expiration", text("3600000")),
            ("original-routing-key", text("eu.new")),
            ("original-user-id", text("guest")),
        ] {
            assert_eq!(headers.inner().get(name), Some(&value), "{name}");
        }
    };
    queue.with_broker(async |broker| {
        let mut message = next(broker).await?;
        for attempt in [2, 3] {
            broker.reply(&message, Reply::Retry(Duration::from_millis(10))).await?;
            message = next(broker).await?;

            let Delivery { exchange, routing_key, .. } = &message.delivery;
            assert_eq!((exchange.as_str(), routing_key.as_str()), ("amq.topic", "eu.new"));
            assert_eq!(broker.attempt(&message), attempt);
            assert_intact(&message.delivery);
        }
        broker.reply(&message, Reply::Dead(&Failure::new("no price"))).await
    });

    assert_intact(&queue.inspect(".dead"));
    assert_eq!(queue.backlog(), 0, "`CC` should add no copy");
}

pub(crate) fn a_long_delay_does_not_hold_up_a_short_one(queue: &RabbitQueue) {
    const DELAYS: [u64; 4] = [100_000, 30 * 60, 10 * 60, 1];
    queue.declare();
    queue.publish(DELAYS.iter().map(u64::to_string).collect());

    let first = queue.with_broker(async |broker| {
        for seconds in DELAYS {
            let message = next(broker).await?;
            broker.reply(&message, Reply::Retry(Duration::from_secs(seconds))).await?;
        }
        next(broker).await
    });
    assert_eq!(first.delivery.data, b"1");
}

pub(crate) fn a_deleted_queue_loses_no_copy(queue: &RabbitQueue) {
    queue.declare();
    queue.publish((0..200).map(|id| id.to_string()).collect());

    queue.with_broker(async |broker| {
        let dead = format!("{}.dead", queue.name);
        let connection = Connection::connect(&queue.url, Default::default()).await?;
        connection.create_channel().await?.queue_delete(dead.into(), Default::default()).await?;

        let mut messages = Vec::new();
        for _ in 0..200 {
            messages.push(next(broker).await?);
        }

        // The returned dead letters arrive among the confirmations of the retries.
        let failure = &Failure::new("malformed");
        let replies = messages.iter().enumerate().map(|(id, message)| async move {
            let retry = Reply::Retry(Duration::from_hours(1));
            let reply = if id % 10 == 9 { Reply::Dead(failure) } else { retry };
            while broker.reply(message, reply).await.is_err() {
                assert!(id % 10 == 9, "a retry should be stored");
            }
        });
        join_all(replies).await;
        Ok(())
    });

    assert_eq!((queue.take_dead_letters().len(), queue.backlog()), (20, 180));
}

pub(crate) async fn next(broker: &Client) -> Result<Message> {
    Ok(broker.fetch(1).await?.remove(0))
}

fn text(value: &str) -> AMQPValue {
    AMQPValue::LongString(value.into())
}
