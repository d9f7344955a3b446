use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use mtaio::ConfigError;
use mtaio_runtime::Runtime;

use super::PostgresJobs;
use super::client::Client;
use crate::database::{DEFAULT_TIMEOUT, Database};
use crate::driver::{Listener, Pool};
use crate::error::PostgresError;
use crate::log;
use crate::schema::Schema;

// These are here so that they open the type's page in rustdoc.
impl PostgresJobs {
    /// Creates a store with the default settings, whose idle workers only poll. It doesn't connect yet.
    pub fn new(rt: &impl Runtime, pool: impl Pool) -> Self {
        Self::builder(pool).build_unchecked(rt)
    }

    /// Returns a builder, for [wakeups](PostgresJobsBuilder::listen) or another schema, timeout or poll interval.
    pub fn builder<P: Pool>(pool: P) -> PostgresJobsBuilder<P> {
        PostgresJobsBuilder::new(pool)
    }

    /// Creates the store's schema or brings it up to date. Call it at startup, on any number of
    /// instances. See [`Schema::migrate`](crate::Schema::migrate), especially if you use logical
    /// replication: the subscriber has to be migrated first.
    ///
    /// # Errors
    ///
    /// [`PostgresError::Newer`] if the schema no longer serves this release, or the server's error.
    pub async fn migrate(&self) -> Result<(), PostgresError> {
        self.client.database.migrate().await
    }
}

/// Builds a [`PostgresJobs`].
#[must_use = "call `build` to get the store"]
pub struct PostgresJobsBuilder<P> {
    pool: P,
    schema: Schema,
    timeout: Duration,
    poll_interval: Duration,
    listens: bool,
    /// It replaces the pool's own.
    listener: Option<Arc<dyn Listener>>,
}

impl<P: Pool> PostgresJobsBuilder<P> {
    pub(super) fn new(pool: P) -> Self {
        let poll_interval = Duration::from_millis(500);
        Self {
            pool,
            schema: Schema::default(),
            timeout: DEFAULT_TIMEOUT,
            poll_interval,
            listens: false,
            listener: None,
        }
    }

    /// Sets the schema. Default: `mtaio`.
    pub fn schema(mut self, schema: Schema) -> Self {
        self.schema = schema;
        self
    }

    /// Wakes idle workers with `LISTEN`, so that a job from another instance starts within milliseconds. Default: they only
    /// poll.
    ///
    /// While workers wait, the store holds one more connection for all its queues, outside the pool. It reconnects by itself,
    /// and polling goes on as a safety net. Instances that only push need no setting.
    ///
    /// The pools of sqlx and diesel-async can listen. With any other, the store logs a warning and only polls: use
    /// [`listen_with`](Self::listen_with).
    ///
    /// The connection is closed with the store, or some time after the last wait. The store tests
    /// each new connection with a notification, and again after 60 poll intervals of silence. With
    /// the `tracing` feature, it logs outages.
    ///
    /// | case | what happens |
    /// | --- | --- |
    /// | another driver | implement `driver::Listener`, and pass it to `listen_with` |
    /// | PgBouncer in transaction mode | the test fails, so workers only poll. Give `listen_with` a direct connection |
    /// | `max_prepared_transactions` is not 0 | pushes in your transactions don't notify, since they couldn't be prepared afterwards. The store's own calls do |
    /// | the store's pool defaults to a stricter isolation level than `READ COMMITTED` | wakeups work, but workers poll as often as without them |
    /// | the server's notification queue is half full | nothing notifies, so that no commit fails |
    /// | the instance that took a quiet queue's last job hangs or dies | the others leave that queue's wakeups to it, so the next jobs wait for one poll |
    /// | that instance doesn't listen | the same, but the instance that polls and finds such a job then answers all wakeups for a minute |
    /// | a commit for another queue is notifying at that moment | the job waits up to 100 ms for a poll. The same can happen if the queue shares its wakeup flag with a busy queue, as one in 63 pairs of queue names do |
    /// | a transaction that has pushed stays open after `SET CONSTRAINTS ALL IMMEDIATE` | it may count as notifying until it ends, and workers then only poll |
    /// | `idle_session_timeout` is set | it ends the connection even while notifications arrive. The store reconnects, and logs an outage each time |
    /// | a sqlx connection stops responding | it is replaced, but sqlx keeps its socket until TCP times out |
    pub const fn listen(mut self) -> Self {
        self.listens = true;
        self
    }

