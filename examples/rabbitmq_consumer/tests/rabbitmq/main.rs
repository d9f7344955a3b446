//! Runs the program against a real RabbitMQ, on tokio and on smol.
//!
//! `MTAIO_RABBITMQ_BIN` selects a directory with `rabbitmq-server`, `rabbitmqctl` and Erlang.

#![cfg(unix)]
#![allow(clippy::unwrap_used, reason = "a test may fail")]

#[path = "../../src/message.rs"]
mod message;
#[path = "../../src/publisher.rs"]
mod publisher;
#[path = "../../src/queues.rs"]
mod queues;
#[path = "../../src/rabbit.rs"]
mod rabbit;

mod copies;
mod delivery_limit;
mod queue;
mod server;
mod slow;
mod upgrade;

use std::thread;

use mtaio_test::consumers::{self, Queue, Table, interrupt, stat};
use queue::RabbitQueue;
use server::Server;

const RUNTIMES: [&str; 2] = ["tokio", "smol"];

type Scenario = fn(&RabbitQueue);

#[test]
#[ignore = "needs rabbitmq-server"]
fn each_order_is_stored_once_or_becomes_a_dead_letter() {
    on_each_runtime(consumers::slow_failing_and_malformed_orders);
}

#[test]
#[ignore = "needs rabbitmq-server"]
fn a_signal_neither_loses_nor_duplicates_an_order() {
    on_each_runtime(|queue| {
        consumers::ctrl_c_and_a_second_run(queue);
        consumers::sigterm_while_a_call_hangs(queue);
    });
}

#[test]
#[ignore = "needs rabbitmq-server"]
fn a_killed_consumer_loses_no_order() {
    on_each_runtime(consumers::kill_and_a_second_run);
}

#[test]
#[ignore = "needs rabbitmq-server"]
fn a_crash_counts_as_an_attempt() {
    on_each_runtime(|queue| {
        let table = Table::new();
        let mut first = table.consume(queue);
        let failing = r#"{"id": 1, "delay_ms": 1000, "fails": "always"}"#;
        queue.publish(vec![failing.into(), r#"{"id": 0}"#.into()]);
        table.wait_for(1, &mut first);
        first.stop("KILL");

        let mut second = table.consume(queue);
        second.run_until("there is a dead letter", |_| !queue.take_dead_letters().is_empty());
        interrupt(&mut second);
        assert!(stat(&second, "retried") < 4, "it should have fewer than 5 attempts left");
    });
}

#[test]
#[ignore = "needs rabbitmq-server"]
fn the_delivery_limit_deletes_no_message() {
    on_one_server(&[
        ("failed-starts", delivery_limit::failed_starts_use_up_no_deliveries),
        ("redeliveries", delivery_limit::a_message_outlasts_many_redeliveries),
    ]);
}

#[test]
#[ignore = "needs rabbitmq-server"]
fn retries_are_intact_and_on_time_even_across_a_deploy() {
    on_one_server(&[
        ("properties", copies::copies_keep_their_properties_and_routing_key),
        ("delays", copies::a_long_delay_does_not_hold_up_a_short_one),
        ("deleted", copies::a_deleted_queue_loses_no_copy),
        ("own-limit", upgrade::a_queue_may_have_its_own_limit),
        ("upgrade", upgrade::an_upgrade_delivers_the_waiting_retries),
        ("rollback", upgrade::a_rollback_delivers_the_waiting_retries),
    ]);
}

fn on_each_runtime(scenario: Scenario) {
    let server = Server::new();
    side_by_side(RUNTIMES.map(|runtime| (server.queue(runtime, runtime), scenario)));
}

/// Gives each scenario a queue with that name.
fn on_one_server(scenarios: &[(&str, Scenario)]) {
    let server = Server::new();
    side_by_side(scenarios.iter().map(|&(name, scenario)| (server.queue(name, "tokio"), scenario)));
}

/// Scenarios share a server, because it is slow to start.
fn side_by_side(runs: impl IntoIterator<Item = (RabbitQueue, Scenario)>) {
    thread::scope(|scope| {
        for (queue, scenario) in runs {
            let thread = thread::Builder::new().name(queue.name.clone());
            thread.spawn_scoped(scope, move || scenario(&queue)).unwrap();
        }
    });
}
