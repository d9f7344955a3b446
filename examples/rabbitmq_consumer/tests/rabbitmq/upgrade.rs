//! Queues that exist already, such as those of the program in commit a9303886.

use std::time::Duration;

use lapin::BasicProperties;
use lapin::options::QueueDeclareOptions;
use lapin::types::{AMQPValue, FieldTable};
use mtaio::pipeline::{Broker, Reply};
use mtaio_test::consumers::{Queue, Table, interrupt, stat};

use crate::copies::next;
use crate::queue::RabbitQueue;

pub(crate) fn an_upgrade_delivers_the_waiting_retries(queue: &RabbitQueue) {
    queue.declare_as_before();
    let mut headers = FieldTable::default();
    headers.insert("attempt".into(), AMQPValue::LongLongInt(5));
    let retry = BasicProperties::default().with_headers(headers).with_expiration("3000".into());
    for body in [r#"{"id": 0}"#, r#"{"id": 1, "fails": "always"}"#] {
        queue.send("", &format!("{}.retry", queue.name), body, retry.clone());
    }

    let table = Table::new();
    let mut consumer = table.consume(queue);
    table.wait_for(1, &mut consumer);
    consumer.run_until("there is a dead letter", |_| !queue.take_dead_letters().is_empty());
    interrupt(&mut consumer);

    assert_eq!(stat(&consumer, "retried"), 0, "the fifth attempt should be the last");
    assert_eq!(consumer.output().matches("rabbitmqctl set_policy").count(), 2);
}

pub(crate) fn a_rollback_delivers_the_waiting_retries(queue: &RabbitQueue) {
    queue.declare_as_before();
    queue.publish(vec!["{}".into()]);
    queue.with_broker(async |broker| {
        broker.reply(&next(broker).await?, Reply::Retry(Duration::from_secs(3))).await
    });

    queue.declare_as_before();
    let retry = queue.inspect("");
    let headers = retry.properties.headers().as_ref().unwrap().inner();
    assert_eq!((&retry.data[..], &headers["attempt"]), (&b"{}"[..], &AMQPValue::LongLongInt(2)));
}

pub(crate) fn a_queue_may_have_its_own_limit(queue: &RabbitQueue) {
    queue.with_channel(async |channel| {
        let mut table = FieldTable::default();
        table.insert("x-queue-type".into(), AMQPValue::LongString("quorum".into()));
        table.insert("x-delivery-limit".into(), AMQPValue::LongInt(100));
        let name = queue.name.as_str().into();
        Ok(channel.queue_declare(name, QueueDeclareOptions::durable(), table).await?)
    });
    queue.publish(vec![r#"{"id": 0}"#.into()]);

    let table = Table::new();
    let mut consumer = table.consume(queue);
    table.wait_for(1, &mut consumer);
    assert!(consumer.output().contains("exists with its own `x-delivery-limit`"));
}
