//! The scenarios of the release tier.

use mtaio_test::consumers::{self, Queue, Table, interrupt, orders, stat};

use crate::RUNTIMES;
use crate::queue::MANY_DELIVERIES;
use crate::server::Server;

#[test]
#[ignore = "needs rabbitmq-server"]
fn a_run_continues_after_a_restart_and_after_an_outage_of_35_s() {
    let mut server = Server::new();
    let retries = server.queue("retries", "tokio");
    let table = Table::new();
    let mut consumer = table.consume(&retries);

    let queues = RUNTIMES.map(|runtime| server.queue(runtime, runtime));
    consumers::restart_and_outage(&mut server, &queues);

    // This needs the connection for copies too.
    retries.publish(vec![r#"{"id": 0, "fails": "once"}"#.into()]);
    table.wait_for(1, &mut consumer);
    interrupt(&mut consumer);
    assert_eq!(stat(&consumer, "retried"), 1);
}

#[test]
#[ignore = "needs rabbitmq-server"]
fn a_database_outage_of_30_s_makes_no_dead_letter() {
    consumers::database_outage(&Server::new().queue("orders", "tokio"));
}

#[test]
#[ignore = "needs rabbitmq-server"]
fn a_retry_does_not_stop_the_consumer_during_a_memory_alarm() {
    let server = Server::new();
    let queue = server.queue("orders", "smol");
    queue.declare();
    queue.publish(vec![r#"{"id": 500, "fails": "once"}"#.into()]);
    queue.publish(orders(0..500));

    server.control("rabbitmqctl set_vm_memory_high_watermark absolute 1MB");
    let table = Table::new();
    let mut consumer = table.consume(&queue);
    table.wait_for(500, &mut consumer);
    consumer.wait_for_output("RabbitMQ has a memory or disk alarm");

    server.control("rabbitmqctl set_vm_memory_high_watermark 0.9");
    table.wait_for(501, &mut consumer);
    interrupt(&mut consumer);
    table.assert_complete(501, &queue);
}

#[test]
#[ignore = "needs rabbitmq-server"]
fn calls_may_take_a_tenth_of_the_consumer_timeout() {
    let server = Server::with_settings("{consumer_timeout, 60000}, {channel_tick_interval, 500}");
    let queue = server.queue("orders", "tokio");
    let table = Table::new();
    let mut consumer = table.consume(&queue);

    queue.publish((0..256).map(|id| format!(r#"{{"id": {id}, "delay_ms": 6000}}"#)).collect());
    table.wait_for(256, &mut consumer);
    interrupt(&mut consumer);

    table.assert_complete(256, &queue);
    assert_eq!(stat(&consumer, "fetched"), 256, "no message should be redelivered");
}

#[test]
#[ignore = "needs rabbitmq-server"]
fn the_suggested_policy_lifts_the_limit_of_existing_queues() {
    let server = Server::new();
    let queue = server.queue("orders", "tokio");
    queue.declare_as_before();
    let table = Table::new();
    let mut consumer = table.consume(&queue);
    interrupt(&mut consumer);

    for line in consumer.output().lines() {
        if let Some(start) = line.find("rabbitmqctl") {
            server.control(&line[start..]);
        }
    }

    for suffix in ["", ".dead"] {
        queue.send("", &format!("orders{suffix}"), "{}", Default::default());
        for _ in 0..MANY_DELIVERIES {
            assert_eq!(queue.inspect(suffix).data, b"{}");
        }
    }
}
