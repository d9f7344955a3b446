//! The state that a store's clones and background tasks share.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use mtaio_jobs::store::{QueueInfo, StoreError};
use serde::de::DeserializeOwned;

use super::pushes::Pushes;
use super::reply::{self, Reply};
use super::request::Request;
use super::upkeep::Upkeep;
use super::watch::{Ticket, Watch};
use crate::database::Database;
use crate::driver::{Listener, Param};
use crate::error::PostgresError;
use crate::schema::{MIN_VERSION, SELECT_VERSION, decode_version};

/// The first parameter of every statement, with which the server checks that it has our schema.
pub(super) const CLIENT_VERSION: Param<'static> = Param::Int(Some(MIN_VERSION as i64));

pub(super) struct Client {
    pub(super) database: Database,
    pub(super) pushes: Pushes,
    pub(super) watch: Arc<Watch>,
    pub(super) upkeep: Upkeep,
    /// The version that the schema is known to have reached.
    schema_version: AtomicU32,
}

impl Client {
    pub(super) fn new(
        database: Database,
        poll_interval: Duration,
        listener: Option<Arc<dyn Listener>>,
    ) -> Self {
        let watch = Arc::new(Watch::new(database.clone(), poll_interval, listener));
        Self {
            database,
            pushes: Pushes::default(),
            watch,
            upkeep: Upkeep::default(),
            schema_version: AtomicU32::new(MIN_VERSION),
        }
    }

    /// Makes one call under the queue's lock.
    pub(super) async fn call<T: DeserializeOwned>(
        self: &Arc<Self>,
        queue: &QueueInfo,
        request: Request,
    ) -> Result<Reply<T>, StoreError> {
        let sent = self.watch.ticket();
        let reply = self.send(MIN_VERSION, queue, request).await?;
        self.receive(queue, reply.as_deref(), sent)
    }

    /// Makes a call that needs this version of the schema. If the schema is older, it does nothing
    /// and returns `None`.
    pub(super) async fn call_if_migrated<T: DeserializeOwned>(
        self: &Arc<Self>,
        version: u32,
        queue: &QueueInfo,
        request: Request,
    ) -> Result<Option<Reply<T>>, StoreError> {
        // Asking first keeps rejected calls out of the server's log.
        if self.schema_version.load(Ordering::Relaxed) < version {
            let installed = decode_version(self.database.query(SELECT_VERSION, &[]).await?);
            self.schema_version.store(installed, Ordering::Relaxed);
            if installed < version {
                return Ok(None);
            }
        }

        let sent = self.watch.ticket();
        match self.send(version, queue, request).await {
            // A restore or a failover has undone the migration.
            Err(PostgresError::NotMigrated { .. }) => {
                self.schema_version.store(MIN_VERSION, Ordering::Relaxed);
                Ok(None)
            }
            reply => self.receive(queue, reply?.as_deref(), sent).map(Some),
        }
    }

    async fn send(
        &self,
        version: u32,
        queue: &QueueInfo,
        request: Request,
    ) -> Result<Option<Vec<u8>>, PostgresError> {
        let request = request.encode(queue);
        let params = [Param::Int(Some(version.into())), Param::Bytes(Some(&request))];
        self.database.query("call mtaio.call($1, $2, null)", &params).await
    }

    fn receive<T: DeserializeOwned>(
        self: &Arc<Self>,
        queue: &QueueInfo,
        reply: Option<&[u8]>,
        sent: Ticket,
    ) -> Result<Reply<T>, StoreError> {
        let reply: Reply<T> = reply::decode(reply)?;
        self.watch.record_version(queue.name(), reply.summary.version, sent);
        if reply.summary.has_backlog {
            Upkeep::work_off_backlog(self, queue);
        }
        Ok(reply)
    }
}
