//! The notifications on a schema's channel.

use crate::database::Database;
use crate::driver::Param;

/// PostgreSQL's limit for identifiers.
const MAX_NAME_LENGTH: usize = 63;

/// A client that doesn't know this word treats the notification as a push in a transaction.
const HELP: &str = "help";

/// A client that doesn't know this word treats it as another instance's queue, and polls.
const POLL: &str = "poll";

/// Sends `$2` on the channel `$1`, without waiting for the disk. Like `mtaio._wake`, it leaves half
/// of the server's notification queue free.
const NOTIFY: &str = "select case when pg_catalog.pg_notification_queue_usage() < 0.5 then (\
    select null::bytea from pg_catalog.set_config('synchronous_commit', 'off', true), \
    pg_catalog.pg_notify(pg_catalog.convert_from($1, 'UTF8'), pg_catalog.convert_from($2, 'UTF8'))) end";

/// The names of queues are in the hex format.
#[derive(Clone, Copy)]
pub(super) enum Message<'a> {
    /// A commit has left work. `version` is `None` for a push in a user's transaction.
    Work { queue: &'a str, version: Option<u64> },
    /// All instances should answer for this queue.
    Help { queue: &'a str },
    /// All instances should poll, because commits may have left work without notifying.
    Poll,
}

impl<'a> Message<'a> {
    /// Returns `None` for some instance's test of its connection.
    pub(super) fn parse(payload: &'a str) -> Option<Self> {
        match payload.split_once(' ').unwrap_or((payload, "")) {
            ("", _) => None,
            (POLL, _) => Some(Self::Poll),
            (queue, HELP) => Some(Self::Help { queue }),
            (queue, version) => Some(Self::Work { queue, version: version.parse().ok() }),
        }
    }
}

/// Returns the channel's name, as in `sql/routines/jobs/wakeups.sql`.
pub(super) fn name(database: &Database) -> String {
    let mut name = format!("mtaio_{}", database.schema.name());
    name.truncate(MAX_NAME_LENGTH);
    name
}

/// Sends [`Message::Help`].
pub(super) async fn call_for_help(database: &Database, queue: &str) {
    send(database, &format!("{queue} {HELP}")).await;
}

/// Sends [`Message::Poll`].
pub(super) async fn call_for_polls(database: &Database) {
    send(database, POLL).await;
}

async fn send(database: &Database, payload: &str) {
    let name = name(database);
    let params = [name.as_str(), payload].map(|text| Param::Bytes(Some(text.as_bytes())));
    // After a failure, the other instances' next polls find the work, and the store's own calls report the outage.
    let _ = database.query(NOTIFY, &params).await;
}
