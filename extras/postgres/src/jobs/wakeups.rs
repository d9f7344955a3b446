//! Keeps one connection listening while workers wait, and passes its notifications to the [`Watch`].
//!
//! A connection can accept `LISTEN` and deliver nothing: behind PgBouncer in transaction mode, on a former primary, or once
//! it is half-open. So it is trusted only after a notification from the store's pool has arrived, and is tested again
//! whenever it has been silent for long.

use std::mem::replace;
use std::pin::pin;
use std::sync::{Arc, Weak};
use std::time::Duration;

use futures_channel::oneshot;
use futures_util::future::{Either, select};
use futures_util::{FutureExt, StreamExt};
use mtaio::time::{Backoff, Delays};
use mtaio_runtime::{DynRuntime, Runtime, RuntimeExt};

use super::channel::{self, Message};
use super::watch::Watch;
use crate::database::{DEFAULT_TIMEOUT, Database};
use crate::driver::{DriverError, Listener, Notifications, Param};
use crate::log;

/// The delay before a reconnect, which doubles with each failure in a row.
const MIN_BACKOFF: Duration = Duration::from_millis(100);
const BACKOFF: Backoff = Backoff::exponential(MIN_BACKOFF).with_max(Duration::from_secs(30));

/// For how many poll intervals a connection may be silent before it is tested.
const SILENT_POLLS: u32 = 60;

/// Sends an empty notification on the channel `$1`. The reply is null unless the server allows prepared transactions.
const PROBE: &str = "select case when pg_catalog.current_setting('max_prepared_transactions') <> '0' then ''::bytea end \
    from pg_catalog.pg_notify(pg_catalog.convert_from($1, 'UTF8'), '')";

/// Starts the task. It ends, and closes its connection, when the sender of `dropped` is gone.
pub(super) fn spawn(
    watch: &Arc<Watch>,
    listener: Arc<dyn Listener>,
    dropped: oneshot::Receiver<()>,
) {
    let database = watch.database.clone();
    let channel = channel::name(&database);
    let task = Task {
        watch: Arc::downgrade(watch),
        max_silence: watch.max_interval * SILENT_POLLS,
        delays: BACKOFF.clamped_delays(&database.rt),
        database,
        listener,
        channel,
        has_logged_login: false,
    };
    let run = select(dropped, Box::pin(task.run())).map(drop);
    watch.database.rt.spawn_detached("postgres jobs listen".into(), run);
}

struct Task {
    watch: Weak<Watch>,
    database: Database,
    listener: Arc<dyn Listener>,
    channel: String,
    max_silence: Duration,
    /// The delays between reconnects during the current outage.
    delays: Delays<DynRuntime>,
    /// Whether a rejected login was logged during the current outage.
    has_logged_login: bool,
}

/// Why a connection is no longer used.
enum End {
    /// No worker waits any more, or the pool was closed.
    Unused,
    Failed(DriverError),
}

impl Task {
    async fn run(mut self) {
        loop {
            let end = self.listen().await;
            self.with_watch(|watch| watch.set_listening(false));
            let delay = match end {
                End::Unused => MIN_BACKOFF,
                End::Failed(error) => self.back_off(&error),
            };
            // Forget earlier waiters, so that a shutdown that has closed the pool isn't followed by a reconnect.
            self.was_awaited();
            self.database.rt.sleep(delay).await;
            if self.with_watch(Watch::keeps_listener) != Some(true) {
                return;
            }
        }
    }

    async fn listen(&mut self) -> End {
        let mut notifications = match self.connect().await {
            Ok(notifications) => notifications,
            Err(end) => return end,
        };
        self.delays.reset();
        self.has_logged_login = false;
        if self.with_watch(|watch| watch.replace_has_outage(false)) == Some(true) {
            log::wakeups_recovered(self.database.schema.name());
        }
        self.with_watch(|watch| watch.set_listening(true));
        loop {
            if let Err(end) = self.relay(&mut notifications).await {
                return end;
            }
        }
    }

    /// Passes on notifications for at least `max_silence`, and then checks that the connection is needed and works.
    async fn relay(&self, notifications: &mut Notifications) -> Result<(), End> {
        let rt = &self.database.rt;
        let check_at = rt.now().saturating_add(self.max_silence);
        let mut is_alive = true;
        while is_alive && rt.now() < check_at {
            is_alive = self.receive(notifications, self.max_silence).await?;
        }
        if !self.was_awaited() {
            return Err(End::Unused);
        }
        if !is_alive {
            self.probe(notifications).await?;
        }
        Ok(())
    }

    async fn connect(&self) -> Result<Notifications, End> {
        let timeout = self.database.timeout;
        let connecting = self.listener.listen(&self.channel);
        let Either::Left((connected, _)) =
            select(connecting, pin!(self.database.rt.sleep(timeout))).await
        else {
            return Err(failed(format!(
                "can't connect and `LISTEN` within {timeout:?}, the store's `timeout`"
            )));
        };
        let mut notifications = connected.map_err(End::Failed)?;
        if self.probe(&mut notifications).await? {
            log::transactions_do_not_notify(self.database.schema.name());
        }
        Ok(notifications)
    }

    /// Checks that notifications arrive. Returns whether the server allows prepared transactions.
    async fn probe(&self, notifications: &mut Notifications) -> Result<bool, End> {
        let channel = [Param::Bytes(Some(self.channel.as_bytes()))];
        let reply = self.database.query(PROBE, &channel).await.map_err(failed)?;
        let timeout = self.database.timeout.min(DEFAULT_TIMEOUT);
        if !self.receive(notifications, timeout).await? {
            return Err(failed(format!(
                "a test notification didn't arrive within {timeout:?}: the connection is dead, leads to another server, or goes through a pooler in transaction mode"
            )));
        }
        Ok(reply.is_some())
    }

    /// Passes on one notification, and returns whether there was one in time.
    async fn receive(
        &self,
        notifications: &mut Notifications,
        timeout: Duration,
    ) -> Result<bool, End> {
        let timer = pin!(self.database.rt.sleep(timeout));
        let Either::Left((next, _)) = select(notifications.next(), timer).await else {
            return Ok(false);
        };
        let payload = next.ok_or(End::Unused)?.map_err(End::Failed)?;
        if let Some((watch, message)) = self.watch.upgrade().zip(Message::parse(&payload)) {
            watch.record_notification(message);
        }
        Ok(true)
    }

    fn back_off(&mut self, error: &DriverError) -> Duration {
        let is_new_outage = self.with_watch(|watch| watch.replace_has_outage(true)) == Some(false);
        // After a password change, the outage begins with a lost connection, which hides the cause.
        let is_new_cause = error.is_rejected_login() && !replace(&mut self.has_logged_login, true);
        if is_new_outage || is_new_cause {
            log::wakeups_unavailable(self.database.schema.name(), error);
        }

        self.delays.next_delay()
    }

    fn was_awaited(&self) -> bool {
        self.with_watch(Watch::take_was_awaited) == Some(true)
    }

    fn with_watch<T>(&self, action: impl FnOnce(&Watch) -> T) -> Option<T> {
        self.watch.upgrade().map(|watch| action(&watch))
    }
}

fn failed(cause: impl Into<Box<dyn std::error::Error + Send + Sync>>) -> End {
    End::Failed(DriverError::other(cause))
}
