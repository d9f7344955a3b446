//! The state that a store's clones and background tasks share.

use std::sync::Arc;
use std::time::Duration;

use mtaio_jobs::store::{QueueInfo, StoreError};
use serde::de::DeserializeOwned;

use super::pushes::Pushes;
use super::reply::{self, Reply};
use super::request::Request;
use super::upkeep::Upkeep;
use super::watch::Watch;
use crate::database::Database;
use crate::driver::{Listener, Param};
use crate::schema::VERSION;

/// The first parameter of every statement, with which the server checks that it has our schema.
pub(super) const CLIENT_VERSION: Param<'static> = Param::Int(Some(VERSION as i64));

pub(super) struct Client {
    pub(super) database: Database,
    pub(super) pushes: Pushes,
    pub(super) watch: Arc<Watch>,
    pub(super) upkeep: Upkeep,
}

impl Client {
    pub(super) fn new(
        database: Database,
        poll_interval: Duration,
        listener: Option<Arc<dyn Listener>>,
    ) -> Self {
        let watch = Arc::new(Watch::new(database.clone(), poll_interval, listener));
        Self { database, pushes: Pushes::default(), watch, upkeep: Upkeep::default() }
    }

    /// Makes one call under the queue's lock.
    pub(super) async fn call<T: DeserializeOwned>(
        self: &Arc<Self>,
        queue: &QueueInfo,
        request: Request,
    ) -> Result<Reply<T>, StoreError> {
        let sent = self.watch.ticket();
        let is_push = request.is_push();
        let request = request.encode(queue);
        let params = [CLIENT_VERSION, Param::Bytes(Some(&request))];
        let reply = self.database.query("call mtaio.call($1, $2, null)", &params).await?;

        let reply: Reply<T> = reply::decode(reply.as_deref())?;
        // A follower's own workers would only race with those that the push has notified.
        if !(is_push && self.watch.is_following(queue.name())) {
            self.watch.record_version(queue.name(), reply.summary.version, sent);
        }
        if reply.summary.has_backlog {
            Upkeep::work_off_backlog(self, queue);
        }
        Ok(reply)
    }
}
