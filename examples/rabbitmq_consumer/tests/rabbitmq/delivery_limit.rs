//! RabbitMQ 4 deletes a message after 20 redeliveries, unless its queue has another limit.

use mtaio_test::consumers::{Queue, Table, interrupt};

use crate::queue::{MANY_DELIVERIES, RabbitQueue};

pub(crate) fn failed_starts_use_up_no_deliveries(queue: &RabbitQueue) {
    queue.declare_as_before(); // These queues still have the limit.
    queue.publish((0..1_000).map(|id| format!(r#"{{"id": {id}}}"#)).collect());

    for _ in 0..MANY_DELIVERIES {
        let output = queue.consumer().arg("/dev/null/rows").output().unwrap();
        let error = String::from_utf8_lossy(&output.stderr);
        assert!(error.contains("can't create"), "it should connect, and then fail: {error}");
    }
    assert_eq!(queue.backlog(), 1_000);

    let table = Table::new();
    let mut consumer = table.consume(queue);
    table.wait_for(1_000, &mut consumer);
    interrupt(&mut consumer);
    table.assert_complete(1_000, queue);
}

pub(crate) fn a_message_outlasts_many_redeliveries(queue: &RabbitQueue) {
    queue.declare();
    queue.publish(vec![r#"{"id": 0}"#.into()]);
    for _ in 0..MANY_DELIVERIES {
        queue.inspect("");
    }

    let table = Table::new();
    let mut consumer = table.consume(queue);
    let letter = (0..MANY_DELIVERIES).map(|_| queue.inspect(".dead")).collect::<Vec<_>>().pop();
    let mut dead = Vec::new();
    consumer.run_until("the dead letter is back", |_| {
        dead = queue.take_dead_letters();
        !dead.is_empty()
    });

    assert!(dead[0].1.contains("`max_deliveries` is 15"), "{dead:?}");
    assert!(!consumer.output().contains("set_policy"), "new queues should need no policy");

    // A replay keeps the headers, including the count of those inspections.
    queue.send("", &queue.name, r#"{"id": 0}"#, letter.unwrap().properties);
    table.wait_for(1, &mut consumer);
}
