use std::fmt;
use std::time::Duration;

use mtaio::ConfigError;
use mtaio_runtime::Runtime;

use super::{DEFAULT_MAX_SIZE, PostgresNode};
use crate::database::{DEFAULT_TIMEOUT, Database};
use crate::driver::Pool;
use crate::schema::Schema;

/// A builder for a [`PostgresNode`], created by [`PostgresNode::builder`].
#[must_use = "a builder does nothing until `build`"]
pub struct PostgresNodeBuilder<P> {
    pool: P,
    schema: Schema,
    timeout: Duration,
    max_size: usize,
}

impl<P: Pool> PostgresNodeBuilder<P> {
    pub(super) fn new(pool: P) -> Self {
        Self {
            pool,
            schema: Schema::default(),
            timeout: DEFAULT_TIMEOUT,
            max_size: DEFAULT_MAX_SIZE,
        }
    }

    /// Sets the schema that holds the tables. Default: `mtaio`.
    pub fn schema(mut self, schema: Schema) -> Self {
        self.schema = schema;
        self
    }

    /// Sets the timeout for each call, including the wait for a connection. Default: 5 s.
    ///
    /// `Lease`, `Once` and `IdempotencyLayer` also apply their own timeouts, which have to allow
    /// for [slow connects](PostgresNode#slow-connects).
    pub const fn timeout(mut self, limit: Duration) -> Self {
        self.timeout = limit;
        self
    }

    /// Sets the maximum size of a cache key with its value, in bytes. Default: 8 MiB.
    pub const fn max_size(mut self, bytes: usize) -> Self {
        self.max_size = bytes;
        self
    }

    /// Builds the node without contacting the server.
    ///
    /// # Errors
    ///
    /// [`ConfigError`] if `timeout` isn't between 10 ms and a day, or `max_size` isn't between 1
    /// byte and 256 MiB.
    pub fn build(self, rt: &impl Runtime) -> Result<PostgresNode, ConfigError> {
        let Self { pool, schema, timeout, max_size } = self;
        if !(Duration::from_millis(10)..=Duration::from_hours(24)).contains(&timeout) {
            return Err(ConfigError::new("timeout", format!("{timeout:?}"), "10 ms to a day"));
        }
        // A statement carries up to two values, and the server accepts at most 1 GiB.
        if !(1..=256 << 20).contains(&max_size) {
            return Err(ConfigError::new("max_size", max_size.to_string(), "1 to 268435456 bytes"));
        }

        let mut database = Database::new(rt, pool);
        (database.schema, database.timeout) = (schema, timeout);
        Ok(PostgresNode::with(database, max_size))
    }
}

impl<P> fmt::Debug for PostgresNodeBuilder<P> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("PostgresNodeBuilder")
            .field("schema", &self.schema.name())
            .field("timeout", &self.timeout)
            .field("max_size", &self.max_size)
            .finish_non_exhaustive()
    }
}
