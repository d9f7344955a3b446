//! Runs each component through each everyday mistake, and checks that it returns or logs the cause.
//!
//! A row of [`table`] is a mistake, and a cell is one component with that mistake, on a new server.
//! No warning may quote the user's keys or values, which all contain [`SECRET`].
//!
//! The gate runs the table on the simulated server, and `.ci/run mistakes` on real ones.

mod components;
mod programs;
mod table;

use std::pin::pin;
use std::time::Duration;

use futures_util::future::{Either, LocalBoxFuture, select};
use mtaio::cache::CacheNode;
use mtaio::{DynRuntime, Runtime, RuntimeExt};
use mtaio_redis::{Endpoint, RedisBuilder, RedisNode};
use mtaio_test::log::{Recorder, set_subscriber};

use crate::common::hosts::patient;

const SECRET: &str = "secret";

/// The `max_size` of [`Client::small_node`].
const SMALL_SIZE: usize = 16 << 10;

/// How long a component may take to report a cause. The slowest warning comes after a minute.
const REPORT_WITHIN: Duration = Duration::from_secs(150);

/// How long to wait for further warnings, which must not quote a secret either.
const LINGER: Duration = Duration::from_millis(100);

/// A row of the table.
struct Mistake {
    name: &'static str,
    setup: Setup,
    components: &'static [Component],
    /// Text that the error or a warning must contain. `None` if the components must work, without
    /// any warning.
    cause: Option<&'static str>,
}

/// How a mistake is made. In commands, `{key}` is the component's key, and `{port}` the server's.
#[derive(Clone, Copy)]
#[allow(dead_code, reason = "each kind of server reads only its own fields")]
pub(crate) enum Setup {
    /// The server is fine.
    Nothing,
    /// The client logs in as a user that the server doesn't know.
    WrongLogin,
    /// An operator runs these commands.
    Commands(&'static [&'static str]),
    /// The simulated server lacks these commands. It rejects the client's commands instead.
    Emulated(&'static [&'static str], Rejection),
    /// Like `Commands`, for what the simulated server can't show.
    RealOnly(&'static [&'static str]),
    /// Like `Emulated`, for what no command can set up on a real server.
    SimulatedOnly(Rejection),
}

/// The commands that the simulated server rejects, and its error. In that, `{arguments}` stands for
/// the command's arguments.
#[derive(Clone, Copy)]
#[allow(dead_code, reason = "a real server has its own errors")]
pub(crate) enum Rejection {
    /// All commands, except for those that set up a connection.
    All(&'static str),
    Subscribe(&'static str),
}

/// A column of the table: a small program that uses a component once.
#[derive(Clone, Copy)]
struct Component {
    name: &'static str,
    /// A key on the server that the program uses.
    key: &'static str,
    /// It may run forever if it keeps failing, as workers do.
    run: fn(&Client) -> LocalBoxFuture<'_, anyhow::Result<()>>,
}

/// What a program has to work with.
struct Client {
    rt: DynRuntime,
    node: RedisNode,
    /// A node for the same server, with a `max_size` of [`SMALL_SIZE`].
    small_node: RedisNode,
}

/// A new server, real or simulated.
pub(crate) trait Server {
    fn rt(&self) -> DynRuntime;

    fn endpoint(&self) -> Endpoint;

    fn connect(&self, builder: RedisBuilder) -> RedisNode;

    /// Changes the server, for a component that uses `key`.
    fn set_up(&self, setup: Setup, key: &str);
}

/// One component with one mistake.
#[derive(Clone, Copy)]
pub(crate) struct Cell {
    mistake: &'static Mistake,
    component: &'static Component,
}

/// Checks each cell that `applies` to a kind of server, and lists all that fail.
pub(crate) fn check_table(applies: fn(Setup) -> bool, check: impl Fn(Cell) -> Result<(), String>) {
    let mut checked = 0;
    let mut failures = Vec::new();
    for mistake in table::MISTAKES.iter().filter(|mistake| applies(mistake.setup)) {
        for component in mistake.components {
            checked += 1;
            if let Err(failure) = check(Cell { mistake, component }) {
                failures.push(format!("{} with {}: {failure}", component.name, mistake.name));
            }
        }
    }

    assert!(checked > 100, "only {checked} cells apply");
    assert!(failures.is_empty(), "{} of {checked} cells:\n{}", failures.len(), failures.join("\n"));
}

impl Cell {
    /// Runs the cell. Its runtime must run all tasks on this thread, whose warnings are recorded.
    pub(crate) async fn check(self, server: &impl Server) -> Result<(), String> {
        let log = Recorder::warnings();
        let _guard = set_subscriber(log.clone());
        let client = self.prepare(server).await;

        let error = self.run(&client, &log).await.err();
        client.rt.sleep(LINGER).await;

        let warnings = warnings(&log);
        let seen = format!("error: {error:?}, warnings: {warnings:?}");
        if warnings.contains(SECRET) {
            return Err(format!("a warning quotes a key or value; {seen}"));
        }
        match self.mistake.cause {
            None if error.is_none() && warnings.is_empty() => Ok(()),
            None => Err(format!("expected it to work; {seen}")),
            Some(_) if self.names_cause(&warnings) => Ok(()),
            Some(_) if error.is_some_and(|error| self.names_cause(&error)) => Ok(()),
            Some(cause) => Err(format!("expected {cause:?}; {seen}")),
        }
    }

    /// Gives the server a backlog, and then makes the mistake.
    async fn prepare(self, server: &impl Server) -> Client {
        let rt = server.rt();
        let producer = server.connect(patient(server.endpoint()));
        components::add_backlog(&rt, &producer).await.expect("a new server should work");
        server.set_up(self.mistake.setup, self.component.key);

        let endpoint = match self.mistake.setup {
            Setup::WrongLogin => server.endpoint().with_login("app", "secret-password"),
            _ => server.endpoint(),
        };
        let node = server.connect(patient(endpoint.clone()));
        let small_node = server.connect(patient(endpoint).max_size(SMALL_SIZE));

        // Connect in advance, so that a slow connect doesn't use up a component's timeout.
        let _may_fail = node.ping().await;
        Client { rt, node, small_node }
    }

    /// Runs the program until it has returned or logged the cause. Returns its error, if any.
    async fn run(self, client: &Client, log: &Recorder) -> Result<(), String> {
        let logged = pin!(async {
            let deadline = client.rt.now() + REPORT_WITHIN;
            while !self.names_cause(&warnings(log)) && client.rt.now() < deadline {
                client.rt.sleep(LINGER).await;
            }
        });

        match select((self.component.run)(client), logged).await {
            Either::Left((result, logged)) => {
                let result = result.map_err(|error| format!("{error:#}"));
                let has_returned_cause = result.as_ref().is_err_and(|text| self.names_cause(text));
                if self.mistake.cause.is_some() && !has_returned_cause {
                    // A background task may still log it.
                    logged.await;
                }
                result
            }
            Either::Right(_) => Err("still running".to_owned()),
        }
    }

    fn names_cause(self, text: &str) -> bool {
        self.mistake.cause.is_some_and(|cause| text.contains(cause))
    }
}

fn warnings(log: &Recorder) -> String {
    log.fields().join(" ")
}
