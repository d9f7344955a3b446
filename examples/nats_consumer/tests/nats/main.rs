//! Runs the program against a real `nats-server`.

#![cfg(unix)]
#![allow(clippy::unwrap_used, reason = "a test may fail")]

#[path = "../../src/nats.rs"]
mod nats;

mod dead_letters;
mod limits;
mod server;

use mtaio_test::consumers::{self, Queue, Table, interrupt, orders, stat};
use server::Server;

const SHORT_LEASE_SECS: u32 = 3;

#[test]
#[ignore = "needs nats-server"]
fn each_order_is_stored_once_or_becomes_a_dead_letter() {
    // The slow order takes 12 s, so it needs renewals. With a shorter lease, a stalled machine
    // would cause duplicates.
    consumers::slow_failing_and_malformed_orders(&Server::new().stream(10));
}

#[test]
#[ignore = "needs nats-server"]
fn a_database_outage_of_30_s_makes_no_dead_letter() {
    consumers::database_outage(&Server::new().stream(30));
}

#[test]
#[ignore = "needs nats-server"]
fn ctrl_c_neither_loses_nor_duplicates_an_order() {
    consumers::ctrl_c_and_a_second_run(&Server::new().stream(30));
}

#[test]
#[ignore = "needs nats-server"]
fn sigterm_leaves_an_order_that_hangs_with_the_broker() {
    consumers::sigterm_while_a_call_hangs(&Server::new().stream(30));
}

#[test]
#[ignore = "needs nats-server"]
fn a_killed_consumer_loses_no_order() {
    consumers::kill_and_a_second_run(&Server::new().stream(SHORT_LEASE_SECS));
}

#[test]
#[ignore = "needs nats-server"]
fn a_run_continues_after_a_restart_and_after_an_outage_of_35_s() {
    let mut server = Server::new();
    let stream = server.stream(SHORT_LEASE_SECS);
    consumers::restart_and_outage(&mut server, &[stream]);
}

#[test]
#[ignore = "needs nats-server"]
fn a_consumer_that_is_frozen_past_its_lease_reports_the_loss_and_recovers() {
    let server = Server::new();
    let stream = server.stream(SHORT_LEASE_SECS);
    let table = Table::new();

    let mut frozen = table.consume(&stream);
    stream.publish(orders(0..450));
    table.wait_for(1, &mut frozen);
    frozen.signal("STOP");

    let mut other = table.consume(&stream);
    table.wait_for(450, &mut other);
    frozen.signal("CONT");
    interrupt(&mut other);

    stream.publish(orders(450..500));
    table.wait_for(500, &mut frozen);
    interrupt(&mut frozen);

    table.assert_complete(500, &stream);
    assert!(stat(&frozen, "lost") > 0, "it should count its lost leases");
    let is_warning = |line: &str| line.contains("WARN") && line.contains("lease");
    assert!(frozen.output().lines().any(is_warning), "it should log its lost leases");
}

#[test]
#[ignore = "needs nats-server"]
fn a_message_of_the_maximum_size_can_become_a_dead_letter() {
    let server = Server::new();
    let stream = server.stream(30);
    let table = Table::new();
    let mut consumer = table.consume(&stream);

    let body = "x".repeat(1024 * 1024);
    stream.publish(vec![body.clone()]);
    let expected = (body, String::new());
    consumer.run_until("it is a dead letter", |_| stream.take_dead_letters().contains(&expected));
}

#[test]
#[ignore = "needs nats-server"]
fn an_idle_consumer_logs_an_outage() {
    let server = Server::new();
    let table = Table::new();
    let mut consumer = table.consume(&server.stream(30));

    drop(server);
    consumer.wait_for_output("no response to a fetch");
}
