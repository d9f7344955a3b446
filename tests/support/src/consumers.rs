//! The scenarios that the NATS and RabbitMQ examples must both pass.

#![allow(clippy::disallowed_methods, reason = "real processes run in real time")]

use std::ops::Range;
use std::process::Command;
use std::time::Duration;
use std::{fs, thread};

use crate::TempDir;
use crate::process::{Process, wait_until};

/// A queue on a running broker.
pub trait Queue {
    /// The command for a consumer, without its last argument, the table's folder.
    fn consumer(&self) -> Command;

    /// Returns once the broker has stored the messages.
    fn publish(&self, bodies: Vec<String>);

    /// The number of messages that are neither finished nor dead, while no consumer runs.
    fn backlog(&self) -> u64;

    /// Removes the dead letters, and returns the body and the error of each.
    fn take_dead_letters(&self) -> Vec<(String, String)>;
}

/// A broker that keeps its data and its address when it restarts.
pub trait Restart {
    fn stop(&mut self, signal: &str);
    fn start(&mut self);
}

pub fn slow_failing_and_malformed_orders(queue: &impl Queue) {
    let table = Table::new();
    let mut consumer = table.consume(queue);
    let order = |id| match id {
        0 => r#"{"id": 0, "delay_ms": 12000}"#.to_owned(),
        1 => r#"{"id": 1, "fails": "hangs_once"}"#.to_owned(),
        100 | 200 => format!(r#"{{"id": {id}, "fails": "once"}}"#),
        498 | 499 => format!(r#"{{"id": {id}, "fails": "always"}}"#),
        // Its error quotes it, and would be too large for a header.
        500 => format!("{:?}", "x".repeat(600_000)),
        _ => format!(r#"{{"id": {id}, "delay_ms": 10}}"#),
    };
    queue.publish((0..501).map(order).collect());

    table.wait_for(498, &mut consumer);
    let mut dead = Vec::new();
    consumer.run_until("there are 3 dead letters", |_| {
        dead.extend(queue.take_dead_letters());
        dead.len() >= 3
    });
    interrupt(&mut consumer);

    table.assert_complete(498, queue);
    assert_eq!(inserts(&consumer), 498);
    // The count of deliveries sometimes skips a number on NATS 2.9, which costs an attempt.
    let retries = stat(&consumer, "retried");
    assert!((3 + 2..=3 + 2 * 4).contains(&retries), "expected up to 4 retries each, got {retries}");
    wait_until("every message is acknowledged", || queue.backlog() == 0);

    dead.sort();
    let (bodies, errors): (Vec<_>, Vec<_>) = dead.into_iter().unzip();
    assert!(bodies == [500, 498, 499].map(order), "the dead letters should keep their bodies");
    for (error, cause) in errors.iter().zip(["malformed order", "order 498", "order 499"]) {
        assert!(error.contains(cause), "{error:?} should mention {cause:?}");
    }

    let output = consumer.output();
    let logged = Vec::from_iter(output.lines().filter(|line| line.contains("dead letter in ")));
    for cause in ["malformed order", "order 498", "order 499"] {
        assert!(logged.iter().any(|line| line.contains(cause)), "{cause:?} should be logged");
    }
    assert!(logged.iter().all(|line| line.len() < 2_000), "a long error should be truncated");
}

/// The consumer has its default settings, as in production.
pub fn database_outage(queue: &impl Queue) {
    let table = Table::new();
    let mut consumer = table.start(queue.consumer().env_remove("MAX_ATTEMPTS"));

    let rows = table.0.join("rows");
    fs::remove_dir(&rows).unwrap();
    for second in 0..30 {
        queue.publish(orders(5 * second..5 * (second + 1)));
        thread::sleep(Duration::from_secs(1));
    }
    assert_eq!(queue.take_dead_letters(), []);
    fs::create_dir(&rows).unwrap();

    table.wait_for(150, &mut consumer);
    interrupt(&mut consumer);
    table.assert_complete(150, queue);
    assert!(stat(&consumer, "retried") > 0, "the outage should fail some inserts");
}

pub fn ctrl_c_and_a_second_run(queue: &impl Queue) {
    assert_eq!(two_runs(queue, interrupt), 500, "each order should be inserted once");
    wait_until("every message is acknowledged", || queue.backlog() == 0);
}

pub fn sigterm_while_a_call_hangs(queue: &impl Queue) {
    let table = Table::new();
    let mut consumer = table.consume(queue);
    queue.publish(vec![r#"{"id": 10, "delay_ms": 3600000}"#.to_owned()]);
    queue.publish(orders(0..10));
    table.wait_for(10, &mut consumer);

    let status = consumer.stop("TERM");
    assert!(status.success(), "a shutdown that loses nothing should succeed, got {status}");
    table.assert_complete(10, queue);
    wait_until("only the unfinished order is left", || queue.backlog() == 1);
}

pub fn kill_and_a_second_run(queue: &impl Queue) {
    two_runs(queue, |consumer| assert!(!consumer.stop("KILL").success()));
}

/// Stops a busy consumer, lets another one finish, and returns their number of inserts.
fn two_runs(queue: &impl Queue, stop: fn(&mut Process)) -> usize {
    let table = Table::new();
    let mut first = table.consume(queue);
    queue.publish(orders(0..500));
    table.wait_for(50, &mut first);
    stop(&mut first);

    let mut second = table.consume(queue);
    table.wait_for(500, &mut second);
    interrupt(&mut second);

    table.assert_complete(500, queue);
    inserts(&first) + inserts(&second)
}

/// One consumer of each queue runs through a graceful restart, and then through a crash.
pub fn restart_and_outage(server: &mut impl Restart, queues: &[impl Queue]) {
    let start = |queue| {
        let table = Table::new();
        (queue, table.consume(queue), table)
    };
    let mut runs: Vec<_> = queues.iter().map(start).collect();

    for (first, signal, outage) in [(0, "TERM", 0), (500, "KILL", 35)] {
        for queue in queues {
            queue.publish(orders(first..first + 450));
        }
        for (_, consumer, table) in &mut runs {
            table.wait_for(first + 50, consumer);
        }

        server.stop(signal);
        thread::sleep(Duration::from_secs(outage));
        server.start();

        // However late the server stopped, only a consumer that has reconnected gets these.
        for (queue, consumer, table) in &mut runs {
            queue.publish(orders(first + 450..first + 500));
            table.wait_for(first + 500, consumer);
        }
    }

    for (queue, consumer, table) in &mut runs {
        interrupt(consumer);
        table.assert_complete(1_000, *queue);
    }
}

/// Orders that a consumer processes at 80 a second.
pub fn orders(ids: Range<usize>) -> Vec<String> {
    ids.map(|id| format!(r#"{{"id": {id}, "delay_ms": 200}}"#)).collect()
}

/// Stops a consumer with Ctrl-C.
pub fn interrupt(consumer: &mut Process) {
    let status = consumer.stop("INT");
    assert!(status.success(), "the consumer should exit successfully, got {status}");
}

/// A field of the stats that a consumer prints when it stops.
pub fn stat(consumer: &Process, field: &str) -> u64 {
    let output = consumer.output();
    let (_, stats) = output.split_once("BrokerStats").unwrap();
    let (_, value) = stats.split_once(&format!(" {field}: ")).unwrap();
    value.split([',', ' ']).next().unwrap().parse().unwrap()
}

/// Includes the duplicates, which the table hides.
fn inserts(consumer: &Process) -> usize {
    consumer.output().matches("stored order").count()
}

/// The table that consumers write to.
#[derive(Default)]
pub struct Table(TempDir);

impl Table {
    pub fn new() -> Self {
        Self::default()
    }

    /// Starts a consumer that makes five attempts, and waits until it has created the queue.
    pub fn consume(&self, queue: &impl Queue) -> Process {
        self.start(queue.consumer().env("MAX_ATTEMPTS", "5"))
    }

    fn start(&self, command: &mut Command) -> Process {
        let mut consumer = Process::spawn(command.arg(self.0.join("rows")));
        consumer.wait_for_output("waiting for orders");
        consumer
    }

    pub fn wait_for(&self, rows: usize, consumer: &mut Process) {
        consumer.run_until(&format!("there are {rows} rows"), |_| self.ids().len() >= rows);
    }

    /// Checks that exactly the orders `0..rows` are stored, and that there is no new dead letter.
    pub fn assert_complete(&self, rows: usize, queue: &impl Queue) {
        assert_eq!(self.ids(), Vec::from_iter(0..rows));
        assert_eq!(queue.take_dead_letters(), []);
    }

    fn ids(&self) -> Vec<usize> {
        let names = fs::read_dir(self.0.join("rows")).unwrap().map(|row| row.unwrap().file_name());
        let mut ids: Vec<_> = names.map(|name| name.to_str().unwrap().parse().unwrap()).collect();
        ids.sort_unstable();
        ids
    }
}