    /// Like [`listen`](Self::listen), but gets the connection from `listener`. Use it with deadpool-postgres, or to bypass
    /// PgBouncer. It must connect to the same database as the pool.
    ///
    /// # Examples
    ///
    /// ```
    /// # #[cfg(feature = "deadpool-postgres-0_15")] {
    /// use deadpool_postgres::tokio_postgres::{Config, NoTls};
    /// use deadpool_postgres::{Manager, Pool};
    /// use mtaio_postgres::PostgresJobs;
    ///
    /// fn open(rt: &impl mtaio::Runtime, config: Config) -> anyhow::Result<PostgresJobs> {
    ///     let pool = Pool::builder(Manager::new(config.clone(), NoTls)).max_size(4).build()?;
    ///     Ok(PostgresJobs::builder(pool).listen_with((config, NoTls)).build(rt)?)
    /// }
    /// # }
    /// ```
    pub fn listen_with(mut self, listener: impl Listener) -> Self {
        self.listener = Some(Arc::new(listener));
        self.listen()
    }

    /// Sets the longest time between two polls: 10 ms to 10 s. Default: 500 ms.
    ///
    /// This is how long an idle instance may take to notice a job that was pushed elsewhere, if no wakeup arrives. One
    /// statement polls for all queues of the store. Without wakeups, the interval starts at 20 ms
    /// after any activity, and grows to this.
    pub const fn poll_interval(mut self, interval: Duration) -> Self {
        self.poll_interval = interval;
        self
    }

    /// Sets how long a call may take, including the wait for a connection: 10 ms to a day. Default: 5 s.
    ///
    /// Keep it well below the queues' leases, and above the time that a connect and a statement
    /// take. It doesn't apply inside your transactions.
    ///
    /// `migrate` gets 60 s.
    ///
    /// A call that times out or is dropped closes its connection. So a connection that has stopped
    /// responding is replaced after one timeout, with every driver.
    ///
    /// The server doesn't notice that close while the statement waits for a lock or a synchronous
    /// standby. To keep such statements from using up `max_connections`, a store holds its calls
    /// back while four or more of its abandoned calls are still running. A call that is held back
    /// until its timeout fails with a retryable error that says so. Allow for about three times the
    /// pool's size, plus four connections.
    ///
    /// The store finds its calls in `pg_stat_activity`, by a comment that ends each statement. The
    /// limit doesn't apply if `track_activities` is off, or if `SET ROLE` hides the login role's
    /// sessions.
    pub const fn timeout(mut self, timeout: Duration) -> Self {
        self.timeout = timeout;
        self
    }

    /// Creates the store. It doesn't connect yet.
    ///
    /// # Errors
    ///
    /// If a setting is out of range.
    pub fn build(self, rt: &impl Runtime) -> Result<PostgresJobs, ConfigError> {
        for (field, value, max_secs, allowed) in [
            ("poll_interval", self.poll_interval, 10, "10 ms to 10 s"),
            ("timeout", self.timeout, 24 * 60 * 60, "10 ms to a day"),
        ] {
            if !(Duration::from_millis(10)..=Duration::from_secs(max_secs)).contains(&value) {
                return Err(ConfigError::new(field, format!("{value:?}"), allowed));
            }
        }
        Ok(self.build_unchecked(rt))
    }

    pub(super) fn build_unchecked(self, rt: &impl Runtime) -> PostgresJobs {
        let listener = self.listener.or_else(|| self.listens.then(|| self.pool.listener())?);
        if self.listens && listener.is_none() {
            log::pool_cannot_listen(self.schema.name());
        }
        let mut database = Database::new(rt, self.pool);
        (database.schema, database.timeout) = (self.schema, self.timeout);
        PostgresJobs { client: Arc::new(Client::new(database, self.poll_interval, listener)) }
    }
}

/// Omits the pool, whose settings may contain a password.
impl<P> fmt::Debug for PostgresJobsBuilder<P> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("PostgresJobsBuilder")
            .field("schema", &self.schema.name())
            .field("timeout", &self.timeout)
            .field("poll_interval", &self.poll_interval)
            .field("listen", &self.listens)
            .finish_non_exhaustive()
    }
}
