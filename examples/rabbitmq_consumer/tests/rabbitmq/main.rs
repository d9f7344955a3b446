//! Runs the program against a real RabbitMQ, on tokio and on smol.

#![cfg(unix)]
#![allow(clippy::unwrap_used, reason = "a test may fail")]

#[path = "../../../orders/tests/harness/mod.rs"]
mod harness;
mod server;

use std::thread;

use harness::scenarios::{self, Queue, Table, interrupt, stat};
use server::{RabbitQueue, Server};

const RUNTIMES: [&str; 2] = ["tokio", "smol"];

#[test]
#[ignore = "needs rabbitmq-server"]
fn each_order_is_stored_once_or_becomes_a_dead_letter() {
    on_each_runtime(scenarios::slow_failing_and_malformed_orders);
}

#[test]
#[ignore = "needs rabbitmq-server"]
fn ctrl_c_neither_loses_nor_duplicates_an_order() {
    on_each_runtime(scenarios::ctrl_c_and_a_second_run);
}

#[test]
#[ignore = "needs rabbitmq-server"]
fn a_killed_consumer_loses_no_order() {
    on_each_runtime(scenarios::kill_and_a_second_run);
}

#[test]
#[ignore = "needs rabbitmq-server"]
fn a_run_continues_after_a_restart_and_after_an_outage_of_35_s() {
    let mut server = Server::new();
    let queues = RUNTIMES.map(|runtime| server.queue(runtime));
    scenarios::restart_and_outage(&mut server, &queues);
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

/// The runtimes share a server, because it is slow to start.
fn on_each_runtime(scenario: fn(&RabbitQueue)) {
    let server = Server::new();
    thread::scope(|scope| {
        for runtime in RUNTIMES {
            let queue = server.queue(runtime);
            let thread = thread::Builder::new().name(runtime.into());
            thread.spawn_scoped(scope, move || scenario(&queue)).unwrap();
        }
    });
}
