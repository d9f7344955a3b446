//! The statement that asks for changes to many queues.

use std::time::Duration;

use serde::Deserialize;
use serde_json::json;

use super::client::CLIENT_VERSION;
use super::reply;
use crate::database::Database;
use crate::driver::Param;

#[derive(Default, Deserialize)]
pub(super) struct Polled {
    /// The version of each queue, or `None` if its inbox has pushes.
    pub(super) versions: Vec<Option<u64>>,
    /// Whether each queue may have a job to take within the horizon.
    pub(super) has_work: Vec<bool>,
    /// Whether a notification will follow if a commit that this poll hasn't seen leaves work.
    pub(super) is_armed: bool,
    /// How many commits have left work without notifying.
    pub(super) silent_commits: Option<u64>,
}

/// `queues` are in the hex format. Returns `None` if the statement fails.
pub(super) async fn poll(
    database: &Database,
    queues: &[String],
    listens: bool,
    horizon: Duration,
) -> Option<Polled> {
    let horizon = horizon.as_micros() as u64;
    let request = json!({ "queues": queues, "listens": listens, "horizon": horizon }).to_string();
    let params = [CLIENT_VERSION, Param::Bytes(Some(request.as_bytes()))];
    let reply = database.query("select mtaio.poll($1, $2)", &params).await.ok()?;
    reply::decode(reply.as_deref()).ok()
}
